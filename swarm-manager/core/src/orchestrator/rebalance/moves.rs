//! The phases of a move.
//!
//! ```text
//!   Starting ── the new task has run for a while ──► Stopping ── the old task has ended ──► over
//!      │                                                │
//!      └── it fails, or loses its node ──► Undoing ◄────┘ (while the old task is only draining)
//! ```
//!
//! Only in Stopping does the new task belong to its slot. The slot then has two running tasks, and
//! the older one is stopped through the barrier, as after a drain.

use alloc::{format, string::String};
use core::time::Duration;

use swarm_model::{
    constraint::Constraint,
    id::{Random, ServiceId, TaskId},
    labels::rebalance::is_auto,
    store::Draft,
    types::{
        Availability, Controller, Decision, FailedMoves, Node, NodeState, Service, Task, TaskMove,
        TaskMovePhase, TaskState,
    },
};

use super::{
    choice::{Move, is_unhealthy},
    edit,
};
use crate::{
    orchestrator::{apply::make_replacement, restart::stop_timeout},
    volumes::hostname,
};

/// How long the new task may wait for its addresses and for room on its node.
const PLACE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long it may take to run, besides the start period of its health check.
const START_TIMEOUT: Duration = Duration::from_mins(10);
/// The longest part of an update's monitor period for which it is watched. All other moves wait.
const MAX_MONITOR: Duration = Duration::from_mins(1);
/// A request ends after this many failed moves in a row.
const MAX_ATTEMPTS: u32 = 3;

/// The new task, the phase, and whether that task has a node and has run. Each timeout begins when
/// one of them changes.
pub(super) type Stage = (TaskId, TaskMovePhase, bool, bool);

