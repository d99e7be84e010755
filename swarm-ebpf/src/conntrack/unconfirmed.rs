//! Writes and removes entries of the unconfirmed maps, and counts both. The kernel does not say
//! what an LRU map evicts; the agent computes it from these counts and the entries that are left.

use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{FlowKey, FlowValue, LruCounters};

use super::table::Kind;
use crate::maps::{self, LRU_COUNTERS};

/// `BPF_NOEXIST` (linux/bpf.h): the insertion fails if the key exists.
const NEW: u64 = 1;

/// Writes an entry whose key must be new. Returns `false` if it exists. A full map evicts other
/// entries.
#[inline(always)]
pub fn insert_new<K: Kind>(key: &FlowKey, value: &FlowValue) -> bool {
    let is_new = maps::insert_lru(K::unconfirmed(), key, value, NEW).is_ok();
    if is_new {
        count::<K>(|counters| counters.added += 1);
    }
    is_new
}

/// Writes an entry, whether or not its key exists. A full map evicts other entries.
#[inline(always)]
pub fn insert<K: Kind>(entry: &FlowEntry) {
    if !insert_new::<K>(&entry.key, &entry.value) {
        let _full = maps::insert_lru(K::unconfirmed(), &entry.key, &entry.value, 0);
    }
}

/// Removes an entry, if it exists.
#[inline(always)]
pub fn remove<K: Kind>(key: &FlowKey) {
    if K::unconfirmed().remove(key).is_ok() {
        count::<K>(|counters| counters.removed += 1);
    }
}

#[inline(always)]
fn count<K: Kind>(change: impl FnOnce(&mut LruCounters)) {
    if let Some(counters) = LRU_COUNTERS.get_ptr_mut(K::NUMBER) {
        // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
        change(unsafe { &mut *counters });
    }
}
