//! Reconciles each service's tasks with its spec. One pass examines the tasks of a service
//! (`dirty_slots` says which) and decides what to create, stop, release and delete. It is
//! level-triggered: the same state gives the same decisions, however often or why it runs. `mode`
//! has the rules of each service mode, `restart` and `update` replace tasks, `fallback` keeps a failed
//! release from spreading, `handover` orders the steps of a stop-first update, `barrier` drains tasks
//! before they stop, and `apply` writes the resulting
//! plan. `changes` has what an update and a rollback do to the service itself, `canary` tries
//! an update first, `outcome` says how it has ended, and `rebalance` works across services.
//!
//! A *slot* is one wanted place: a number of a replicated service, or a node of a global one. A
//! slot holds one task after another, because a restart or an update makes a new task beside the
//! old one.

mod canary;
pub(crate) mod changes;
pub(crate) mod cron;
mod failed_job;
mod fallback;
mod orphans;
pub(crate) mod outcome;
mod reaper;
pub(crate) mod rebalance;
mod restart;
mod skipped_nodes;
pub(crate) mod sleep;
mod slots;
pub(crate) mod start_order;
pub(crate) mod trial;
mod update;
pub(crate) mod version_notes;

use alloc::{collections::BTreeSet, vec::Vec};
use core::time::Duration;

use swarm_model::{
    id::{NodeId, Random, ServiceId, TaskId},
    labels::node_wait,
    store::{Draft, Store},
    time::Timestamp,
    types::{Service, ServiceMode, TaskState, UpdateStatus},
};

use crate::{dispatch::HeartbeatTimes, scheduler::Placements};
use barrier::Barrier;
pub(crate) use barrier::programmed::{Programmed, Wait};
pub use canary::{TrialClock, TrialVerdict};
use dirty_slots::SlotSubset;
pub(crate) use dirty_slots::SlotTracker;
use fallback::Template;
pub use rebalance::REBALANCE_AFTER;
use slots::{SlotKey, Slots};
pub(crate) use update::is_updating;

/// A service is large if its slots fill this many transactions.
const LARGE_SERVICE: usize = 4;

/// One decision about a service's tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    /// Make a task.
    Create(NewTask),
    /// Take a task out of traffic, then stop it for good.
    Stop { task: TaskId, desired: TaskState },
    /// Let a prepared replacement start.
    Release { task: TaskId },
    /// Note in the task's status that its node no longer fits it.
    Enforce { task: TaskId },
    /// See [`swarm_model::types::Task::excused`].
    Excuse { task: TaskId },
    /// Record the progress of the update.
    Status(UpdateStatus),
    /// Return to the previous specification, because of this task.
    RollBack {
        message: alloc::string::String,
        failed: TaskId,
    },
}

/// A task to be made.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NewTask {
    slot: SlotKey,
    template: Template,
    /// Whether the task is only prepared, and starts when it is released.
    waits: bool,
    /// See [`swarm_model::types::Task::start_after`].
    start_after: Timestamp,
    /// See [`swarm_model::types::Task::early_ends`].
    early_ends: u32,
}

impl NewTask {
    /// A task that starts as soon as it has a node.
    fn at_once(slot: SlotKey) -> Self {
        Self {
            slot,
            template: Template::Current,
            waits: false,
            start_after: Timestamp::default(),
            early_ends: 0,
        }
    }
}

/// The decisions about one service.
#[derive(Debug, Default)]
struct Plan {
    actions: Vec<Action>,
    /// When to reconcile the service again even if nothing happens.
    wake: Option<Timestamp>,
    /// Slots that get a new task.
    created: BTreeSet<SlotKey>,
    /// Those of them whose new task has an earlier specification.
    outdated: BTreeSet<SlotKey>,
    /// Tasks that are to stop.
    stopping: BTreeSet<TaskId>,
    /// Tasks that run on a node that they must leave until their turn comes or their replacement
    /// runs.
    staying: BTreeSet<TaskId>,
}