/// What becomes of a move.
enum Next {
    /// Nothing, until something changes or this time has passed.
    Wait(Option<Duration>),
    StopOld,
    /// The old task has ended.
    Finish,
    /// The old task cannot stay, so the new one gets the slot, even if it does not run yet.
    HandOver,
    Cancel(&'static str),
    /// What the new task did.
    Fail(&'static str),
    /// The new task has been told to stop.
    Forget,
}

/// Makes the new task. The scheduler checks its node once more.
pub(super) fn begin(draft: &mut Draft<'_>, chosen: Move, rng: &mut dyn Random) {
    let Some(service) = draft.service(&chosen.service) else {
        return;
    };
    let task = make_replacement(draft, service, chosen.slot, &chosen.to, rng);
    let moving = TaskMove {
        slot: chosen.slot,
        old: chosen.task,
        from: chosen.from,
        new: task.id.clone(),
        to: chosen.to,
        phase: TaskMovePhase::Starting,
    };
    let text = format!("moving {}", route(draft, &moving));
    let decision = Decision::done(Controller::Rebalance, "move", text).about(&task.id);
    draft.put_task(task);
    edit(draft, &chosen.service, |state| state.moving = Some(moving));
    draft.decide(&chosen.service, decision);
}

fn route(draft: &Draft<'_>, moving: &TaskMove) -> String {
    let (from, to) = (hostname(draft, &moving.from), hostname(draft, &moving.to));
    format!("replica {} from {from} to {to}", moving.slot)
}

/// Takes the service's move one step further. `lasted` says for how long it has been in a stage.
/// Returns when to call again.
pub(super) fn advance(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    lasted: impl FnOnce(Stage) -> Duration,
) -> Option<Duration> {
    let service = draft.service(id)?;
    let moving = service.task_move()?.clone();
    let reached = |state| (draft.task(&moving.new)).is_some_and(|new| new.status.state >= state);
    let (is_placed, has_run) = (reached(TaskState::Assigned), reached(TaskState::Running));
    let elapsed = lasted((moving.new.clone(), moving.phase, is_placed, has_run));
    let done = |action, text: String| Decision::done(Controller::Rebalance, action, text);
    let (next, route) = (
        next(draft, service, &moving, elapsed),
        route(draft, &moving),
    );
    let (phase, decision) = match next {
        Next::Wait(rest) => return rest,
        Next::StopOld => (Some(TaskMovePhase::Stopping), None),
        Next::Forget => (None, None),
        Next::Finish => {
            edit(draft, id, |state| state.failed = None);
            (None, Some(done("moved", format!("moved {route}"))))
        }
        Next::HandOver => {
            let text =
                format!("moved {route} early: the old task has ended or must leave its node");
            (None, Some(done("moved", text)))
        }
        Next::Cancel(why) => {
            let text = format!("cancelled the move of {route}: {why}");
            (Some(TaskMovePhase::Undoing), Some(done("cancel", text)))
        }
        Next::Fail(what) => {
            let consequence = note_failure(draft, id, &moving)?;
            let text = format!("could not move {route}: the new task {what}; {consequence}");
            let decision = Decision::failed(Controller::Rebalance, "fail", text);
            (Some(TaskMovePhase::Undoing), Some(decision))
        }
    };
    let decision = decision.map(|decision| decision.about(&moving.new));
    let moving = phase.map(|phase| TaskMove { phase, ..moving });
    edit(draft, id, |state| state.moving = moving);
    if let Some(decision) = decision {
        draft.decide(id, decision);
    }
    None
}

/// Counts a failure, and says what follows from it.
fn note_failure(draft: &mut Draft<'_>, id: &ServiceId, moving: &TaskMove) -> Option<&'static str> {
    let service = draft.service(id)?;
    let earlier = service.rebalance.as_ref()?.failed.as_ref();
    let earlier = earlier.filter(|it| it.spec_version == service.spec_version);
    let failed = FailedMoves {
        count: earlier.map_or(0, |it| it.count).saturating_add(1),
        at: draft.now(),
        node: moving.to.clone(),
        task: moving.new.clone(),
        spec_version: service.spec_version,
    };
    let (count, goes_on) = (failed.count, is_auto(&service.spec.annotations.labels));
    edit(draft, id, |state| {
        state.failed = Some(failed);
        state.requested_at = state.requested_at.filter(|_| count < MAX_ATTEMPTS);
    });
    Some(if goes_on || count < MAX_ATTEMPTS {
        "another attempt follows after a pause"
    } else {
        "the request ends, because several moves have failed"
    })
}

fn next(draft: &Draft<'_>, service: &Service, moving: &TaskMove, elapsed: Duration) -> Next {
    let new = draft.task(&moving.new).filter(|task| task.is_wanted());
    let old = (draft.task(&moving.old)).filter(|task| !task.status.state.is_terminal());
    if moving.phase == TaskMovePhase::Undoing {
        return new.map_or(Next::Forget, |_| Next::Wait(None));
    }
    let (source, target) = (draft.node(&moving.from), draft.node(&moving.to));
    let is_stopping = moving.phase == TaskMovePhase::Stopping;
    let is_old_wanted = old.is_some_and(Task::is_wanted);
    if is_stopping && !is_old_wanted {
        let is_up = source.is_some_and(|node| node.status.state != NodeState::Down);
        let running = old.filter(|_| is_up);
        let limit = running.map_or_default(|task| stop_timeout(service, task));
        return after(limit, elapsed, Next::Finish);
    }
    let Some(new) = new else {
        return Next::Cancel("the new task was stopped");
    };
    let may_old_stay = is_old_wanted && source.is_some_and(|it| keeps_tasks(service, it));
    // A task that has no room on its node yet could go nowhere else.
    if !may_old_stay && new.status.state < TaskState::Assigned {
        return Next::Cancel("the old task has ended or must leave its node");
    }
    if !may_old_stay && !new.status.state.is_terminal() {
        return Next::HandOver;
    }
    if !is_stopping && new.spec_version != service.spec_version {
        return Next::Cancel("the service was changed");
    }
    let is_open =
        |it: &&Node| keeps_tasks(service, it) && it.spec.availability == Availability::Active;
    let Some(target) = target.filter(is_open) else {
        return Next::Cancel("that node no longer takes the service's tasks");
    };
    if new.status.state == TaskState::Rejected {
        Next::Fail("was rejected")
    } else if new.status.state.is_terminal() {
        Next::Fail("has ended")
    } else if is_unhealthy(new) {
        Next::Fail("is unhealthy")
    } else if is_stopping {
        Next::Wait(None)
    } else {
        trial(service, new, target, elapsed)
    }
}

/// The timeouts of a new task that has not failed.
fn trial(service: &Service, new: &Task, target: &Node, elapsed: Duration) -> Next {
    if new.status.state < TaskState::Assigned {
        after(
            PLACE_TIMEOUT,
            elapsed,
            Next::Fail("found no room or no address"),
        )
    } else if new.status.state < TaskState::Running {
        let check = new.spec.container.healthcheck.as_ref();
        let limit =
            START_TIMEOUT.saturating_add(check.map_or(Duration::ZERO, |it| it.start_period));
        after(limit, elapsed, Next::Fail("did not start in time"))
    } else if target.status.state == NodeState::Ready {
        let monitor = service.spec.update.clone().unwrap_or_default().monitor;
        after(monitor.min(MAX_MONITOR), elapsed, Next::StopOld)
    } else {
        // The node reconnects or is found down, and either changes the store.
        Next::Wait(None)
    }
}

fn after(limit: Duration, elapsed: Duration, then: Next) -> Next {
    if elapsed < limit {
        Next::Wait(Some(limit.saturating_sub(elapsed)))
    } else {
        then
    }
}

/// Whether the orchestrators leave the service's tasks on the node.
fn keeps_tasks(service: &Service, node: &Node) -> bool {
    let constraints = Constraint::parse_all(&service.serving_spec().task.placement.constraints);
    node.status.state != NodeState::Down
        && node.spec.availability != Availability::Drain
        && !node.is_shutting_down()
        && constraints.iter().all(|wanted| wanted.matches(node))
}
