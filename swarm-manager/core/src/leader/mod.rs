//! The leader's controllers as one level-triggered step: it reads what changed since the last step,
//! decides, and returns one transaction. The state here is volatile. A new leader builds it from
//! the store.
//!
//! ```text
//!  store changes ─► dirty services, nodes, tasks ─► allocator ─► orchestrators ─► allocator ─► scheduler ─► reaper
//!                              ▲                                                                             │
//!                              └────────────── transaction through Raft, applied by every manager ◄──────────┘
//! ```
//!
//! A dirty object stays dirty until a pass over it has nothing to write, so a transaction that was
//! refused is decided again.

mod attach;
mod claims;
mod dry_run;
mod duplicates;
mod reports;
mod retired_files;
mod session;
mod task_status;
mod waiting;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    assignments::Activity,
    id::{NodeId, Random, ServiceId, TaskId},
    store::{Capacity, Draft, Store, Transaction},
    time::Timestamp,
};

use crate::{
    ca::{finish_rotation, forget_ended},
    dispatch::HeartbeatTimes,
    orchestrator::{
        Programmed, SlotTracker, Wait, cron::CronTimers, rebalance::Rebalancer, sleep::Sleepers,
    },
    scheduler::Placements,
    volumes::{self, moves},
};
pub use duplicates::{Machine, check_manager_move};
pub use reports::{Decided, Pace, Report};
pub use retired_files::RETENTION;
pub use session::{Left, Lost, Opening, SessionId};

/// What a step decided.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The transaction to propose; `None` when there is nothing to do. Call again after it was
    /// applied or refused.
    pub transaction: Option<Transaction>,
    /// Call again after this time even if nothing happens.
    pub rest: Option<Duration>,
}

/// Volatile state of the leading manager: sessions of agents, dirty objects and timers.
#[derive(Debug, Default)]
pub struct Leader {
    sessions: session::Sessions,
    /// Store index up to which changes were read; `None` before the first step.
    seen: Option<u64>,
    dirty: Dirty,
    capacity: Capacity,
    /// New tasks without addresses.
    unallocated: waiting::Waiting,
    /// Tasks without a node.
    unplaced: waiting::Waiting,
    standby_retries: volumes::standby::Retries,
    turns: reconcile::Turns,
    proposed: Proposed,
    retired: retired_files::RetiredFiles,
    /// The dirty slots of services. All slots of the other services are dirty.
    pub(crate) tracker: BTreeMap<ServiceId, SlotTracker>,
    /// The manager's uptime at which to decide about a service again even if nothing changes.
    timers: BTreeMap<ServiceId, Duration>,
    /// Services whose rollouts wait, and the services that they wait for.
    held: BTreeMap<ServiceId, BTreeSet<ServiceId>>,
    cron: CronTimers,
    sleepers: Sleepers,
    /// What runs where, for the scheduler.
    placements: Placements,
    rebalancer: Rebalancer,
    /// The store states that the nodes' kernels reflect.
    programmed: Programmed,
    /// Services with tasks that are to stop, and the nodes that have yet to take them out of
    /// traffic.
    pub(crate) draining: BTreeMap<ServiceId, Vec<Wait>>,
}

/// Objects that changed since the controllers last had nothing to write.
#[derive(Debug, Default)]
struct Dirty {
    services: BTreeSet<ServiceId>,
    nodes: BTreeSet<NodeId>,
    /// Services whose waiting tasks are to be tried again.
    retries: BTreeSet<ServiceId>,
    /// Whether something changed that may make room on a node.
    room: bool,
    /// Whether something changed that may have freed an address or a port.
    addresses: bool,
    networks: bool,
}

/// What the last step's transaction changes. That step has counted on these changes, but the
/// transaction may be refused, so the next step reads the objects from the store again.
#[derive(Debug, Default)]
struct Proposed {
    nodes: Vec<NodeId>,
    tasks: Vec<(TaskId, ServiceId)>,
}

impl Proposed {
    fn of(draft: &Draft<'_>) -> Self {
        let tasks = draft.touched_tasks();
        Self {
            nodes: draft.touched_nodes().map(|node| node.id.clone()).collect(),
            tasks: tasks
                .map(|task| (task.id.clone(), task.service.clone()))
                .collect(),
        }
    }
}

impl Leader {
    /// The state of a manager that becomes the leader. Here and below, `uptime` is read from a
    /// monotonic clock. `predecessor` is the uptime of the last contact with the previous leader,
    /// if that was recent.
    pub fn new(uptime: Duration, predecessor: Option<Duration>) -> Self {
        Self {
            sessions: session::Sessions::new(uptime, predecessor),
            ..Self::default()
        }
    }

    /// The same leader with transactions of another size.
    #[must_use]
    pub fn with_capacity(self, capacity: Capacity) -> Self {
        Self { capacity, ..self }
    }

    /// The same leader with another time than [`RETENTION`] for retired secrets and configs.
    #[must_use]
    pub fn with_retention(mut self, retention: Duration) -> Self {
        self.retired.retention = retention;
        self
    }

    /// The same leader with another time than [`crate::orchestrator::REBALANCE_AFTER`]. The pauses
    /// after failed moves change in proportion.
    #[must_use]
    pub fn with_settling_time(mut self, time: Duration) -> Self {
        self.rebalancer.settling_time = time;
        self
    }