impl Plan {
    fn create(&mut self, task: NewTask) {
        self.created.insert(task.slot.clone());
        if task.template != Template::Current {
            self.outdated.insert(task.slot.clone());
        }
        self.actions.push(Action::Create(task));
    }

    fn stop(&mut self, task: &TaskId, desired: TaskState) {
        if self.stopping.insert(task.clone()) {
            self.actions.push(Action::Stop {
                task: task.clone(),
                desired,
            });
        }
    }

    /// Whether an update begins, ends or fails.
    fn changes_service(&self) -> bool {
        self.actions
            .iter()
            .any(|action| matches!(action, Action::Status(_) | Action::RollBack { .. }))
    }

    fn wake_at(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }
}

/// The inputs of a pass besides the service's tasks.
#[derive(Clone, Copy)]
struct Context<'c> {
    draft: &'c Draft<'c>,
    service: &'c Service,
    placements: &'c Placements,
    constraints: &'c [swarm_model::constraint::Constraint],
    /// How long tasks wait for their node, see [`node_wait`].
    wait: Option<Duration>,
    now: Timestamp,
}

impl Context<'_> {
    fn node(&self, id: &NodeId) -> Option<&swarm_model::types::Node> {
        self.draft.node(id)
    }

    fn fits(&self, node: &swarm_model::types::Node) -> bool {
        let mut constraints = self.constraints.iter();
        constraints.all(|constraint| constraint.matches(node))
    }
}

/// How long the service's tasks stay on a node that is down. A job serves no traffic, and running it
/// again may do harm, so it gets the time that a node has in Docker.
pub(crate) fn wait_for_node(store: &Store, service: &Service) -> Option<Duration> {
    let label = node_wait::wait(&service.spec.annotations.labels).unwrap_or_default();
    label.or_else(|| {
        service
            .spec
            .mode
            .is_job()
            .then(|| HeartbeatTimes::of(store).grace)
    })
}

/// What is left to wait for after a pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reconciled {
    /// When to reconcile the service again even if nothing happens.
    pub(crate) wake: Option<Timestamp>,
    /// The nodes that have yet to take tasks out of traffic.
    pub(crate) waits: Vec<Wait>,
}

/// Decides about one service and carries the decisions out on the draft.
pub(crate) fn reconcile_service(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    tracker: &mut Option<SlotTracker>,
    programmed: &Programmed,
    placements: &Placements,
    rng: &mut dyn Random,
) -> Reconciled {
    let mut barrier = Barrier::new(programmed);
    let has_trial = draft
        .service(id)
        .is_some_and(|service| service.trial.is_some());
    if start_order::advance(draft, id, &mut barrier) || has_trial {
        *tracker = None;
    }
    let canaries = canary::drive(draft, id, placements, rng);
    let service = draft.service(id).map(start_order::in_force);
    let Some(service) = service.map(alloc::borrow::Cow::into_owned) else {
        apply::remove_tasks_of_missing_service(draft, id, &mut barrier);
        let wake = orphans::mark_orphaned(draft, id, None);
        reaper::reap(draft, id, None, None);
        return barrier.settled(wake);
    };
    let (mut plan, part) = decide(draft, &service, placements, tracker);
    if let Some((task, desired)) = service.withdrawn_task() {
        plan.stop(task, desired);
    }
    for task in &canaries {
        plan.stop(task, TaskState::Shutdown);
    }
    let (wake, part) = (plan.wake, part.as_ref());
    apply::undrain(draft, &service, part, &plan);
    if !plan.created.is_empty() {
        // Otherwise a service whose restarts fill every transaction would never lose its history.
        reaper::reap(draft, id, Some(&service), part);
    }
    apply::apply_plan(draft, &service, plan, &mut barrier, rng);
    let wake = wake
        .into_iter()
        .chain(orphans::mark_orphaned(draft, id, part))
        .chain(start_order::deadline(&service).filter(|at| *at > draft.now()));
    reaper::reap(draft, id, Some(&service), part);
    skipped_nodes::record(draft, &service);
    failed_job::record(draft, id);
    barrier.settled(wake.min())
}

