//! Rebalancing: moves running tasks to nodes with less load, one task of the swarm at a time.
//!
//! | module | subject |
//! |---|---|
//! | `choice` | which task moves where, and why the moves come to an end |
//! | `search` | when a move begins, and when a request is over |
//! | `moves` | the phases of a move |
//! | `preview` | the dry run |
//!
//! Requests, moves and failures are stored in the service. Waits are measured by the leader's
//! uptime, so a clock that is set changes nothing, and a new leader begins them again. Only the
//! pause after a failure follows the clock.

mod choice;
mod moves;
mod preview;
mod search;
#[cfg(test)]
mod tests;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    id::{NodeId, ServiceId},
    labels::rebalance::is_auto,
    store::{Draft, ObjectId, Store},
    time::Timestamp,
    types::{Rebalance, TaskState},
};

pub(crate) use preview::preview;

/// How long a node must have accepted tasks before the label moves one to it.
pub const REBALANCE_AFTER: Duration = Duration::from_mins(5);
/// A search reads every task, so changes of other objects cause one at most this often.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

/// The leader's volatile state. Times are uptimes.
#[derive(Debug)]
pub(crate) struct Rebalancer {
    /// [`REBALANCE_AFTER`], unless a simulation shortens it.
    pub(crate) settling_time: Duration,
    /// Services with the label, or with a stored [`Rebalance`].
    watched: BTreeSet<ServiceId>,
    /// Those of them with a move in progress.
    moving: BTreeSet<ServiceId>,
    /// How far their moves are.
    stages: Lasting<ServiceId, moves::Stage>,
    /// The requests that cannot be carried out yet, by their time.
    waiting: Lasting<ServiceId, Timestamp>,
    /// The nodes that accept tasks, by the time of their state.
    ready: Lasting<NodeId, Timestamp>,
    /// When to search next. `None` while nothing has changed.
    due: Option<Duration>,
    searched: Duration,
}

impl Default for Rebalancer {
    fn default() -> Self {
        Self {
            settling_time: REBALANCE_AFTER,
            watched: BTreeSet::new(),
            moving: BTreeSet::new(),
            stages: Lasting(BTreeMap::new()),
            waiting: Lasting(BTreeMap::new()),
            ready: Lasting(BTreeMap::new()),
            due: None,
            searched: Duration::ZERO,
        }
    }
}

/// Since which uptime each key has had its value.
#[derive(Debug)]
struct Lasting<K, V>(BTreeMap<K, (V, Duration)>);

impl<K: Clone + Ord, V: PartialEq> Lasting<K, V> {
    /// Notes the value, and returns how long the key has had it.
    fn note(&mut self, key: &K, value: V, uptime: Duration) -> Duration {
        if let Some((known, since)) = self.0.get(key)
            && *known == value
        {
            return uptime.saturating_sub(*since);
        }
        self.0.insert(key.clone(), (value, uptime));
        Duration::ZERO
    }

    fn forget(&mut self, key: &K) {
        self.0.remove(key);
    }
}

impl Rebalancer {
    /// Reads what was applied after the index `seen`.
    pub(crate) fn observe(&mut self, store: &Store, seen: Option<u64>, uptime: Duration) {
        if seen == Some(store.index()) {
            return;
        }
        if let Some(changes) = seen.and_then(|seen| store.changes_since(seen)) {
            for touched in changes {
                if let ObjectId::Service(id) = &touched.id {
                    self.note_service(store, id, uptime);
                } else if let ObjectId::Node(id) = &touched.id {
                    self.note_node(store, id, uptime);
                }
            }
        } else {
            let known = self.watched.clone();
            for id in known.iter().chain(store.services().map(|it| &it.id)) {
                self.note_service(store, id, uptime);
            }
            self.ready.0.retain(|id, _| store.node(id).is_some());
            for node in store.nodes() {
                self.note_node(store, &node.id, uptime);
            }
        }
        if self.watched.is_empty() {
            self.due = None;
        } else {
            let next = self.searched.saturating_add(SEARCH_INTERVAL);
            self.due = self.due.into_iter().chain([next]).min();
        }
    }

    fn note_service(&mut self, store: &Store, id: &ServiceId, uptime: Duration) {
        let service = store.service(id);
        if service.is_some_and(|it| it.rebalance.is_some()) {
            self.due = Some(uptime);
            self.watched.insert(id.clone());
        } else if service.is_some_and(|it| is_auto(&it.spec.annotations.labels)) {
            self.watched.insert(id.clone());
        } else {
            self.watched.remove(id);
            self.waiting.forget(id);
        }
        if service.is_some_and(|it| it.task_move().is_some()) {
            self.moving.insert(id.clone());
        } else {
            self.moving.remove(id);
            self.stages.forget(id);
        }
    }

    fn note_node(&mut self, store: &Store, id: &NodeId, uptime: Duration) {
        if let Some(node) = store.node(id).filter(|node| node.accepts_tasks()) {
            self.ready.note(id, node.status.since, uptime);
        } else {
            self.ready.forget(id);
        }
    }

    /// Takes the move in progress to its next phase. This comes before the orchestrators, which
    /// must then examine all slots of the services that it returns. It also returns when to call
    /// it again.
    pub(crate) fn supervise(
        &mut self,
        draft: &mut Draft<'_>,
        uptime: Duration,
    ) -> (Vec<ServiceId>, Option<Duration>) {
        let (mut changed, mut rest) = (Vec::new(), None);
        for id in &self.moving {
            if draft.is_full() {
                break;
            }
            let before = draft.writes();
            let wait = moves::advance(draft, id, |stage| self.stages.note(id, stage, uptime));
            rest = wait.into_iter().chain(rest).min();
            if draft.writes() != before {
                changed.push(id.clone());
            }
        }
        (changed, rest)
    }

    /// The time until the next [search](Self::search).
    pub(crate) fn until_search(&self, uptime: Duration) -> Option<Duration> {
        let due = self.due.filter(|_| self.moving.is_empty());
        due.map(|due| due.saturating_sub(uptime))
    }
}

/// Changes what is stored about a service's rebalancing. The task of a failure that is no longer
/// recorded is removed, because it would count as a restart of its slot.
fn edit(draft: &mut Draft<'_>, id: &ServiceId, change: impl FnOnce(&mut Rebalance)) {
    let Some(mut service) = draft.service(id).cloned() else {
        return;
    };
    let mut state = service.rebalance.take().unwrap_or_default();
    let failed_task = |state: &Rebalance| state.failed.as_ref().map(|it| it.task.clone());
    let before = failed_task(&state);
    change(&mut state);
    if before != failed_task(&state)
        && let Some(task) = before
    {
        draft.edit_task(&task, |task| task.desired_state = TaskState::Remove);
    }
    service.rebalance = (state != Rebalance::default()).then_some(state);
    draft.put_service(service);
}
