//! Global BPF functions: the attribute [`global`], and the types that can cross their boundary.
//!
//! The verifier checks a global function once, independently of its callers, and gives it a stack
//! frame of its own. Inlined into every caller, the slow path would exceed both limits.
//!
//! A function takes at most five arguments, and the verifier forgets what it knew about them. It
//! wants to be able to write through every pointer, so a reference must not lead to a constant.
//! Linux 6.1 takes no such pointer as the key of a map.

use core::mem;
use swarm_abi::conntrack::table::Kind;
use swarm_abi::verdict::{DropReason, Verdict};
pub use swarm_ebpf_macros::global;

/// The size of the stack (`MAX_BPF_STACK`, linux/filter.h).
const STACK_BYTES: usize = 512;

/// What has become of a packet.
pub type Outcome = Result<Verdict, DropReason>;

/// An argument of a global function.
pub trait Argument: Sized {
    /// A number, the program's context, or a pointer to a struct.
    type Raw;

    fn into_raw(self) -> Self::Raw;

    /// `None` for a null pointer, which the verifier reckons with.
    ///
    /// # Safety
    ///
    /// `raw` must come from [`Self::into_raw`], and be used only during that call.
    unsafe fn from_raw(raw: Self::Raw) -> Option<Self>;
}

/// The result of a global function, which has 32 bits.
pub trait Returned {
    fn encode(self) -> u32;

    /// # Safety
    ///
    /// `raw` must come from [`Self::encode`].
    unsafe fn decode(raw: u32) -> Self;
}

macro_rules! numbers {
    ($($name:ty: $value:ident => $encoded:expr, $raw:ident => $decoded:expr;)*) => {$(
        impl Returned for $name {
            #[inline(always)]
            fn encode(self) -> u32 {
                let $value = self;
                $encoded
            }

            #[inline(always)]
            unsafe fn decode($raw: u32) -> Self {
                $decoded
            }
        }

        impl Argument for $name {
            type Raw = u32;

            #[inline(always)]
            fn into_raw(self) -> u32 {
                self.encode()
            }

            #[inline(always)]
            unsafe fn from_raw(raw: u32) -> Option<Self> {
                // SAFETY: the caller's.
                Some(unsafe { Self::decode(raw) })
            }
        }
    )*};
}

numbers! {
    u32: value => value, raw => raw;
    u16: value => value.into(), raw => raw as u16;
    u8: value => value.into(), raw => raw as u8;
    bool: value => value.into(), raw => raw != 0;
    // SAFETY: the number of a variant.
    Verdict: value => value.index(), raw => unsafe { mem::transmute::<u32, Verdict>(raw) };
    // SAFETY: as above.
    DropReason: value => value.index(), raw => unsafe { mem::transmute::<u32, DropReason>(raw) };
    // SAFETY: as above.
    Kind: value => value as u32, raw => unsafe { mem::transmute::<u8, Kind>(raw as u8) };
}

impl<T> Argument for &T {
    type Raw = *const T;

    #[inline(always)]
    fn into_raw(self) -> *const T {
        self
    }

    #[inline(always)]
    unsafe fn from_raw(raw: *const T) -> Option<Self> {
        // SAFETY: the caller's reference.
        unsafe { raw.as_ref() }
    }
}

impl<T> Argument for &mut T {
    type Raw = *mut T;

    #[inline(always)]
    fn into_raw(self) -> *mut T {
        self
    }

    #[inline(always)]
    unsafe fn from_raw(raw: *mut T) -> Option<Self> {
        // SAFETY: the caller's reference.
        let place = unsafe { raw.as_mut() }?;
        // If a function only writes, LLVM removes the caller's initialisation of a value on the stack,
        // without which Linux 6.1 refuses the call.
        if size_of::<T>() <= STACK_BYTES {
            // SAFETY: a reference; no argument is empty.
            unsafe {
                core::ptr::from_ref(place)
                    .cast::<mem::MaybeUninit<u8>>()
                    .read_volatile()
            };
        }
        Some(place)
    }
}

impl Returned for () {
    #[inline(always)]
    fn encode(self) -> u32 {
        0
    }

    #[inline(always)]
    unsafe fn decode(_: u32) {}
}

const ERROR: u32 = 1 << 30;
const NONE: u32 = 1 << 29;

/// A number in `Ok` must be below 2^29.
impl<T: Returned> Returned for Result<T, DropReason> {
    #[inline(always)]
    fn encode(self) -> u32 {
        self.map_or_else(|reason| ERROR | reason.encode(), T::encode)
    }

    #[inline(always)]
    unsafe fn decode(raw: u32) -> Self {
        if raw & ERROR == 0 {
            // SAFETY: the caller's.
            Ok(unsafe { T::decode(raw) })
        } else {
            // SAFETY: the caller's.
            Err(unsafe { DropReason::decode(raw ^ ERROR) })
        }
    }
}

impl<T: Returned> Returned for Option<T> {
    #[inline(always)]
    fn encode(self) -> u32 {
        self.map_or(NONE, T::encode)
    }

    #[inline(always)]
    unsafe fn decode(raw: u32) -> Self {
        // SAFETY: the caller's.
        (raw != NONE).then(|| unsafe { T::decode(raw) })
    }
}
