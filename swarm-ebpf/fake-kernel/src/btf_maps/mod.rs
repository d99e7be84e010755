//! Kinds of maps, with the methods that `aya_ebpf` gives them.
//!
//! A map is a static of the program; its contents belong to the thread that uses it.

mod array;
mod hash;
pub mod lpm_trie;
mod ring_buf;

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::{mem, ptr};

pub use array::{Array, PerCpuArray};
pub use hash::{HashMap, LruHashMap, PerCpuHashMap};
pub use lpm_trie::LpmTrie;
pub use ring_buf::{RingBuf, RingBufEntry};

/// The contents of all maps of a machine, by the address of the map's static.
pub(crate) type Contents = BTreeMap<usize, Box<dyn Any>>;

thread_local! {
    static CONTENTS: RefCell<Contents> = const { RefCell::new(Contents::new()) };
}

/// A map for a caller that knows its types by its name only, as user space does.
pub trait AnyMap {
    /// Writes an entry, new or not.
    ///
    /// # Panics
    /// If the map has other types.
    fn put(&self, key: &dyn Any, value: &dyn Any) -> Result<(), i32>;
}

/// The only field of a map that takes room: two statics have different addresses only if they have
/// a size.
#[derive(Debug)]
struct Place(#[expect(dead_code, reason = "its address is what counts")] u8);

impl Place {
    /// Works on this thread's contents of the map, which are empty at first.
    fn with<C: Default + 'static, R>(&self, function: impl FnOnce(&mut C) -> R) -> R {
        CONTENTS.with_borrow_mut(|contents| {
            let place = ptr::from_ref(self).addr();
            let map = contents
                .entry(place)
                .or_insert_with(|| Box::new(C::default()));
            let map = map
                .downcast_mut()
                .expect("a map asks for its own type only");
            function(map)
        })
    }
}

/// Exchanges the contents of all maps of this thread.
pub(crate) fn exchange(others: &mut Contents) {
    CONTENTS.with_borrow_mut(|contents| mem::swap(contents, others));
}
