//! Memory that changes while a program runs: map values that other CPUs or the agent write, per-CPU
//! counters that the agent reads, and the kernel's sockets.
//!
//! A `&T` would promise the compiler that such memory stays as it is, and a `&mut T` that nothing else
//! uses it. A [`Shared<T>`] promises neither, and gives out only copies. Its words are read and written
//! as by the kernel's `READ_ONCE` and `WRITE_ONCE`. A copy of several words may mix two states, so `T`
//! must consist of integers.

use core::borrow::Borrow;
use core::cell::UnsafeCell;
use core::ptr;

use aya_ebpf::btf_maps::lpm_trie::{Key, LpmTrie};
use aya_ebpf::btf_maps::{Array, HashMap, LruHashMap, PerCpuArray, PerCpuHashMap};
use swarm_abi::Addr;

/// A `T` that others may read and write at any time.
#[repr(transparent)]
pub struct Shared<T>(UnsafeCell<T>);

/// A field of a shared struct: `field!(flow.to.vni)` is a `&Shared<u32>`.
macro_rules! field {
    ($whole:ident $(.$name:ident)+) => {{
        let whole = crate::shared::Shared::as_ptr($whole);
        // SAFETY: the pointer comes from a reference.
        let part = unsafe { &raw mut (*whole)$(.$name)+ };
        // SAFETY: a field of that value.
        unsafe { $whole.part(part) }
    }};
}

/// Reads a field once.
macro_rules! load {
    ($($path:ident).+) => { crate::shared::field!($($path).+).get() };
}

/// Writes a field once.
macro_rules! store {
    ($($path:ident).+, $value:expr) => { crate::shared::field!($($path).+).set($value) };
}

pub(crate) use {field, load, store};

impl<T> Shared<T> {
    /// # Safety
    ///
    /// The pointer must be null, or valid as long as the result is used.
    #[inline(always)]
    pub unsafe fn from_ptr<'a>(value: *mut T) -> Option<&'a Self> {
        // SAFETY: the caller's; `Self` is transparent.
        unsafe { value.cast::<Self>().as_ref() }
    }

    /// Lends a private value to a function that takes a shared one.
    #[inline(always)]
    pub fn from_mut(value: &mut T) -> &Self {
        // SAFETY: `Self` is transparent, and the value stays borrowed.
        unsafe { &*ptr::from_mut(value).cast() }
    }

    #[inline(always)]
    pub fn as_ptr(&self) -> *mut T {
        self.0.get()
    }

    /// # Safety
    ///
    /// The pointer must lead to a part of this value.
    #[inline(always)]
    #[expect(clippy::unused_self, reason = "it gives the result its lifetime")]
    pub unsafe fn part<P>(&self, part: *mut P) -> &Shared<P> {
        // SAFETY: the caller's; `Shared` is transparent.
        unsafe { &*part.cast() }
    }
}

impl<T: Copy> Shared<T> {
    /// A copy for a pure function. It is not volatile, so only the fields that are used are loaded.
    #[inline(always)]
    pub fn snapshot(&self) -> T {
        // SAFETY: valid memory, to which no other kind of reference leads.
        unsafe { self.as_ptr().read() }
    }

    /// Copies the value without using the stack.
    #[inline(always)]
    pub fn copy_to(&self, place: &mut T) {
        // SAFETY: as above, so the two do not overlap.
        unsafe { ptr::copy_nonoverlapping(self.as_ptr(), place, 1) };
    }

    /// Overwrites the value in the same way.
    #[inline(always)]
    pub fn copy_from(&self, value: &T) {
        // SAFETY: as above.
        unsafe { ptr::copy_nonoverlapping(value, self.as_ptr(), 1) };
    }
}

impl<T, const N: usize> Shared<[T; N]> {
    /// The element at an index modulo the length. That is a power of two, so the verifier sees a mask.
    #[inline(always)]
    pub fn at(&self, index: usize) -> &Shared<T> {
        const { assert!(N.is_power_of_two()) }
        // SAFETY: an element of this array.
        unsafe { self.part(self.as_ptr().cast::<T>().wrapping_add(index % N)) }
    }
}

/// An integer that one instruction reads or writes.
pub trait Word: Copy + PartialEq {
    fn plus(self, more: Self) -> Self;
}

