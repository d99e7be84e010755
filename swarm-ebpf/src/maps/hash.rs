//! Access to the hash maps that the programs write themselves.

use crate::shared::Shared;
use aya_ebpf::btf_maps::LruHashMap;

/// How many elements of one key are tried. A key is rarely written twice in a row, so the second is
/// almost always the last.
const ELEMENTS: u32 = 3;

/// Copies from the element that `find` returns. Returns the result of `copy`.
///
/// Another CPU may remove or replace the entry meanwhile, and the kernel gives its memory to another
/// key at once. So a copy is valid only if the key still has the same element afterwards. If it has
/// another one by then, it has existed all the time and must not count as missing.
#[inline(always)]
pub fn read<T: 'static, V>(
    find: impl Fn() -> Option<&'static Shared<T>>,
    mut copy: impl FnMut(&Shared<T>) -> V,
) -> Option<V> {
    let mut element = find()?;
    for _ in 0..ELEMENTS {
        let value = copy(element);
        super::barrier::read_barrier();
        let present = find()?;
        if core::ptr::eq(present, element) {
            return Some(value);
        }
        element = present;
    }
    None
}

/// Writes an entry of an LRU map and reads it at once. The kernel prefers to evict entries that
/// nothing has read since it last scanned them. While a flood reads all others, the newest entry is
/// the only such one, and it would be gone before the reply that needs it.
#[inline(always)]
pub fn insert_lru<K: Copy + Ord + 'static, V: Copy + 'static, const N: usize>(
    map: &LruHashMap<K, V, N>,
    key: &K,
    value: &V,
    flags: u64,
) -> Result<(), i32> {
    map.insert(key, value, flags)?;
    let _read = map.get_ptr(key);
    Ok(())
}

/// Keeps a constant value out of a section of its own, which would count as one more map.
#[inline(always)]
pub fn on_stack<V>(value: V) -> V {
    core::hint::black_box(value)
}
