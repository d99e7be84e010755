//! Rolling updates and rollbacks: slots whose tasks are of an older specification get new ones, so
//! many at a time, with a pause in between.
//!
//! Each new task is watched from the moment it runs. It has failed if it ends within the monitored
//! time, or without ever running; the failure action of the service says what follows. While a node
//! still pulls its image, the update waits, and the old task runs on (see [`handover`]).
//!
//! Progress is read from the stored tasks, so a new leader continues where the old one was. A slot
//! is *dirty* while it only has tasks of the old specification, *moving* from the creation of its
//! new task until that runs (start-first: until the old one has the desired state Shutdown), and
//! *done* after that.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    error::ControlError,
    rollout::is_task_dirty,
    time::Timestamp,
    types::{
        FailureAction, Service, ServiceSpec, Task, TaskState, UpdateConfig, UpdateOrder,
        UpdateState, UpdateStatus,
    },
};

use super::{
    Action, Context, NewTask, Plan, backoff, handover, restart,
    slots::{Slot, SlotKey},
    unschedulable,
};
use crate::{
    scheduler::is_fault_of_node,
    volumes::{self, Hold},
};

/// Where a slot stands in the update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Not touched by this update.
    Clean,
    /// Waits for its turn.
    Dirty,
    /// Its new task does not run yet.
    Moving,
    /// It got this release before a further request, and its task does not run. Like a moving slot,
    /// it keeps the update from the working ones.
    Retried,
    /// Its new task runs since this moment, or ended then without running.
    Done(Timestamp),
}

struct Progress<'p> {
    stages: Vec<(&'p SlotKey, &'p Slot<'p>, Stage)>,
    config: UpdateConfig,
    began: Timestamp,
    rollback: bool,
}

/// The phase of the update, from the service's update status.
struct Phase {
    /// Whether an update or rollback is under way.
    running: bool,
    rollback: bool,
    began: Timestamp,
}

/// Whether an update or rollback has stopped half-way. It continues only with a new update by the
/// user.
pub(super) fn is_paused(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.is_some_and(|status| {
        matches!(
            status.state,
            UpdateState::Paused | UpdateState::RollbackPaused
        )
    })
}

/// Whether an update or rollback is under way.
pub(crate) fn is_updating(service: &Service) -> bool {
    Phase::of(service, Timestamp::default()).is_some_and(|phase| phase.running)
}

impl Phase {
    fn config(&self, service: &Service) -> UpdateConfig {
        let config = if self.rollback {
            &service.spec.rollback
        } else {
            &service.spec.update
        };
        config.clone().unwrap_or_default()
    }

    fn of(service: &Service, now: Timestamp) -> Option<Self> {
        if is_paused(service) {
            return None;
        }
        let status = service.update_status.as_ref();
        let (running, rollback) = match status.map(|status| status.state) {
            Some(UpdateState::Updating) => (true, false),
            Some(UpdateState::RollbackStarted) => (true, true),
            Some(_) | None => (false, false),
        };
        let began = status.filter(|_status| running);
        Some(Self {
            running,
            rollback,
            began: began.map_or(now, |status| status.started_at),
        })
    }
}

pub(super) fn decide(context: Context<'_>, slots: &[(&SlotKey, &Slot<'_>)], plan: &mut Plan) {
    let Some(phase) = Phase::of(context.service, context.now) else {
        return;
    };
    let stages = slots
        .iter()
        .map(|(key, slot)| (*key, *slot, stage(context, key, slot, phase.running, plan)));
    let progress = Progress {
        stages: stages.collect(),
        config: phase.config(context.service),
        began: phase.began,
        rollback: phase.rollback,
    };
    let idle = |(_, _, stage): &(_, _, Stage)| !matches!(stage, Stage::Dirty | Stage::Moving);
    if !phase.running && progress.stages.iter().all(idle) {
        return;
    }
    if !phase.running {
        plan.actions.push(progress.beginning());
    } else if let Some(action) = progress.failure(context) {
        plan.actions.push(action);
        return;
    }
    progress.advance(context, plan);
    // The slots of a service that an update has woken get their first tasks only now.
    if context.service.sleep.is_none() || plan.created.is_empty() {
        progress.complete(context, plan);
    }
}

/// How many slots one pass may begin to update.
pub(super) fn max_batch(service: &Service) -> usize {
    match Phase::of(service, Timestamp::default()).map(|phase| phase.config(service).parallelism) {
        None => 0,
        Some(0) => MAX_BATCH,
        Some(limit) => usize::try_from(limit).map_or(MAX_BATCH, |limit| limit.min(MAX_BATCH)),
    }
}

