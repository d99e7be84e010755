//! Canaries: an update with [`swarm_model::labels::update::CANARY`] first starts a few new tasks beside
//! the old ones.
//!
//! ```text
//!   Waiting ─► Starting ◄─► Running ─► Promoted ─► Over: the canaries take their slots
//!                 └────────────┴─► Failed, or a rollback ─► Over: they stop
//! ```
//!
//! A trial is the second phase of the start order's hold, so the other controllers go on with the old
//! specification. They do not see a canary, which is why no old task stops for one. Requests change
//! only the trial's state ([`super::trial`]). The leader does the rest here, and `clock` promotes by time.

mod clock;
#[cfg(test)]
mod tests;

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use swarm_model::{
    constraint::Constraint,
    id::{Random, ServiceId, TaskId},
    store::Draft,
    types::{Controller, Decision, FailureAction, Task, TaskState, Trial, TrialState},
};

use super::{
    Context, apply, restart,
    trial::{enter, wanted_canaries},
    update, wait_for_node,
};
use crate::scheduler::Placements;
pub use clock::{TrialClock, TrialVerdict};

/// The next step of a trial.
#[derive(Debug, Default)]
struct Step {
    stopped: Vec<TaskId>,
    /// The slots that get a canary.
    started: Vec<u64>,
    /// The canaries that become their slots' tasks.
    adopted: Vec<TaskId>,
    turn: Option<Turn>,
}

/// A change of the trial itself.
#[derive(Debug)]
enum Turn {
    Enter(TrialState),
    /// This canary has failed, and the trial is to stay failed.
    Pause(TaskId, String),
    RollBack(TaskId, String),
    /// No canary is left.
    Forget,
}

/// Moves a service's trial on, and returns the canaries that are to stop.
pub(super) fn drive(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    placements: &Placements,
    rng: &mut dyn Random,
) -> Vec<TaskId> {
    let service = draft.service(id).filter(|service| service.trial.is_some());
    let Some((trial, mut service)) = service.and_then(|found| Some((found.trial?, found.clone())))
    else {
        return Vec::new();
    };
    let constraints = Constraint::parse_all(&service.spec.task.placement.constraints);
    let context = Context {
        draft,
        service: &service,
        placements,
        constraints: &constraints,
        wait: wait_for_node(draft.base(), &service),
        now: draft.now(),
    };
    let step = decide(context, trial);

    for slot in step.started {
        if !draft.is_full() {
            draft.put_task(apply::make_canary(draft, &service, slot, rng));
        }
    }
    for task in &step.adopted {
        if draft.may_touch(task) {
            draft.edit_task(task, |task| task.is_canary = false);
        }
    }

    let now = draft.now();
    match step.turn {
        Some(Turn::Enter(state)) => enter(&mut service, state, now),
        Some(Turn::Pause(task, cause)) => {
            enter(&mut service, TrialState::Failed, now);
            let decision = Decision::failed(Controller::Canary, "fail", cause);
            service.decide(now, decision.about(&task));
        }
        Some(Turn::RollBack(task, cause)) => {
            apply::roll_back(draft, id, cause, &task);
            return step.stopped;
        }
        Some(Turn::Forget) => service.trial = None,
        None => return step.stopped,
    }
    draft.put_service(service);
    step.stopped
}

fn ids<'t>(tasks: impl IntoIterator<Item = &'t Task>) -> Vec<TaskId> {
    tasks.into_iter().map(|task| task.id.clone()).collect()
}

