//! What happens when a task ends or loses its node: its slot gets a replacement if the restart
//! policy allows one.
//!
//! A task that ended by itself is replaced after a pause, see [`backoff`]. Its replacement is
//! created at once with the desired state Ready, so that its node pulls the image during the pause,
//! and is released when the pause is over and the old task has stopped. A replacement that ends
//! during its pause is itself replaced only when the pause is over; otherwise an image that does
//! not exist would make new tasks as fast as nodes can reject them.
//!
//! A task that lost its node (down, shutting down, drained, removed, constraints) did not fail: it
//! is always replaced, without a pause. On a node that still works it may stay for a while, see
//! [`super::node_drain`]. If the node was down and returns before the replacement runs, it keeps
//! the task.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    floor,
    id::NodeId,
    labels::{node_wait, traffic},
    limits::MAX_TASK_HISTORY,
    rollout::is_task_dirty,
    types::{
        Availability, ConditionKind, DEFAULT_STOP_GRACE_PERIOD, NodeState, RestartCondition,
        RestartPolicy, Service, ServiceMode, Task, TaskState,
    },
};

use super::{
    Action, Context, NewTask, Plan, Template, backoff, constraint_enforcer, fallback, handover,
    node_drain::may_run_beside,
    slots::{Slot, SlotKey},
    update::{is_paused, is_updating},
};
use crate::{
    scheduler::{fits_beside, is_stranded},
    volumes::{self, Hold},
};

/// How long a task may take to stop, beyond its grace period.
const OLD_TASK_TIMEOUT: Duration = Duration::from_mins(1);
/// How often a slot is tried again in one run of a cron job if the restart policy has no limit.
const DEFAULT_RETRIES: u64 = 3;

/// Whether a slot needs no new task: something in it is wanted, or its last task ended and is not
/// to be replaced.
pub(super) fn is_filled(slot: &Slot<'_>) -> bool {
    slot.live().next().is_some() || is_finished(slot)
}

/// Whether the last task ended by itself and the policy does not allow another one.
pub(super) fn is_finished(slot: &Slot<'_>) -> bool {
    let newest = slot
        .newest()
        .filter(|it| it.meta.updated_at >= slot.woken_at);
    newest.is_some_and(|task| ended_by_itself(task) && !should_restart(slot, task))
}

/// Whether the task's end counts for its restart policy: it was neither stopped nor taken off its
/// node.
pub(super) fn ended_by_itself(task: &Task) -> bool {
    match task.status.state {
        _ if task.excused => false,
        TaskState::Complete | TaskState::Failed => true,
        TaskState::Rejected => !task.status.has(ConditionKind::ConstraintsViolated),
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Accepted
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Starting
        | TaskState::Running
        | TaskState::Shutdown
        | TaskState::Remove
        | TaskState::Orphaned => false,
    }
}

/// The words that follow "has failed". Every role may read them, unlike the task's error.
pub(super) fn how_failed(task: &Task) -> String {
    match task.status.container.as_ref().map_or(0, |it| it.exit_code) {
        0 if task.status.state == TaskState::Rejected => " to start".into(),
        0 => String::new(),
        code => format!(" with exit code {code}"),
    }
}

/// Whether the policy allows a replacement of a task that ended.
fn should_restart(slot: &Slot<'_>, task: &Task) -> bool {
    let default = RestartPolicy::default();
    let policy = task.spec.restart.as_ref().unwrap_or(&default);
    match policy.condition {
        RestartCondition::None => return false,
        RestartCondition::OnFailure if task.status.state == TaskState::Complete => return false,
        RestartCondition::OnFailure | RestartCondition::Any => {}
    }
    if slot.is_of_cron_job {
        return may_retry_in_run(slot, policy);
    }
    policy.max_attempts == 0 || restarts(slot, task, policy) < policy.max_attempts
}

/// Whether a cron job's slot may have another task after a failure. Every run must end, so
/// neither the policy's window nor an update makes it forget a failure.
fn may_retry_in_run(slot: &Slot<'_>, policy: &RestartPolicy) -> bool {
    let retries = match policy.max_attempts {
        0 => DEFAULT_RETRIES,
        given => given.min(MAX_TASK_HISTORY),
    };
    let failures = slot.tasks.iter().filter(|it| ended_by_itself(it));
    u64::try_from(failures.count()).is_ok_and(|failures| failures <= retries)
}

/// Replacements made in the slot for this version of the specification, within the window if there
/// is one. All moments are on the managers' clocks; the task was last written when it ended.
fn restarts(slot: &Slot<'_>, task: &Task, policy: &RestartPolicy) -> u64 {
    let of_version = slot
        .tasks
        .iter()
        .filter(|other| other.spec_version == task.spec_version && !other.excused)
        .filter(|other| other.meta.created_at >= slot.woken_at);
    // The first task of a version is no restart, nor is one that rebalancing has made.
    let replacements = of_version.skip(1).filter(|other| !other.rebalanced);
    let recent = replacements.filter(|other| {
        policy.window.is_zero()
            || task.meta.updated_at.since(other.meta.created_at) <= policy.window
    });
    u64::try_from(recent.count()).unwrap_or(u64::MAX)
}

