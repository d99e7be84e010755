//! Writes and removes entries of the opening maps, and counts both. The kernel does not say what an LRU map evicts; the agent computes it
//! from these counts and the entries that are left.

use swarm_common::flow::Half;
use swarm_common::maps::{FlowKey, FlowValue, Turnover};

use crate::conntrack::Kind;
use crate::maps::{self, TURNOVER};

/// `BPF_NOEXIST` (linux/bpf.h): the insertion fails if the key exists.
const NEW: u64 = 1;

/// Writes an entry whose key must be new. Returns `false` if it exists. A full map evicts other entries.
#[inline(always)]
pub fn add<K: Kind>(key: &FlowKey, value: &FlowValue) -> bool {
    let is_new = maps::remember(K::opening(), key, value, NEW).is_ok();
    if is_new {
        count::<K>(|turnover| turnover.added += 1);
    }
    is_new
}

/// Writes an entry, whether or not its key exists. A full map evicts other entries.
#[inline(always)]
pub fn put<K: Kind>(half: &Half) {
    if !add::<K>(&half.key, &half.value) {
        let _full = maps::remember(K::opening(), &half.key, &half.value, 0);
    }
}

/// Removes an entry, if it exists.
#[inline(always)]
pub fn remove<K: Kind>(key: &FlowKey) {
    if K::opening().remove(key).is_ok() {
        count::<K>(|turnover| turnover.removed += 1);
    }
}

#[inline(always)]
fn count<K: Kind>(change: impl FnOnce(&mut Turnover)) {
    if let Some(turnover) = TURNOVER.get_ptr_mut(K::NUMBER) {
        // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
        change(unsafe { &mut *turnover });
    }
}