/// Whether a slot with this running task matters to the update of others: one of its new tasks has
/// ended, or its pause is not over.
pub(super) fn watches(context: Context<'_>, slot: &Slot<'_>, task: &Task) -> bool {
    let Some(phase) = Phase::of(context.service, context.now).filter(|phase| phase.running) else {
        return false;
    };
    let delay = phase.config(context.service).delay;
    let pauses = |at| context.now.end_of_pause(at, delay).is_some();
    fresh(context, slot).any(|new| new.id != task.id || done_at(new).is_some_and(pauses))
}

pub(super) fn dirty(context: Context<'_>, task: &Task) -> bool {
    is_task_dirty(context.service, task, context.node(&task.node))
}

/// The slot's tasks of the specification that the update leads to.
fn fresh<'t>(context: Context<'_>, slot: &'t Slot<'_>) -> impl Iterator<Item = &'t Task> {
    let version = context.service.spec_version;
    let tasks = slot.tasks.iter().copied();
    tasks.filter(move |task| task.spec_version == version && !task.excused)
}

/// Where the slot stands. Unless an update is `running`, only a task of an older specification
/// makes it anything but clean.
fn stage(
    context: Context<'_>,
    key: &SlotKey,
    slot: &Slot<'_>,
    running: bool,
    plan: &Plan,
) -> Stage {
    if plan.outdated.contains(key) {
        return Stage::Dirty;
    }
    if plan.created.contains(key) {
        let replaces_old = slot.live().any(|task| dirty(context, task));
        return if running || replaces_old {
            Stage::Moving
        } else if slot.live().any(|task| is_retried(context, task)) {
            Stage::Retried
        } else {
            Stage::Clean
        };
    }
    let live = || slot.live().filter(|task| !plan.stopping.contains(&task.id));
    let has_old = live().any(|task| dirty(context, task));
    let has_new = live().any(|task| !dirty(context, task));
    let finished_old = live().next().is_none()
        && slot.newest().is_some_and(|task| dirty(context, task))
        && restart::is_finished(slot);
    match (has_old, has_new) {
        (true, true) => Stage::Moving,
        (true, false) => Stage::Dirty,
        (false, _) if finished_old => Stage::Dirty,
        (false, _) if live().any(|task| is_retried(context, task)) => Stage::Retried,
        (false, _) if !running || unschedulable::lacked_capacity_before(context, slot) => {
            Stage::Clean
        }
        (false, _) if live().any(is_further_attempt) => Stage::Moving,
        (false, _) => {
            let tried = || fresh(context, slot).filter(|task| !is_withdrawn(task));
            match (tried().filter_map(done_at).min(), tried().next()) {
                (Some(at), _) => Stage::Done(at),
                (None, Some(_)) => Stage::Moving,
                (None, None) => Stage::Clean,
            }
        }
    }
}

/// Whether a task that is up to date was made before the last request, and has yet to run.
fn is_retried(context: Context<'_>, task: &Task) -> bool {
    task.spec_version != context.service.spec_version
        && (task.early_ends > 0 || task.status.state < TaskState::Running)
        && task.status.state != TaskState::Running
        && !unschedulable::is_unschedulable(task)
}

/// Whether the task was taken off its node before it ran, which says nothing about the release.
fn is_withdrawn(task: &Task) -> bool {
    !task.is_wanted() && task.started.is_none() && !restart::ended_by_itself(task)
}

/// Whether the update has made the task after another one that failed, and it has yet to run. A
/// restart has a time for its start.
fn is_further_attempt(task: &Task) -> bool {
    task.early_ends > 0 && task.start_after.is_zero() && task.status.state < TaskState::Running
}

/// When the task ran, or ended without running; `None` until then.
fn done_at(task: &Task) -> Option<Timestamp> {
    if let Some(started) = task.started {
        return Some(started.seen);
    }
    if task.status.state >= TaskState::Running {
        return Some(task.meta.updated_at);
    }
    // The slot's first new task has ended, and this one replaces it: the update does not wait for
    // restarts.
    (task.early_ends > 0).then_some(task.meta.created_at)
}

/// Whether the service can return to its previous specification. That may have lost its port or a
/// network meanwhile; then the store would refuse the rollback each time, and with it everything
/// else in the leader's transaction.
fn may_return(context: Context<'_>, previous: &ServiceSpec) -> Result<(), ControlError> {
    let own = &context.service.id;
    Ok(context.draft.check_references(previous, own)?)
}