fn decide(context: Context<'_>, trial: Trial) -> Step {
    let tasks = context.draft.tasks_of_service(&context.service.id);
    let mut all = Vec::from_iter(tasks.filter(|task| task.is_canary && task.is_wanted()));
    all.sort_by_key(|task| (task.meta.age(), task.slot));
    let (current, stale): (Vec<&Task>, Vec<&Task>) =
        all.iter().partition(|task| is_current(context, task));

    match trial.state {
        TrialState::Starting | TrialState::Running => {
            match current.iter().find_map(|task| failure(context, task)) {
                Some(turn) => Step {
                    stopped: ids(all),
                    turn: Some(turn),
                    ..Step::default()
                },
                None => keep_up(context, trial, &current, &stale),
            }
        }
        TrialState::Over if context.service.start_hold.is_none() && !all.is_empty() => {
            let (adopted, ended): (Vec<&Task>, Vec<&Task>) =
                (current.iter()).partition(|task| !task.status.state.is_terminal());
            Step {
                stopped: ids(stale.into_iter().chain(ended)),
                adopted: ids(adopted),
                ..Step::default()
            }
        }
        TrialState::Over if all.is_empty() => Step {
            turn: Some(Turn::Forget),
            ..Step::default()
        },
        TrialState::Waiting | TrialState::Failed | TrialState::Over => Step {
            stopped: ids(all),
            ..Step::default()
        },
        TrialState::Promoted => Step::default(),
    }
}

/// Whether a canary is of the release that is tried, and its state says something about that.
fn is_current(context: Context<'_>, task: &Task) -> bool {
    !task.draining
        && !update::dirty(context, task)
        && !restart::has_lost_node(context, task)
        && (!task.status.state.is_terminal() || restart::ended_by_itself(task))
}

/// Replaces the canaries that are lost or outdated, and notes whether all run.
fn keep_up(context: Context<'_>, trial: Trial, current: &[&Task], stale: &[&Task]) -> Step {
    let count = wanted_canaries(context.service);
    let (kept, surplus) = current.split_at(current.len().min(count));

    // A canary that stops keeps its place until it gets no new connections.
    let missing = count.saturating_sub(current.len() + stale.len());
    let tasks = context.draft.tasks_of_service(&context.service.id);
    let own = tasks.filter(|task| task.is_wanted() && !task.is_canary && !task.draining);
    let mut free: BTreeSet<u64> = own.map(|task| task.slot).collect();
    free.retain(|slot| current.iter().all(|canary| canary.slot != *slot));

    let runs = |task: &&Task| task.status.state == TaskState::Running;
    let state = if kept.len() == count && kept.iter().all(runs) {
        TrialState::Running
    } else {
        TrialState::Starting
    };
    Step {
        stopped: ids(stale.iter().chain(surplus).copied()),
        started: free.into_iter().take(missing).collect(),
        adopted: Vec::new(),
        turn: (state != trial.state).then_some(Turn::Enter(state)),
    }
}

/// The consequence of a canary's state, if that is a failure.
fn failure(context: Context<'_>, task: &Task) -> Option<Turn> {
    let what = if task.status.state == TaskState::Complete {
        "exited".into()
    } else if task.status.state.is_terminal() {
        format!("failed{}", restart::how_failed(task))
    } else if task
        .status
        .container
        .as_ref()
        .is_some_and(|container| container.unhealthy)
    {
        "turned unhealthy".into()
    } else if refuses_connections(context.draft, task) {
        "refused connections".into()
    } else {
        return None;
    };
    let cause = format!("because the canary {} has {what}", task.id);

    let service = context.service;
    let action = service
        .spec
        .update
        .as_ref()
        .map(|config| config.failure_action);
    let may_return = |spec| context.draft.check_references(spec, &service.id).is_ok();
    let rolls_back = action == Some(FailureAction::Rollback)
        && !service.has_untried_change
        && service.rollback_spec().is_some_and(may_return);
    Some(if rolls_back {
        Turn::RollBack(task.id.clone(), format!("update rolled back {cause}"))
    } else {
        Turn::Pause(task.id.clone(), format!("update paused {cause}"))
    })
}

/// Whether a node has ejected the task for a reason of its own, and not for its node's silence.
fn refuses_connections(draft: &Draft<'_>, task: &Task) -> bool {
    let descriptions = draft.nodes().filter_map(|node| node.description.as_ref());
    let mut ejections = descriptions.flat_map(|description| &description.ejections);
    task.status.state == TaskState::Running
        && ejections.any(|ejection| ejection.task == task.id && !ejection.is_silent)
}
