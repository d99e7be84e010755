//! One reconciliation pass over all dirty objects. Networks and nodes come first. Then each service
//! goes through the orchestrator, the allocator and the scheduler before the next one begins, and
//! sees the decisions about the earlier ones.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{mem::take, time::Duration};

use swarm_model::{
    id::{NetworkId, NodeId, Random, ServiceId},
    store::Draft,
    types::TaskState,
};

use super::Leader;
use crate::{
    allocator::{allocate_network, allocate_node, allocate_service, allocate_tasks, is_pending},
    orchestrator::{cron, is_updating, reconcile_service, start_order},
    scheduler::schedule,
    volumes::{self, backups},
};

/// The order of the services in a step. A service that fills a transaction goes to the end, so
/// those with little work come first, and those with much get a transaction each in turn.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// For services that have work left: the number of the last transaction that they filled.
    filled: BTreeMap<ServiceId, u64>,
    count: u64,
}

impl Leader {
    pub(super) fn reconcile(
        &mut self,
        draft: &mut Draft<'_>,
        uptime: Duration,
        rng: &mut dyn Random,
    ) {
        self.reconcile_networks(draft);
        self.reconcile_nodes(draft);
        for id in self.due_services() {
            if draft.is_full() {
                break;
            }
            let before = draft.writes();
            self.take_turn(draft, &id, uptime, rng);
            if draft.writes() == before {
                self.dirty.services.remove(&id);
                self.dirty.retries.remove(&id);
                self.turns.filled.remove(&id);
            } else if draft.is_full() {
                self.turns.count += 1;
                self.turns.filled.insert(id, self.turns.count);
            }
        }
    }

    /// The services that may have work, in the order of their turns. Waiting tasks are tried again
    /// only when something changed that may help them.
    fn due_services(&mut self) -> Vec<ServiceId> {
        let dirty = &mut self.dirty;
        let may_start = |(id, awaited): (&ServiceId, &BTreeSet<ServiceId>)| {
            (!awaited.is_disjoint(&dirty.services)).then(|| id.clone())
        };
        let held: Vec<ServiceId> = self.held.iter().filter_map(may_start).collect();
        dirty.services.extend(held);
        if take(&mut dirty.room) {
            dirty.retries.extend(self.unplaced.services());
        }
        if take(&mut dirty.addresses) {
            dirty.retries.extend(self.unallocated.services());
        }
        let mut due: Vec<ServiceId> = dirty.services.union(&dirty.retries).cloned().collect();
        due.sort_by_key(|id| self.turns.filled.get(id));
        due
    }

    fn take_turn(
        &mut self,
        draft: &mut Draft<'_>,
        id: &ServiceId,
        uptime: Duration,
        rng: &mut dyn Random,
    ) {
        let problem = allocate_service(draft, id).err();
        // How an update goes on depends on the room on the nodes.
        if self.dirty.services.contains(id) || draft.service(id).is_some_and(is_updating) {
            let wake = volumes::follow_service(draft, id, rng);
            self.orchestrate(draft, id, uptime, rng);
            self.wake_at(
                id,
                wake.map(|at| uptime.saturating_add(at.since(draft.now()))),
            );
        }
        let mut new = self.unallocated.tasks(id);
        new.extend(draft.waiting(id, TaskState::New));
        allocate_tasks(draft, new, problem.as_ref());
        // Tasks that this step stops make room for those it starts.
        for task in draft.touched_tasks_of(id) {
            self.dirty.room |= self.placements.account(task);
        }
        let mut pending = self.unplaced.tasks(id);
        pending.extend(draft.waiting(id, TaskState::Pending));
        let pending = backups::without_held(draft, Vec::from_iter(pending));
        if !start_order::keep_pending(draft, id, &pending) {
            let wake = schedule(draft, &mut self.placements, &pending, rng);
            self.wake_at(
                id,
                wake.map(|at| uptime.saturating_add(at.since(draft.now()))),
            );
        }
    }

    /// Gives the service another turn at this uptime, unless it has an earlier one.
    fn wake_at(&mut self, id: &ServiceId, due: Option<Duration>) {
        if let Some(due) = due {
            let timer = self.timers.entry(id.clone()).or_insert(due);
            *timer = due.min(*timer);
        }
    }

    fn reconcile_networks(&self, draft: &mut Draft<'_>) {
        if !self.dirty.networks {
            return;
        }
        let pending = draft.networks().filter(|network| is_pending(network));
        // The ingress network comes first, so that it gets the first subnet and VNI.
        let mut pending: Vec<(bool, NetworkId)> = pending
            .map(|network| (!network.spec.ingress, network.id.clone()))
            .collect();
        pending.sort();
        for (_later, id) in pending {
            if draft.is_full() {
                break;
            }
            // Tasks that wait for the network show the error.
            drop(allocate_network(draft, &id));
        }
    }

    fn reconcile_nodes(&self, draft: &mut Draft<'_>) {
        let ingress = draft
            .ingress_network()
            .filter(|found| found.allocation.is_some());
        let Some(ingress) = ingress.map(|found| found.id.clone()) else {
            return;
        };
        let missing = |id: &NodeId| {
            let attachment = draft.node(id).and_then(|node| node.attachment.as_ref());
            attachment.is_none_or(|found| found.network != ingress)
        };
        let candidates: Vec<NodeId> = if self.dirty.networks {
            draft
                .nodes()
                .map(|node| node.id.clone())
                .filter(missing)
                .collect()
        } else {
            self.dirty
                .nodes
                .iter()
                .filter(|id| missing(id))
                .cloned()
                .collect()
        };
        for id in candidates {
            if draft.is_full() {
                break;
            }
            // Without an address, only the node's own processes cannot reach published ports.
            if allocate_node(draft, &id, &ingress).is_err() {
                break;
            }
        }
    }

    fn orchestrate(
        &mut self,
        draft: &mut Draft<'_>,
        id: &ServiceId,
        uptime: Duration,
        rng: &mut dyn Random,
    ) {
        cron::drive(draft, id, &mut self.cron, uptime);
        let is_awaited = || self.held.values().any(|it| it.contains(id));
        let next_phase = self.sleepers.drive(draft, id, is_awaited, uptime);
        let mut tracker = self.tracker.remove(id);
        let (programmed, placements) = (&self.programmed, &self.placements);
        let settled = reconcile_service(draft, id, &mut tracker, programmed, placements, rng);
        self.tracker
            .extend(tracker.map(|tracker| (id.clone(), tracker)));
        self.note_awaited(draft, id, uptime);
        match settled.wake {
            Some(at) => {
                let due = uptime.saturating_add(at.since(draft.now()));
                self.timers.insert(id.clone(), due);
            }
            None => drop(self.timers.remove(id)),
        }
        self.wake_at(id, next_phase);
        if settled.waits.is_empty() {
            self.draining.remove(id);
        } else {
            self.draining.insert(id.clone(), settled.waits);
        }
    }

    /// Notes the services that a rollout waits for. They must not sleep meanwhile.
    fn note_awaited(&mut self, draft: &Draft<'_>, id: &ServiceId, uptime: Duration) {
        let before = self.held.remove(id).unwrap_or_default();
        let awaited = start_order::awaited(draft, id);
        for other in before.symmetric_difference(&awaited.clone().unwrap_or_default()) {
            if draft.service(other).is_some_and(|it| it.sleep.is_some()) {
                self.wake_at(other, Some(uptime));
            }
        }
        self.held.extend(awaited.map(|it| (id.clone(), it)));
    }
}