impl Progress<'_> {
    fn beginning(&self) -> Action {
        Action::Status(UpdateStatus {
            state: UpdateState::Updating,
            started_at: self.began,
            completed_at: None,
            message: String::from("update in progress"),
        })
    }

    /// How long a new task is watched after it began to run; always longer than the pause between
    /// slots.
    fn monitor(&self) -> Duration {
        let config = &self.config;
        if config.delay >= config.monitor {
            config.delay.saturating_add(Duration::from_secs(1))
        } else {
            config.monitor
        }
    }

    /// The consequence of failed new tasks, if more failed than the service tolerates.
    fn failure(&self, context: Context<'_>) -> Option<Action> {
        if self.config.failure_action == FailureAction::Continue {
            return None;
        }
        let failed = self.stages.iter().filter_map(|(_key, slot, _stage)| {
            let failed = fresh(context, slot).filter(|task| self.has_failed(task));
            failed.max_by_key(|task| task.status.timestamp)
        });
        let failed: Vec<&Task> = failed.collect();
        let touched = self.stages.iter().filter(|(_key, slot, stage)| {
            *stage == Stage::Dirty || fresh(context, slot).next().is_some()
        });
        let total = u128::try_from(touched.count().max(1)).unwrap_or(u128::MAX);
        let failures = u128::try_from(failed.len()).unwrap_or(u128::MAX);
        let limit = u128::from(self.config.max_failure_ratio_ppm);
        let last = failed.iter().max_by_key(|task| task.status.timestamp)?;
        (failures.saturating_mul(1_000_000) > limit.saturating_mul(total))
            .then(|| self.react(context, last))
    }

    /// Whether a task that the update made ended by itself before it ran, or within the monitored
    /// time after. Restarts of such tasks are the restart policy's and do not count.
    fn has_failed(&self, task: &Task) -> bool {
        // The update of a global service has skipped the node, and begins again after its recovery.
        let was_skipped = is_fault_of_node(task) && task.meta.updated_at < self.began;
        task.early_ends == 0
            && !was_skipped
            && restart::ended_by_itself(task)
            && backoff::ran_for(task).is_none_or(|ran| ran <= self.monitor())
    }

    fn react(&self, context: Context<'_>, task: &Task) -> Action {
        let cause = format!("due to failure or early termination of task {}", task.id);
        if self.rollback {
            return self.paused(
                UpdateState::RollbackPaused,
                format!("rollback paused {cause}"),
            );
        }
        let previous = context.service.previous_spec.as_ref();
        let previous =
            previous.filter(|_spec| self.config.failure_action == FailureAction::Rollback);
        let message = match previous.map(|spec| may_return(context, spec)) {
            Some(Ok(())) if context.service.has_untried_change => format!(
                "update paused {cause}; not rolled back, because an earlier change of another author may be the cause"
            ),
            Some(Ok(())) => {
                return Action::RollBack {
                    message: format!("update rolled back {cause}"),
                    failed: task.id.clone(),
                };
            }
            Some(Err(refusal)) => format!("update paused {cause}; cannot roll back: {refusal}"),
            None => format!("update paused {cause}"),
        };
        self.paused(UpdateState::Paused, message)
    }

    fn paused(&self, state: UpdateState, message: String) -> Action {
        Action::Status(UpdateStatus {
            state,
            started_at: self.began,
            completed_at: None,
            message,
        })
    }

    /// Moves slots on and begins as many new ones as the parallelism allows.
    fn advance(&self, context: Context<'_>, plan: &mut Plan) {
        let mut slots = self.stages.iter();
        let capacity_expected = slots.any(|(_key, slot, _stage)| {
            unschedulable::frees_capacity(context, slot) || handover::is_under_way(context, slot)
        });
        let mut busy = 0u64;
        for (_key, slot, stage) in &self.stages {
            match stage {
                Stage::Clean | Stage::Dirty => {}
                Stage::Retried => busy = busy.saturating_add(1),
                Stage::Moving => {
                    busy = busy.saturating_add(1);
                    self.stop_old(context, slot, capacity_expected, plan);
                }
                Stage::Done(at) => {
                    if !plan.has_passed(*at, self.config.delay, context.now) {
                        busy = busy.saturating_add(1);
                    }
                }
            }
        }
        if self.begin_waiting(context, plan) {
            return;
        }
        let limit = match self.config.parallelism {
            0 => u64::MAX,
            limit => limit,
        };
        let room = usize::try_from(limit.saturating_sub(busy)).unwrap_or(usize::MAX);
        let mut room = room.min(MAX_BATCH);
        let mut waiting = Vec::from_iter(self.stages.iter().filter(|slot| slot.2 == Stage::Dirty));
        // A release that fails costs nothing in a slot that does not serve.
        let is_running = |task: &Task| task.status.state == TaskState::Running;
        waiting.sort_by_key(|(_key, slot, _stage)| slot.live().any(is_running));
        for (key, slot, _stage) in waiting {
            if room > 0 && self.begin(context, key, slot, plan) {
                room -= 1;
            }
        }
    }

    /// Begins the slots that lack room, and returns whether there were any. Nothing runs in them,
    /// so the parallelism does not apply. They come first, or their old tasks would take the places
    /// that the update frees.
    fn begin_waiting(&self, context: Context<'_>, plan: &mut Plan) -> bool {
        let mut begun = 0;
        for (key, slot, stage) in &self.stages {
            if begun < MAX_BATCH && *stage == Stage::Dirty && unschedulable::lacks_capacity(slot) {
                begun += usize::from(self.begin(context, key, slot, plan));
            }
        }
        begun > 0
    }

    /// Stops the old tasks of a moving slot: when the new one is prepared, or with start-first when
    /// it runs or needs their place.
    fn stop_old(
        &self,
        context: Context<'_>,
        slot: &Slot<'_>,
        capacity_expected: bool,
        plan: &mut Plan,
    ) {
        let runs = |task: &Task| !dirty(context, task) && task.status.state == TaskState::Running;
        // The order may have been changed since the new task was made.
        let stops_first =
            self.stops_first(context, slot) || handover::held_task(context, slot).is_some();
        for old in slot.live().filter(|task| dirty(context, task)) {
            let is_due = (stops_first
                && handover::may_stop(context, slot, old, capacity_expected, plan))
                || slot.live().any(runs);
            if is_due || unschedulable::blocks_replacement(context, slot, old, capacity_expected) {
                plan.stop(&old.id, TaskState::Shutdown);
            }
        }
    }

    fn stops_first(&self, context: Context<'_>, slot: &Slot<'_>) -> bool {
        self.config.order == UpdateOrder::StopFirst
            || unschedulable::lacks_capacity(slot)
            || (slot.live()).any(|task| volumes::is_exclusive(context.draft, task))
    }

    /// Makes the slot's new task. Returns false if one failed beside the old task before
    /// and its pause is not over, and while the slot's data moves to a node that
    /// meets the new constraints.
    fn begin(&self, context: Context<'_>, key: &SlotKey, slot: &Slot<'_>, plan: &mut Plan) -> bool {
        let awaits_move = |task: &Task| {
            task.status.state == TaskState::Running
                && volumes::hold(context.draft, task) == Hold::Stays
                && !context.node(&task.node).is_some_and(|it| context.fits(it))
        };
        if plan.created.contains(key) || slot.live().any(awaits_move) {
            return false;
        }
        let failed = fresh(context, slot).filter(|task| restart::ended_by_itself(task));
        let failed = failed.last();
        if let Some(task) = failed
            && !plan.has_passed(task.meta.updated_at, backoff::pause(task), context.now)
        {
            return false;
        }
        let stop_first = self.stops_first(context, slot);
        let waits = stop_first && slot.live().any(|task| !task.status.state.is_terminal());
        plan.create(NewTask {
            waits,
            early_ends: failed.map_or(0, backoff::early_ends),
            ..NewTask::at_once(key.clone())
        });
        if stop_first {
            for task in slot
                .live()
                .filter(|it| !handover::is_worth_keeping(context, it))
            {
                plan.stop(&task.id, TaskState::Shutdown);
            }
        }
        true
    }

    /// Ends the update when every slot is done and the last new task has been watched long enough.
    fn complete(&self, context: Context<'_>, plan: &mut Plan) {
        let mut last = self.began;
        let mut watched = false;
        for (_key, _slot, stage) in &self.stages {
            match stage {
                Stage::Dirty | Stage::Moving | Stage::Retried => return,
                Stage::Clean => {}
                Stage::Done(at) => {
                    watched = true;
                    last = last.max(*at);
                }
            }
        }
        if watched && !plan.has_passed(last, self.monitor(), context.now) {
            return;
        }
        let (state, message) = if self.rollback {
            (UpdateState::RollbackCompleted, "rollback completed")
        } else {
            (UpdateState::Completed, "update completed")
        };
        plan.actions.push(Action::Status(UpdateStatus {
            state,
            started_at: self.began,
            completed_at: Some(context.now),
            message: String::from(message),
        }));
    }
}

/// Largest number of slots that one pass begins to update.
const MAX_BATCH: usize = 500;