    /// Decides about everything that changed. Call after every commit and after `rest`, until it
    /// returns no transaction.
    pub fn step(
        &mut self,
        store: &Store,
        now: Timestamp,
        uptime: Duration,
        rng: &mut dyn Random,
    ) -> Step {
        self.programmed.begin_step(uptime);
        self.rebalancer.observe(store, self.seen, uptime);
        self.sync(store);
        self.expire_timers(uptime);
        self.dirty.services.extend(self.cron.expire(now, uptime));
        self.mark_drained();
        let mut draft = Draft::with_capacity(store, now, self.capacity);
        let times = HeartbeatTimes::of(store);
        let late = self.sessions.detect(&mut draft, times, uptime);
        let expiry = self
            .placements
            .starts
            .mark_nodes(&mut draft, &self.dirty.nodes);
        for node in draft.touched_nodes() {
            self.note_node(store, &node.id);
        }
        if let Some(cluster) = draft.cluster()
            && let Some(next) = finish_rotation(cluster, draft.nodes(), rng)
        {
            draft.put_cluster(next);
        }
        if let Some(next) = draft.cluster().and_then(|found| forget_ended(found, now)) {
            draft.put_cluster(next);
        }
        crate::ingress_address::drive(&mut draft);
        let task_move = self.supervise_task_move(&mut draft, uptime);
        let moves = self.drive_volumes(&mut draft, rng);
        self.reconcile(&mut draft, uptime, rng);
        self.proposed = Proposed::of(&draft);
        let transaction = self.with_removals(store, draft.into_transaction(), uptime);
        if transaction.is_none() {
            self.dirty = Dirty::default();
        }
        let transaction = transaction.or_else(|| {
            let draft = Draft::with_capacity(store, now, self.capacity);
            self.rebalancer.search(draft, &self.placements, uptime, rng)
        });
        let search = (self.rebalancer.until_search(uptime)).filter(|_| transaction.is_none());
        let timer = self.timers.values().min();
        let timer = timer.map(|at| at.saturating_sub(uptime));
        let removed = store.cluster().and_then(|found| found.removed.next_end());
        let removed = removed.map(|end| end.since(now));
        Step {
            transaction,
            rest: [
                late,
                expiry,
                timer,
                removed,
                task_move,
                search,
                moves.map(|at| at.since(now)),
            ]
            .into_iter()
            .flatten()
            .chain(self.retired.rest(uptime))
            .chain(self.cron.rest(now, uptime))
            .min(),
        }
    }

    /// Returns when a move, a standby copy or a backup is due.
    fn drive_volumes(&mut self, draft: &mut Draft<'_>, rng: &mut dyn Random) -> Option<Timestamp> {
        let moves = moves::drive(draft, &self.placements, self.unplaced.services());
        volumes::conclude_rechecks(draft, rng);
        volumes::conclude_searches(draft);
        volumes::discard_inherited(draft);
        volumes::issue_checkpoints(draft);
        let promotions = volumes::standby::promote_copies(draft, &self.placements, rng);
        let cycles = volumes::standby::drive(draft, &self.placements, &mut self.standby_retries);
        let backups = volumes::backups::drive(draft, &self.placements, rng);
        [moves, promotions, cycles, backups]
            .into_iter()
            .flatten()
            .min()
    }

    /// Adds the removals of retired secrets and configs. `None` if there is nothing to write.
    fn with_removals(
        &mut self,
        store: &Store,
        mut transaction: Transaction,
        uptime: Duration,
    ) -> Option<Transaction> {
        let changes = &mut transaction.changes;
        let room = self.capacity.objects.saturating_sub(changes.len());
        changes.extend(self.retired.sweep(store, uptime, room));
        Some(transaction).filter(|found| !found.is_empty())
    }

    /// Returns when the move of a task that is rebalanced needs another step.
    fn supervise_task_move(&mut self, draft: &mut Draft<'_>, uptime: Duration) -> Option<Duration> {
        let (changed, rest) = self.rebalancer.supervise(draft, uptime);
        for id in changed {
            self.tracker.remove(&id);
            self.dirty.services.insert(id);
        }
        rest
    }

    /// Notes that a node's kernel reflects the store at `index`, see [`crate::dispatch::Progress`].
    pub fn programmed(&mut self, node: &NodeId, index: u64) {
        self.programmed.note(node, index);
    }

    /// Takes a node's reports about services that may sleep.
    pub fn note_activities(
        &mut self,
        store: &Store,
        node: &NodeId,
        reports: Vec<Activity>,
        uptime: Duration,
    ) {
        for report in reports {
            let id = report.service.clone();
            if self.sleepers.note(store, node, report, uptime) {
                self.dirty.services.insert(id);
            }
        }
    }

    /// Whether a service needs a step although the store has not changed.
    pub fn has_work(&self) -> bool {
        !self.dirty.services.is_empty()
    }

    /// The highest index of the store that a task waits for nodes to reach before it is stopped; 0
    /// if none does.
    pub fn awaited(&self) -> u64 {
        let waits = self.draining.values().flatten();
        waits.map(|wait| wait.index).max().unwrap_or(0)
    }

    /// Marks services as dirty with a task that gets no new connections any more and can be
    /// stopped.
    fn mark_drained(&mut self) {
        if !self.programmed.take_advanced() {
            return;
        }
        let is_over = |wait: &mut Wait| self.programmed.is_over(wait);
        let drained = self
            .draining
            .extract_if(.., |_service, waits| waits.iter_mut().any(is_over));
        self.dirty.services.extend(drained.map(|(id, _waits)| id));
    }

    /// Marks services as dirty whose timer has expired.
    fn expire_timers(&mut self, uptime: Duration) {
        let due = self.timers.extract_if(.., |_service, at| *at <= uptime);
        let due: BTreeSet<ServiceId> = due.map(|(service, _at)| service).collect();
        self.dirty.services.extend(due);
    }
}

mod dirty;
mod reconcile;
mod report_limits;
#[cfg(test)]
mod tests;
