//! Hash maps, with and without eviction.

use std::any::Any;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::marker::PhantomData;

use super::{AnyMap, Place};
use crate::kernel;

/// `BPF_NOEXIST`: only when there is no such entry.
const NEW: u64 = 1;
/// `BPF_EXIST`: only when there is one.
const KNOWN: u64 = 2;

/// Errors as the kernel returns them (asm-generic/errno-base.h).
const ENOENT: i32 = -2;
const E2BIG: i32 = -7;
const EEXIST: i32 = -17;

/// Contents of a map.
#[derive(Debug)]
struct Table<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    /// Counts the uses of all entries.
    uses: u64,
    /// Instead of the capacity in the program.
    capacity: Option<usize>,
}

#[derive(Debug)]
struct Entry<V> {
    /// On the heap, where it stays while the table changes.
    value: Box<V>,
    used: u64,
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            uses: 0,
            capacity: None,
        }
    }
}

impl<K: Ord + Copy, V: 'static> Table<K, V> {
    fn find(&mut self, key: &K) -> Option<*mut V> {
        self.uses += 1;
        let entry = self.entries.get_mut(key)?;
        entry.used = self.uses;
        Some(&raw mut *entry.value)
    }

    fn insert(&mut self, key: K, value: V, flags: u64, room: Room) -> Result<(), i32> {
        let is_known = self.entries.contains_key(&key);
        if flags == NEW && is_known {
            return Err(EEXIST);
        }
        if flags == KNOWN && !is_known {
            return Err(ENOENT);
        }
        if !is_known && self.entries.len() >= self.capacity.unwrap_or(room.entries) {
            if !room.evicts {
                return Err(E2BIG);
            }
            self.evict();
        }
        self.uses += 1;
        let entry = Entry {
            value: Box::new(value),
            used: self.uses,
        };
        // The kernel puts a new element in the former one's place.
        if let Some(former) = self.entries.insert(key, entry) {
            kernel::free_later(former.value);
        }
        Ok(())
    }

    fn remove(&mut self, key: &K) -> Result<(), i32> {
        let removed = self.entries.remove(key).ok_or(ENOENT)?;
        kernel::free_later(removed.value);
        Ok(())
    }

    /// Removes the entries that were not used for longest, several at once as the kernel does
    /// (`LOCAL_FREE_TARGET`, kernel/bpf/bpf_lru_list.c).
    fn evict(&mut self) {
        let count = (self.entries.len() / 2).clamp(1, 128);
        let uses = self.entries.iter().map(|(key, entry)| (entry.used, *key));
        let mut uses: Vec<_> = uses.collect();
        uses.sort_unstable();
        for (_, key) in uses.iter().take(count) {
            let _evicted = self.remove(key);
        }
    }
}

/// What a kind of map does with its room.
#[derive(Debug, Clone, Copy)]
struct Room {
    entries: usize,
    evicts: bool,
}

