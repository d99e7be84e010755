//! Maps whose lookup finds the entry with the longest prefix of a key.

use std::any::Any;
use std::borrow::Borrow;
use std::marker::PhantomData;
use std::mem::size_of;
use std::slice;

use super::{AnyMap, Place};

/// Error of a full map (asm-generic/errno-base.h).
const ENOSPC: i32 = -28;

/// A key of which only the first bits count.
#[repr(C, packed)]
#[derive(Debug, Clone, Copy)]
pub struct Key<K> {
    pub prefix_len: u32,
    pub data: K,
}

impl<K> Key<K> {
    pub const fn new(prefix_len: u32, data: K) -> Self {
        Self { prefix_len, data }
    }
}

/// Scans every entry: enough for maps of a test.
#[derive(Debug)]
pub struct LpmTrie<K, V, const MAX_ENTRIES: usize, const FLAGS: usize = 1> {
    place: Place,
    types: PhantomData<fn() -> (K, V)>,
}

/// Entries with the length of their prefix in bits.
type Entries<K, V> = Vec<(u32, K, Box<V>)>;

impl<K, V, const MAX_ENTRIES: usize, const FLAGS: usize> Default
    for LpmTrie<K, V, MAX_ENTRIES, FLAGS>
{
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V, const MAX_ENTRIES: usize, const FLAGS: usize> LpmTrie<K, V, MAX_ENTRIES, FLAGS> {
    pub const fn new() -> Self {
        Self {
            place: Place(0),
            types: PhantomData,
        }
    }
}

impl<K, V, const MAX_ENTRIES: usize, const FLAGS: usize> LpmTrie<K, V, MAX_ENTRIES, FLAGS>
where
    K: Copy + 'static,
    V: Copy + 'static,
{
    pub fn get(&self, key: &Key<K>) -> Option<&V> {
        // SAFETY: on the heap, where it stays while the table changes; nothing is ever removed.
        self.get_ptr_mut(key).map(|value| unsafe { &*value })
    }

    pub fn get_ptr_mut(&self, key: &Key<K>) -> Option<*mut V> {
        crate::kernel::count_hash_operation();
        let (bits, data) = (key.prefix_len, key.data);
        self.place.with(|entries: &mut Entries<K, V>| {
            let matches = entries.iter_mut().filter(|(length, prefix, _)| {
                *length <= bits && begins_with(&data, prefix, *length)
            });
            let longest = matches.max_by_key(|(length, ..)| *length);
            longest.map(|(.., value)| &raw mut **value)
        })
    }

    pub fn insert(&self, key: &Key<K>, value: impl Borrow<V>, _flags: u64) -> Result<(), i32> {
        let (length, data) = (key.prefix_len, key.data);
        self.place.with(|entries: &mut Entries<K, V>| {
            let is_same = |(other, prefix, _): &&mut (u32, K, Box<V>)| {
                *other == length && begins_with(&data, prefix, length)
            };
            if let Some((.., old)) = entries.iter_mut().find(is_same) {
                **old = *value.borrow();
            } else if entries.len() == MAX_ENTRIES {
                return Err(ENOSPC);
            } else {
                entries.push((length, data, Box::new(*value.borrow())));
            }
            Ok(())
        })
    }
}

/// Whether two keys have the same first bits, as they lie in memory.
fn begins_with<K>(data: &K, prefix: &K, bits: u32) -> bool {
    let bytes = |key: &K| {
        // SAFETY: keys of maps have no padding, because the kernel compares every byte.
        let bytes =
            unsafe { slice::from_raw_parts(std::ptr::from_ref(key).cast::<u8>(), size_of::<K>()) };
        bytes.to_vec()
    };
    let (whole, rest) = (bits as usize / 8, bits % 8);
    let (data, prefix) = (bytes(data), bytes(prefix));
    let mask = !(0xff_u8.checked_shr(rest).unwrap_or(0));
    let rest_is_same = || (data[whole] ^ prefix[whole]) & mask == 0;
    data[..whole] == prefix[..whole] && (rest == 0 || rest_is_same())
}

impl<K, V, const MAX_ENTRIES: usize, const FLAGS: usize> AnyMap
    for LpmTrie<K, V, MAX_ENTRIES, FLAGS>
where
    K: Copy + 'static,
    V: Copy + 'static,
{
    fn put(&self, key: &dyn Any, value: &dyn Any) -> Result<(), i32> {
        let key = key
            .downcast_ref::<Key<K>>()
            .expect("the map has other keys");
        let value = value.downcast_ref::<V>().expect("the map has other values");
        self.insert(key, value, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_counts() {
        static MAP: LpmTrie<[u8; 4], u32, 3> = LpmTrie::new();
        for (length, data, value) in [(8, [10, 0, 0, 0], 1), (12, [10, 16, 0, 0], 2_u32)] {
            assert_eq!(MAP.insert(&Key::new(length, data), value, 0), Ok(()));
        }
        for (addr, expected) in [
            ([10, 1, 2, 3], Some(1)),
            ([10, 17, 2, 3], Some(2)),
            ([11, 16, 0, 0], None),
        ] {
            assert_eq!(MAP.get(&Key::new(32, addr)).copied(), expected, "{addr:?}");
        }
    }
}
