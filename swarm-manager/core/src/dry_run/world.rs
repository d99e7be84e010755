//! A copy of the store with its own leader, and agents that do at once what they are told.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    id::{NodeId, Random, ServiceId, TaskId},
    requests::Omission,
    store::{ObjectId, Store, StoreError, Transaction},
    time::Timestamp,
    types::{Labels, NodeState, Task, TaskState, TaskStatus, Volume, VolumeData},
    volumes::{VolumeFact, VolumeReport},
};

use super::{MAX_TASKS, outcome::Rollout};
use crate::leader::{Leader, Report};

/// Timers that one run waits for at most. A timer that is set again and again must not keep the run
/// going.
const MAX_TIMERS: u64 = 2 * MAX_TASKS;

pub(super) struct World<'a> {
    pub(super) store: Store,
    pub(super) leader: Leader,
    pub(super) now: Timestamp,
    pub(super) rng: &'a mut dyn Random,
    /// The services whose tasks are followed.
    pub(super) rollouts: BTreeMap<ServiceId, Rollout>,
    /// Timers after which [`Self::run`] gives up.
    pub(super) max_timers: u64,
    is_late: &'a dyn Fn() -> bool,
    began: Timestamp,
    /// How long after `now` the leader has a timer.
    rest: Option<Duration>,
    /// The tasks about which their agents may have something to report.
    open: BTreeSet<TaskId>,
}

impl<'a> World<'a> {
    pub(super) fn new(
        store: &Store,
        now: Timestamp,
        rng: &'a mut dyn Random,
        is_late: &'a dyn Fn() -> bool,
    ) -> Self {
        Self {
            store: store.clone(),
            leader: Leader::for_dry_run(store),
            now,
            rng,
            rollouts: BTreeMap::new(),
            max_timers: MAX_TIMERS,
            is_late,
            began: now,
            rest: None,
            open: BTreeSet::new(),
        }
    }

    /// Begins to follow the tasks of a service.
    pub(super) fn follow(&mut self, id: &ServiceId) {
        let tasks = || self.store.tasks_of_service(id);
        self.open.extend(tasks().map(|task| task.id.clone()));
        self.rollouts.insert(id.clone(), Rollout::of(tasks()));
    }

    pub(super) fn apply(&mut self, transaction: Transaction) -> Result<(), StoreError> {
        let before = self.store.index();
        self.store.apply(before.saturating_add(1), transaction)?;
        // Tasks are ordered by their age.
        self.now = self.now + Duration::from_micros(1);
        for touched in self.store.changes_since(before).into_iter().flatten() {
            if let ObjectId::Task(id) = &touched.id
                && let Some(task) = self.store.task(id)
            {
                self.open.insert(id.clone());
                if let Some(rollout) = self.rollouts.get_mut(&task.service) {
                    rollout.note(task, before);
                }
            }
        }
        Ok(())
    }

    /// Applies a transaction of the leader.
    pub(super) fn commit(&mut self, transaction: Transaction) -> Result<(), Omission> {
        self.apply(transaction).or(Err(Omission::Refused))
    }

    /// Runs the leader alone until it writes nothing more.
    pub(super) fn lead(&mut self) -> Result<(), Omission> {
        loop {
            if (self.is_late)() {
                return Err(Omission::Deadline);
            }

            let uptime = self.now.since(self.began);
            let step = (self.leader).dry_step(&self.store, self.now, uptime, self.rng);
            self.rest = step.rest;

            match step.transaction {
                Some(transaction) => self.commit(transaction)?,
                None => return Ok(()),
            }
        }
    }

    /// Runs leader, agents and clock until nothing is left to happen.
    pub(super) fn run(&mut self) -> Result<(), Omission> {
        for _ in 0..self.max_timers {
            self.lead()?;
            while self.report_volumes()? || self.obey()? {
                self.lead()?;
            }

            let Some(rest) = self.rest else {
                return Ok(());
            };
            self.now = self.now + rest.max(Duration::from_millis(1));
        }

        Err(Omission::NoRest)
    }

    /// Every task takes its next step. Returns whether one has.
    fn obey(&mut self) -> Result<bool, Omission> {
        let (store, mut reports) = (&self.store, Vec::new());
        self.open.retain(|id| {
            let task = store.task(id).filter(|it| is_up(store, &it.node));
            let Some((task, state)) = task.and_then(|it| Some((it, next_state(it)?))) else {
                return false;
            };
            let status = TaskStatus {
                timestamp: self.now,
                state,
                ..TaskStatus::default()
            };
            reports.push((
                task.node.clone(),
                Report::Tasks([(id.clone(), status)].into()),
            ));
            true
        });
        self.report(&reports)
    }

    /// The nodes reply to searches, and do their part of moves. Returns whether that has changed
    /// something.
    pub(super) fn report_volumes(&mut self) -> Result<bool, Omission> {
        let reports = self.store.volumes().flat_map(|volume| {
            let facts = facts(&self.store, volume).into_iter();
            let facts = facts.filter(|(node, _)| is_up(&self.store, node));
            facts.map(|(node, fact)| (node.clone(), Report::Volume(VolumeReport::of(volume, fact))))
        });
        self.report(&reports.collect::<Vec<_>>())
    }

    fn report(&mut self, reports: &[(NodeId, Report)]) -> Result<bool, Omission> {
        let reports = reports.iter().map(|(node, report)| (node, report));
        let decided = self.leader.decide_reports(&self.store, reports, self.now);
        if decided.transaction.is_empty() {
            return Ok(false);
        }

        self.commit(decided.transaction)?;
        Ok(true)
    }
}

fn is_up(store: &Store, node: &NodeId) -> bool {
    (store.node(node)).is_some_and(|it| it.status.state != NodeState::Down)
}

/// A job runs before it completes.
fn next_state(task: &Task) -> Option<TaskState> {
    let state = task.status.state;
    let next = if !task.is_wanted() {
        TaskState::Shutdown
    } else if state < TaskState::Running {
        task.desired_state.min(TaskState::Running)
    } else {
        task.desired_state
    };
    (state >= TaskState::Assigned && !state.is_terminal() && next > state).then_some(next)
}

/// No node is asked for its volumes, so none is taken to have one without a home. The leader ignores
/// the facts of a move that are not of its phase.
fn facts<'s>(store: &'s Store, volume: &'s Volume) -> Vec<(&'s NodeId, VolumeFact)> {
    if let Some(moving) = &volume.moving {
        let (source, target, labels) = (&volume.node, &moving.target, Labels::new());
        return Vec::from([
            (source, VolumeFact::Measured { bytes: 0, labels }),
            (target, VolumeFact::Copied(Duration::ZERO)),
            (source, VolumeFact::Sealed),
            (target, VolumeFact::Synced),
        ]);
    }
    if volume.node.is_empty() {
        let nodes = store.nodes().map(|node| &node.id);
        let silent = nodes.filter(|id| volume.search.iter().all(|it| it.node != **id));
        return silent.map(|node| (node, VolumeFact::Absent)).collect();
    }
    let has_arrived = volume.data == VolumeData::Arriving;
    Vec::from_iter(has_arrived.then_some((&volume.node, VolumeFact::Present)))
}
