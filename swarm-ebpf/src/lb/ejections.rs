//! The marks of backends in the map `ejections`. `swarm_abi::ejection` has their rules.

use swarm_abi::ejection::Rank;
use swarm_abi::maps::{EjectionKey, Ejections, MARKS, Mark};

use super::search::Search;
use crate::global::global;
use crate::maps::{self, EJECTIONS};
use crate::observe::service_stats;
use crate::shared::store;

/// A static, because no stack has room for it.
// SAFETY: integers only.
static ZERO: Ejections = unsafe { core::mem::zeroed() };

/// Notes that a mark was written.
#[inline(always)]
fn renew(all: &mut Ejections, now_ms: u32) {
    all.marked_ms = now_ms;
    if let Some(hints) = maps::hints() {
        store!(hints.marked_ms, now_ms);
    }
}

/// Whether any backend of any service may have a mark. If not, `ejections` needs no lookup.
#[inline(always)]
pub fn may_have_marks(now_ns: u64) -> bool {
    maps::hints().is_some_and(|hints| hints.snapshot().has_marks((now_ns / 1_000_000) as u32))
}

#[inline(always)]
fn marks(key: &EjectionKey) -> Option<&'static mut Ejections> {
    // SAFETY: plain data. Entries are never replaced or removed, and one that was just looked up is
    // not the next to be evicted.
    Some(unsafe { &mut *EJECTIONS.get_ptr_mut(&{ *key })? })
}

#[inline(always)]
fn mark_at(all: &mut Ejections, index: u32) -> &mut Mark {
    &mut all.marks[index as usize % MARKS]
}

#[global(find_mark)]
fn find(all: &Ejections, backend_be: u32, now_ms: u32) -> Option<u32> {
    Some(all.find(backend_be, now_ms)? as u32)
}

#[global(is_mark_ejected)]
fn is_ejected_at(all: &Ejections, index: u32, now_ms: u32) -> bool {
    all.is_ejected(index as usize % MARKS, now_ms)
}

/// Makes a mark for a backend. If all are in use, one is given up.
#[global(add_mark)]
fn add(all: &mut Ejections, backend_be: u32, now_ms: u32) -> u32 {
    let index = (all.find_free(now_ms)).map_or_else(|| u32::from_be(backend_be), |it| it as u32);
    mark_at(all, index).begin(backend_be);
    index % MARKS as u32
}

/// Begins a search: notes whether there are marks, and whether the port is closed.
#[global(read_ejections)]
pub fn begin(search: &mut Search) {
    search.has_marks = false;
    if may_have_marks(search.now_ns)
        && let Some(all) = marks(&search.key)
    {
        let now_ms = search.now_ms();
        search.has_marks = all.has_marks(now_ms);
        search.is_last = search.has_marks && all.is_closed(now_ms);
    }
}

/// Whether the backend of a search has a mark.
#[global]
pub(super) fn is_marked(search: &Search) -> bool {
    marks(&search.key).is_some_and(|all| find(all, search.backend_be, search.now_ms()).is_some())
}

/// Marks the backend of a search: it has refused a SYN, or a client has retransmitted one.
#[global(mark_backend)]
pub fn mark(search: &mut Search, has_refused: bool) {
    let key = search.key;
    let all = marks(&key).or_else(|| {
        let _exists = maps::insert_lru(&EJECTIONS, &key, &ZERO, 1);
        marks(&key)
    });
    let (Some(all), now_ms) = (all, search.now_ms()) else {
        return;
    };
    let backend_be = search.backend_be;
    let index = find(all, backend_be, now_ms).unwrap_or_else(|| add(all, backend_be, now_ms));
    if has_refused {
        mark_at(all, index).refuse(now_ms);
    } else {
        mark_at(all, index).suspect(now_ms);
    }
    renew(all, now_ms);
    search.has_marks = true;
}

/// Notes that a check has left for the backend of a search.
#[global(note_check)]
pub(super) fn checked(search: &Search) {
    let now_ms = search.now_ms();
    if let Some(all) = marks(&search.key)
        && let Some(index) = find(all, search.backend_be, now_ms)
    {
        mark_at(all, index).check(now_ms);
        renew(all, now_ms);
    }
}

/// The backend of a search listens. It loses its mark, and those that have refused are ejected.
#[global(note_listener)]
pub fn listens(search: &Search) {
    let (Some(all), now_ms) = (marks(&search.key), search.now_ms()) else {
        return;
    };
    if let Some(index) = find(all, search.backend_be, now_ms) {
        mark_at(all, index).state = 0;
    }
    all.closed_ms = 0;
    for index in 0..MARKS as u64 {
        eject_if_refused(all, search.key.service, index as u32, now_ms);
    }
}

#[global]
fn eject_if_refused(all: &mut Ejections, service: u32, index: u32, now_ms: u32) {
    if mark_at(all, index).eject_if_refused(now_ms) {
        count(all, service, index, now_ms);
    }
}

#[inline(always)]
fn count(all: &mut Ejections, service: u32, index: u32, now_ms: u32) {
    if is_ejected_at(all, index, now_ms) {
        service_stats::ejected(service, mark_at(all, index).backend_be);
    }
}

/// The marks of a search and the index of a backend's, brought up to date.
#[inline(always)]
fn judge(search: &Search, backend_be: u32, now_ms: u32) -> Option<(&'static mut Ejections, u32)> {
    let all = marks(&search.key)?;
    let index = find(all, backend_be, now_ms)?;
    if all.backend_count != search.backend_count {
        all.backend_count = search.backend_count;
    }
    if mark_at(all, index).eject_if_silent(now_ms) {
        renew(all, now_ms);
        count(all, search.key.service, index, now_ms);
    }
    Some((all, index))
}

/// Whether the backend of a search is ejected, or would be without the limit.
#[global(has_backend_failed)]
pub(super) fn has_failed(search: &Search) -> bool {
    let now_ms = search.now_ms();
    let found = judge(search, search.backend_be, now_ms);
    found.is_some_and(|(all, index)| mark_at(all, index).is_proven(now_ms))
}

/// The [`Rank`] of a backend for a search.
#[global(rank_backend)]
pub(super) fn rank(search: &Search, backend_be: u32) -> u32 {
    let now_ms = search.now_ms();
    let rank = match judge(search, backend_be, now_ms) {
        Some((all, index)) if search.hops != 0 => mark_at(all, index).rank_for_retry(now_ms),
        Some((all, index)) if is_ejected_at(all, index, now_ms) => {
            mark_at(all, index).try_ejected(now_ms)
        }
        _ => Rank::Free,
    };
    if backend_be == search.left_be {
        return (rank as u32).max(Rank::Left as u32);
    }
    rank as u32
}

/// Notes that no task listens on the port, if that is `is_certain` or all have just refused.
#[global(close_port)]
pub(super) fn close(search: &Search, is_certain: bool) {
    let now_ms = search.now_ms();
    if let Some(all) = marks(&search.key)
        && (is_certain || all.have_all_refused(now_ms))
    {
        all.closed_ms = now_ms;
    }
}