/// The plan, and the part of the service that it is about, unless it is about all.
fn decide(
    draft: &Draft<'_>,
    service: &Service,
    placements: &Placements,
    tracker: &mut Option<SlotTracker>,
) -> (Plan, Option<SlotSubset>) {
    if service.is_asleep() {
        let mut plan = Plan::default();
        for task in draft.tasks_of_service(&service.id) {
            if task.is_wanted() {
                plan.stop(&task.id, TaskState::Shutdown);
            }
        }
        *tracker = None;
        return (plan, None);
    }
    let constraints = &service.spec.task.placement.constraints;
    let constraints = swarm_model::constraint::Constraint::parse_all(constraints);
    let context = Context {
        draft,
        service,
        placements,
        constraints: &constraints,
        wait: wait_for_node(draft.base(), service),
        now: draft.now(),
    };
    if let Some(tracker) = tracker {
        let part = tracker.part(service);
        let slots = Slots::of(dirty_slots::tasks(draft, &service.id, Some(&part)), service);
        if let Some(plan) = decide_subset(context, &slots, &part, tracker.stable()) {
            tracker.learn(context, &slots, &plan);
            return (plan, Some(part));
        }
    }
    let slots = Slots::of(dirty_slots::tasks(draft, &service.id, None), service);
    let plan = decide_all(context, &slots);
    // Most slots of a small service that grows are dirty anyway, so its next pass covers all.
    let is_large = slots.by_key.len() / LARGE_SERVICE >= draft.capacity().objects;
    let is_worth_it = !service.spec.mode.is_job()
        && (plan.created.is_empty() || is_large)
        && !plan.changes_service();
    *tracker = is_worth_it.then(|| SlotTracker::new(draft, service));
    if let Some(tracker) = tracker {
        tracker.learn(context, &slots, &plan);
    }
    (plan, None)
}

/// `None` if the decision depends on the other slots.
fn decide_subset(
    context: Context<'_>,
    slots: &Slots<'_>,
    part: &SlotSubset,
    stable: &BTreeSet<SlotKey>,
) -> Option<Plan> {
    let mut plan = Plan::default();
    if let ServiceMode::Replicated { replicas } = context.service.spec.mode {
        let filled = slots
            .by_key
            .values()
            .filter(|slot| restart::is_filled(slot))
            .count();
        if usize::try_from(replicas).ok()? < filled + stable.len() {
            return None;
        }
        mode::replicated::decide(context, slots, stable, replicas, &mut plan);
    } else {
        mode::global::decide(context, slots, Some(part), &mut plan);
    }
    (!plan.changes_service()).then_some(plan)
}

fn decide_all(context: Context<'_>, slots: &Slots<'_>) -> Plan {
    let mut plan = Plan::default();
    match &context.service.cron {
        Some(status) if cron::clear_the_way(context, status, &mut plan) => {}
        None if mode::job::end_earlier_runs(context, &mut plan) => {}
        Some(_) | None => return plan,
    }
    match context.service.spec.mode {
        ServiceMode::Replicated { replicas } => {
            mode::replicated::decide(context, slots, &BTreeSet::new(), replicas, &mut plan);
        }
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => mode::job::decide(context, slots, max_concurrent, total_completions, &mut plan),
        ServiceMode::Global | ServiceMode::GlobalJob => {
            mode::global::decide(context, slots, None, &mut plan);
        }
    }
    plan
}

mod apply;
mod backoff;
mod barrier;
mod constraint_enforcer;
mod dirty_slots;
mod handover;
mod mode;
mod node_drain;
#[cfg(test)]
mod tests;
mod unschedulable;