/// Why a task cannot stay on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// The node is removed, down, shutting down or drained, or the task's data leaves it.
    Node,
    /// The node no longer meets the constraints.
    Constraints,
    /// The node cannot start the task, and another one can.
    Sickness,
}

fn loss(context: Context<'_>, task: &Task) -> Option<Loss> {
    if task.node.is_empty() {
        return None;
    }
    let Some(node) = context.node(&task.node) else {
        return Some(Loss::Node);
    };
    let hold = volumes::hold(context.draft, task);
    if hold == Hold::Evicted {
        return Some(Loss::Node);
    }
    let is_waited_for = || {
        let wait = context.wait;
        wait.is_some_and(|wait| node_wait::is_home(node, wait, context.now))
    };
    let is_down = node.status.state == NodeState::Down && !is_waited_for();
    // A replacement that is bound to the node stays pending until the node is back.
    let is_ending = node.is_shutting_down() && task.status.state >= TaskState::Assigned;
    let is_free = hold == Hold::Free;
    if is_down || is_ending || (is_free && node.spec.availability == Availability::Drain) {
        return Some(Loss::Node);
    }
    if is_stranded(context.draft, context.placements, task) {
        return Some(Loss::Sickness);
    }
    (is_free && constraint_enforcer::violates(context, task, node)).then_some(Loss::Constraints)
}

/// Whether the task cannot stay on its node.
pub(super) fn has_lost_node(context: Context<'_>, task: &Task) -> bool {
    loss(context, task).is_some()
}

/// Reconciles one slot: replaces what ended or lost its node, and releases replacements whose delay
/// is over.
pub(super) fn reconcile_slot(
    context: Context<'_>,
    key: &SlotKey,
    slot: &Slot<'_>,
    may_create: bool,
    plan: &mut Plan,
) {
    stop_surplus(context, slot, plan);
    let staying = slot.live().find(|task| plan.staying.contains(&task.id));
    let is_viable = |task: &&Task| {
        let stays = staying.is_some_and(|staying| staying.id == task.id);
        !task.status.state.is_terminal() && (stays || loss(context, task).is_none())
    };
    let mut covered = slot.live().any(|task| is_viable(&task));
    // Two tasks of a job must not both go on, so its replacement counts as soon as it has a node.
    let is_job = context.service.spec.mode.is_job();
    let takes_over =
        |task: &Task| runs(task) || (is_job && task.status.state >= TaskState::Assigned);
    let replaced = slot.live().any(|task| is_viable(&task) && takes_over(task));
    for task in slot.live().filter(|task| !is_viable(task)) {
        let ended = task.status.state.is_terminal();
        if !covered && (!ended_by_itself(task) || should_restart(slot, task)) {
            // Until it may be replaced, a task that ended stays the one that fills the slot.
            if ended && !(may_create && may_replace(context, task, plan)) {
                continue;
            }
            if may_create {
                plan.create(replacement(context, key, task));
                covered = true;
            }
        }
        if !ended
            && loss(context, task) == Some(Loss::Constraints)
            && !task.status.has(ConditionKind::ConstraintsViolated)
        {
            plan.actions.push(Action::Enforce {
                task: task.id.clone(),
            });
        }
        if loss(context, task) == Some(Loss::Sickness) {
            let task = task.id.clone();
            plan.actions.push(Action::Excuse { task });
        }
        if ended || replaced || !may_return(context, task) {
            plan.stop(&task.id, TaskState::Shutdown);
        }
    }
    for task in slot.live().filter(is_viable) {
        if task.desired_state == TaskState::Ready && !plan.stopping.contains(&task.id) {
            release(context, slot, task, plan);
        }
    }
}

/// Stops all but one of a slot's tasks. There are several if the node was activated again or
/// returned before the old one was stopped, and if an update was replaced by another one or paused
/// while the slot had its turn. An update under way needs two: the old and the new one.
fn stop_surplus(context: Context<'_>, slot: &Slot<'_>, plan: &mut Plan) {
    let present = slot
        .live()
        .filter(|task| !task.status.state.is_terminal() && !has_lost_node(context, task));
    let is_old = |task: &&Task| !is_paused(context.service) && is_outdated(context, task);
    let (old, others): (Vec<&Task>, Vec<&Task>) = present.partition(is_old);
    for tasks in [old, others] {
        let kept = tasks
            .iter()
            .filter(|task| runs(task))
            .max_by_key(|task| volumes::is_at_home(context.draft, task))
            .or_else(|| tasks.first());
        for task in tasks.iter().filter(|task| Some(*task) != kept) {
            plan.stop(&task.id, TaskState::Shutdown);
        }
    }
}

fn runs(task: &Task) -> bool {
    task.status.state == TaskState::Running
}