macro_rules! hash_map {
    ($(#[$meta:meta])* $name:ident, evicts: $evicts:literal) => {
        $(#[$meta])*
        #[derive(Debug)]
        pub struct $name<K, V, const MAX_ENTRIES: usize, const FLAGS: usize = 0> {
            place: Place,
            types: PhantomData<fn() -> (K, V)>,
        }

        impl<K, V, const MAX_ENTRIES: usize, const FLAGS: usize> Default
            for $name<K, V, MAX_ENTRIES, FLAGS>
        {
            fn default() -> Self {
                Self::new()
            }
        }

        impl<K, V, const MAX_ENTRIES: usize, const FLAGS: usize> $name<K, V, MAX_ENTRIES, FLAGS> {
            pub const fn new() -> Self {
                Self {
                    place: Place(0),
                    types: PhantomData,
                }
            }
        }

        impl<K, V, const MAX_ENTRIES: usize, const FLAGS: usize> $name<K, V, MAX_ENTRIES, FLAGS>
        where
            K: Ord + Copy + 'static,
            V: Copy + 'static,
        {
            const ROOM: Room = Room {
                entries: MAX_ENTRIES,
                evicts: $evicts,
            };

            fn with<R>(&self, function: impl FnOnce(&mut Table<K, V>) -> R) -> R {
                crate::kernel::count_hash_operation();
                self.place.with(function)
            }

            pub fn get_ptr(&self, key: impl Borrow<K>) -> Option<*const V> {
                self.get_ptr_mut(key).map(<*mut V>::cast_const)
            }

            pub fn get_ptr_mut(&self, key: impl Borrow<K>) -> Option<*mut V> {
                self.with(|table| table.find(key.borrow()))
            }

            /// Writes an entry if the flags allow it; fails when the map is full and does not
            /// evict.
            pub fn insert(
                &self,
                key: impl Borrow<K>,
                value: impl Borrow<V>,
                flags: u64,
            ) -> Result<(), i32> {
                let (key, value) = (*key.borrow(), *value.borrow());
                self.with(|table| table.insert(key, value, flags, Self::ROOM))
            }

            pub fn remove(&self, key: impl Borrow<K>) -> Result<(), i32> {
                self.with(|table| table.remove(key.borrow()))
            }

            /// Every entry, for a test.
            pub fn entries(&self) -> Vec<(K, V)> {
                let read = |(key, entry): (&K, &Entry<V>)| (*key, *entry.value);
                self.with(|table| table.entries.iter().map(read).collect())
            }

            /// Gives the map another capacity, as a loader may.
            pub fn set_capacity(&self, entries: usize) {
                self.with(|table| table.capacity = Some(entries));
            }
        }

        impl<K, V, const MAX_ENTRIES: usize, const FLAGS: usize> AnyMap
            for $name<K, V, MAX_ENTRIES, FLAGS>
        where
            K: Ord + Copy + 'static,
            V: Copy + 'static,
        {
            fn put(&self, key: &dyn Any, value: &dyn Any) -> Result<(), i32> {
                let key = key.downcast_ref::<K>().expect("the map has other keys");
                let value = value.downcast_ref::<V>().expect("the map has other values");
                self.insert(key, value, 0)
            }
        }
    };
}

hash_map!(
    /// Refuses further entries when it is full.
    HashMap, evicts: false
);
hash_map!(
    /// Removes an entry that was not used for long when it is full.
    LruHashMap, evicts: true
);
hash_map!(
    /// Like [`HashMap`], because there is one CPU.
    PerCpuHashMap, evicts: false
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_map_refuses_what_is_new_and_takes_what_it_knows() {
        static MAP: HashMap<u32, u32, 2> = HashMap::new();
        let insert = |key: u32, value: u32, flags| MAP.insert(key, value, flags);
        for key in [1, 2] {
            assert_eq!(insert(key, 0, 0), Ok(()));
        }
        assert_eq!(insert(3, 0, 0), Err(E2BIG));
        assert_eq!(insert(2, 5, 0), Ok(()));
        assert_eq!(insert(2, 6, NEW), Err(EEXIST));
        assert_eq!(insert(3, 6, KNOWN), Err(ENOENT));
        assert_eq!(MAP.remove(1_u32), Ok(()));
        assert_eq!(MAP.remove(1_u32), Err(ENOENT));
        assert_eq!(insert(3, 7, NEW), Ok(()));
        assert_eq!(MAP.entries(), [(2, 5), (3, 7)]);
    }

    #[test]
    fn a_full_lru_map_evicts_what_was_not_used() {
        static MAP: LruHashMap<u32, u32, 3> = LruHashMap::new();
        for key in [1_u32, 2, 3] {
            assert_eq!(MAP.insert(key, key, 0), Ok(()));
        }
        assert!(MAP.get_ptr(1_u32).is_some());
        assert_eq!(MAP.insert(4_u32, 4_u32, 0), Ok(()));
        assert_eq!(MAP.entries(), [(1, 1), (3, 3), (4, 4)]);
    }

    #[test]
    fn maps_of_one_type_do_not_share_their_entries() {
        static ONE: HashMap<u32, u32, 2> = HashMap::new();
        static OTHER: HashMap<u32, u32, 2> = HashMap::new();
        assert_eq!(ONE.insert(1_u32, 1_u32, 0), Ok(()));
        assert!(OTHER.entries().is_empty());
    }
}