macro_rules! words {
    ($($name:ty),*) => {$(
        impl Word for $name {
            #[inline(always)]
            fn plus(self, more: Self) -> Self {
                self.wrapping_add(more)
            }
        }
    )*};
}

words!(u8, u16, u32, u64);

impl<T: Word> Shared<T> {
    #[inline(always)]
    pub fn get(&self) -> T {
        // SAFETY: valid memory, to which no other kind of reference leads.
        unsafe { self.as_ptr().read_volatile() }
    }

    #[inline(always)]
    pub fn set(&self, value: T) {
        // SAFETY: as above.
        unsafe { self.as_ptr().write_volatile(value) };
    }

    /// Writes the word only if it differs, which leaves its cache line with the CPUs that read it.
    #[inline(always)]
    pub fn update(&self, value: T) {
        if self.get() != value {
            self.set(value);
        }
    }

    /// Writes the word and returns its former value. It is not atomic.
    #[inline(always)]
    pub fn replace(&self, value: T) -> T {
        let former = self.get();
        self.set(value);
        former
    }

    /// Adds to the word, and wraps around. Of two CPUs that add at once, one may not count.
    #[inline(always)]
    pub fn add(&self, more: T) {
        self.set(self.get().plus(more));
    }
}

impl Shared<u64> {
    /// Adds to the word so that every CPU counts.
    #[inline(always)]
    pub fn add_atomically(&self, more: u64) {
        #[cfg(target_arch = "bpf")]
        {
            use core::intrinsics::{AtomicOrdering::Relaxed, atomic_xadd};
            // SAFETY: a valid and aligned word.
            unsafe { atomic_xadd::<u64, u64, { Relaxed }>(self.as_ptr(), more) };
        }
        #[cfg(not(target_arch = "bpf"))]
        self.add(more); // each thread has its own fake maps
    }
}

impl Shared<Addr> {
    #[inline(always)]
    pub fn get(&self) -> Addr {
        let word = |index| field!(self.words_be).at(index).get();
        Addr {
            words_be: [word(0), word(1), word(2), word(3)],
        }
    }

    #[inline(always)]
    pub fn set(&self, addr: Addr) {
        for (index, word) in addr.words_be.iter().enumerate() {
            field!(self.words_be).at(index).set(*word);
        }
    }
}

/// A map whose values are shared.
pub trait SharedMap<K, V> {
    /// The value of a key. A hash map may give its memory to another key at any time.
    fn shared(&'static self, key: impl Borrow<K>) -> Option<&'static Shared<V>>;
}

macro_rules! shared_maps {
    ($($map:ident<$($generic:ident)?>: $type:ty, $key:ident => $argument:expr;)*) => {$(
        impl<$($generic: Copy + Ord + 'static,)? V: Copy + 'static, const N: usize, const F: usize>
            SharedMap<$type, V> for $map<$($generic,)? V, N, F>
        {
            #[inline(always)]
            fn shared(&'static self, $key: impl Borrow<$type>) -> Option<&'static Shared<V>> {
                let value = self.get_ptr_mut($argument)?;
                // SAFETY: the memory stays that of some element until the program returns.
                Some(unsafe { &*value.cast() })
            }
        }
    )*};
}

shared_maps! {
    Array<>: u32, index => *index.borrow();
    PerCpuArray<>: u32, index => *index.borrow();
    HashMap<K>: K, key => key.borrow();
    LruHashMap<K>: K, key => key.borrow();
    PerCpuHashMap<K>: K, key => key.borrow();
}

impl<K: Copy + 'static, V: Copy + 'static, const N: usize> SharedMap<Key<K>, V>
    for LpmTrie<K, V, N>
{
    #[inline(always)]
    fn shared(&'static self, key: impl Borrow<Key<K>>) -> Option<&'static Shared<V>> {
        // aya's tries return only `&V`.
        #[cfg(target_arch = "bpf")]
        // SAFETY: a map and one of its keys.
        let value = unsafe {
            let (map, key) = (ptr::from_ref(self), ptr::from_ref(key.borrow()));
            aya_ebpf::helpers::bpf_map_lookup_elem(map.cast_mut().cast(), key.cast())
        };
        #[cfg(not(target_arch = "bpf"))]
        let value = self.get_ptr_mut(key.borrow())?;
        // SAFETY: null, or memory that stays that of some element until the program returns.
        unsafe { Shared::from_ptr(value.cast()) }
    }
}