/// Whether the task may still run on a node that is down. The node takes it back if it returns in
/// time.
fn may_return(context: Context<'_>, task: &Task) -> bool {
    let node = context.node(&task.node);
    let is_down = node.is_some_and(|node| {
        node.status.state == NodeState::Down && node.spec.availability != Availability::Drain
    });
    // A global job has no replacement, and its run would never end.
    let is_given_up = context.service.spec.mode == ServiceMode::GlobalJob;
    runs(task) && is_down && !is_given_up && !is_outdated(context, task)
}

/// Whether the replacement of a task that ended may be created now.
fn may_replace(context: Context<'_>, task: &Task, plan: &mut Plan) -> bool {
    if !ended_by_itself(task) {
        return true;
    }
    if is_outdated(context, task) {
        // The update may come to the slot meanwhile.
        return plan.has_passed(task.meta.updated_at, delay(task), context.now);
    }
    let created_at = task.meta.created_at;
    plan.has_passed(created_at, task.start_after.since(created_at), context.now)
}

fn replacement(context: Context<'_>, key: &SlotKey, task: &Task) -> NewTask {
    let template = fallback::for_replacement(context, task);
    let (pause, early_ends) = if !ended_by_itself(task) {
        (Duration::ZERO, backoff::earlier_ends(task))
    } else if template == Template::Current && is_first_attempt(context, task) {
        (Duration::ZERO, 0)
    } else {
        // A task that ended during its own pause is treated as if it had ended at its start.
        let ended_at = task.meta.updated_at.max(task.start_after);
        let rest = backoff::pause(task).saturating_sub(context.now.since(ended_at));
        (rest, backoff::early_ends(task))
    };

    NewTask {
        slot: key.clone(),
        template,
        waits: true,
        start_after: context.now + pause,
        early_ends,
    }
}

/// Whether a task's replacement is the first that an update tries in its slot. That includes an update
/// that was sent again before the task had run, or while it was in a crash loop.
fn is_first_attempt(context: Context<'_>, task: &Task) -> bool {
    let is_retry = is_updating(context.service)
        && (task.early_ends > 0 || task.started.is_none())
        && task.spec_version != context.service.spec_version;
    is_retry || is_outdated(context, task)
}

/// Whether the service's specification has changed since the task was made: how the task ended says
/// nothing about the new one.
fn is_outdated(context: Context<'_>, task: &Task) -> bool {
    is_task_dirty(context.service, task, context.node(&task.node))
}

fn delay(task: &Task) -> Duration {
    let policy = task.spec.restart.as_ref();
    policy.map_or_else(|| RestartPolicy::default().delay, |policy| policy.delay)
}

/// Releases a replacement after its pause, when the tasks before it have stopped or had their time.
fn release(context: Context<'_>, slot: &Slot<'_>, task: &Task, plan: &mut Plan) {
    let created_at = task.meta.created_at;
    let pause = task.start_after.since(created_at);
    if !plan.has_passed(created_at, pause, context.now) || handover::holds_back(context, slot, task)
    {
        return;
    }
    let mut others = slot.tasks.iter();
    if others.any(|other| volumes::may_still_write(context.draft, other, task)) {
        return;
    }
    let stopping = |other: &&Task| {
        other.id != task.id && !other.excused
            && !other.status.state.is_terminal()
            // A draining task is about to be stopped: its desired state is written once the nodes
            // have acknowledged.
            && (!other.is_wanted() || other.draining || plan.stopping.contains(&other.id))
            && reachable(context, &other.node)
    };
    let writing = slot.removed.iter().filter(|old| !may_run_beside(old));
    let earlier = slot.tasks.iter().chain(writing).copied();
    let stopping: Vec<&Task> = earlier.filter(stopping).collect();
    for old in stopping {
        // An update may stop the old task long after it has made the new one.
        let from = if old.spec_version < task.spec_version {
            created_at.max(old.meta.updated_at)
        } else {
            created_at
        };
        let is_about_to_stop = old.spec_version < task.spec_version && old.is_wanted();
        // A refused agent never learns that the task is to stop.
        let runs_on = context.node(&old.node).is_some_and(floor::is_refused);
        if is_about_to_stop
            || runs_on
            || !plan.has_passed(
                from,
                pause.saturating_add(stop_timeout(context.service, old)),
                context.now,
            )
            || (old.node == task.node && !fits_beside(context.draft, context.placements, task))
        {
            return;
        }
    }
    plan.actions.push(Action::Release {
        task: task.id.clone(),
    });
}

/// How long another task waits at most for one that is about to stop.
pub(super) fn stop_timeout(service: &Service, task: &Task) -> Duration {
    let grace = task.spec.container.stop_grace_period;
    let delay = traffic::stop_delay(&service.spec.annotations.labels);
    let own = grace
        .unwrap_or(DEFAULT_STOP_GRACE_PERIOD)
        .saturating_add(delay);
    OLD_TASK_TIMEOUT.saturating_add(own)
}

pub(super) fn reachable(context: Context<'_>, node: &NodeId) -> bool {
    let node = context.node(node);
    node.is_some_and(|node| node.status.state != NodeState::Down)
}
