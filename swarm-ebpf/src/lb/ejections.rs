//! The marks of backends in the map `ejections`. `swarm_abi::ejection` has their rules.

use swarm_abi::ejection::{Marks, Rank};
use swarm_abi::maps::{EjectionKey, Ejections, MARKS, Mark};

use super::search::Search;
use crate::global::global;
use crate::maps::{self, EJECTIONS};
use crate::observe::service_stats;
use crate::shared::{Shared, SharedMap, field, load, store};

/// A static, because no stack has room for it.
// SAFETY: integers only.
static ZERO: Ejections = unsafe { core::mem::zeroed() };

/// Notes that a mark was written.
#[inline(always)]
fn renew(all: &Shared<Ejections>, now_ms: u32) {
    store!(all.marked_ms, now_ms);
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
fn marks(key: &EjectionKey) -> Option<&'static Shared<Ejections>> {
    // Entries are never replaced or removed, and one that was just looked up is not the next to be
    // evicted.
    EJECTIONS.shared(&{ *key })
}

/// Applies a rule to a mark, and writes the fields that it has changed.
#[inline(always)]
fn change<R>(all: &Shared<Ejections>, index: u32, rule: impl FnOnce(&mut Mark) -> R) -> R {
    let mark = field!(all.marks).at(index as usize);
    let before = mark.snapshot();
    let mut after = before;
    let result = rule(&mut after);
    macro_rules! write_changed {
    ($($name:ident),*) => {$(
        if after.$name != before.$name {
            store!(mark.$name, after.$name);
        }
    )*};
}
    write_changed!(backend_be, tried_ms, checked_ms, state, unanswered);
    result
}

impl Marks for Shared<Ejections> {
    #[inline(always)]
    fn mark(&self, index: usize) -> Mark {
        field!(self.marks).at(index).snapshot()
    }

    #[inline(always)]
    fn backend_count(&self) -> u32 {
        load!(self.backend_count)
    }
}

#[global(find_mark)]
fn find(all: &Shared<Ejections>, backend_be: u32, now_ms: u32) -> Option<u32> {
    Some(all.find(backend_be, now_ms)? as u32)
}

#[global(is_mark_ejected)]
fn is_ejected_at(all: &Shared<Ejections>, index: u32, now_ms: u32) -> bool {
    all.is_ejected(index as usize % MARKS, now_ms)
}

/// Makes a mark for a backend. If all are in use, one is given up.
#[global(add_mark)]
fn add(all: &Shared<Ejections>, backend_be: u32, now_ms: u32) -> u32 {
    let index = (all.find_free(now_ms)).map_or_else(|| u32::from_be(backend_be), |it| it as u32);
    change(all, index, |mark| mark.begin(backend_be));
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
        search.has_marks = all.snapshot().has_marks(now_ms);
        search.is_last = search.has_marks && all.snapshot().is_closed(now_ms);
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
        change(all, index, |mark| mark.refuse(now_ms));
    } else {
        change(all, index, |mark| mark.suspect(now_ms));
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
        change(all, index, |mark| mark.check(now_ms));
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
        change(all, index, |mark| mark.state = 0);
    }
    store!(all.closed_ms, 0);
    for index in 0..MARKS as u64 {
        eject_if_refused(all, search.key.service, index as u32, now_ms);
    }
}

#[global]
fn eject_if_refused(all: &Shared<Ejections>, service: u32, index: u32, now_ms: u32) {
    if change(all, index, |mark| mark.eject_if_refused(now_ms)) {
        count(all, service, index, now_ms);
    }
}

#[inline(always)]
fn count(all: &Shared<Ejections>, service: u32, index: u32, now_ms: u32) {
    if is_ejected_at(all, index, now_ms) {
        service_stats::ejected(service, all.mark(index as usize).backend_be);
    }
}

/// The marks of a search and the index of a backend's, brought up to date.
#[inline(always)]
fn judge(
    search: &Search,
    backend_be: u32,
    now_ms: u32,
) -> Option<(&'static Shared<Ejections>, u32)> {
    let all = marks(&search.key)?;
    let index = find(all, backend_be, now_ms)?;
    if load!(all.backend_count) != search.backend_count {
        store!(all.backend_count, search.backend_count);
    }
    if change(all, index, |mark| mark.eject_if_silent(now_ms)) {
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
    found.is_some_and(|(all, index)| all.mark(index as usize).is_proven(now_ms))
}

/// The [`Rank`] of a backend for a search.
#[global(rank_backend)]
pub(super) fn rank(search: &Search, backend_be: u32) -> u32 {
    let now_ms = search.now_ms();
    let rank = match judge(search, backend_be, now_ms) {
        Some((all, index)) if search.hops != 0 => all.mark(index as usize).rank_for_retry(now_ms),
        Some((all, index)) if is_ejected_at(all, index, now_ms) => {
            change(all, index, |mark| mark.try_ejected(now_ms))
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
        store!(all.closed_ms, now_ms);
    }
}
