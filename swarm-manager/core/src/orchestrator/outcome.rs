//! How far the last release of a service has come. It is read from the service and its tasks, so a
//! history costs the leader no write.

use core::time::Duration;

use swarm_model::{
    rollout::is_task_dirty,
    store::{Draft, Store},
    time::Timestamp,
    types::{
        Controller, FailureAction, Outcome, ReleaseOutcome, Service, Started, Task, TaskState,
        TrialState, UpdateState,
    },
};

use super::{
    backoff,
    cron::{Progress, progress},
    restart,
};

/// The outcome of the service's last release.
pub(crate) fn of_service(store: &Store, service: &Service, now: Timestamp) -> ReleaseOutcome {
    if let Some(outcome) = service.release_outcome {
        return outcome;
    }
    if service.start_hold.is_some() {
        return of_held(service);
    }
    if service.cron.is_some() {
        return ReleaseOutcome::Completed;
    }
    if service.spec.mode.is_job() {
        return match progress(&Draft::new(store, now), service) {
            Progress::Succeeded => ReleaseOutcome::Completed,
            Progress::Failed(_) => ReleaseOutcome::Failed,
            Progress::Active | Progress::Unplaced(_) => ReleaseOutcome::Starting,
        };
    }

    let config = service.spec.update.clone().unwrap_or_default();
    match service.update_status.as_ref().map(|status| status.state) {
        Some(UpdateState::Updating | UpdateState::RollbackStarted) => {
            of_rollout(store, service, now)
        }
        Some(UpdateState::Paused | UpdateState::RollbackPaused) => ReleaseOutcome::Paused,
        // With this action an update completes whatever becomes of its tasks.
        Some(UpdateState::Completed) if config.failure_action == FailureAction::Continue => {
            of_tasks(store, service, now)
        }
        Some(UpdateState::Completed | UpdateState::RollbackCompleted) => ReleaseOutcome::Completed,
        None => of_tasks(store, service, now),
    }
}

/// A rollout that only waits for its last old tasks to stop has completed. Its client returns then.
fn of_rollout(store: &Store, service: &Service, now: Timestamp) -> ReleaseOutcome {
    let monitor = service.spec.update.clone().unwrap_or_default().monitor;
    let tasks = store.tasks_of_service(&service.id);
    let mut serving = tasks
        .filter(|task| task.is_wanted() && !task.draining)
        .peekable();
    let is_done = |task: &Task| {
        has_outlasted(task, monitor, now) && !is_task_dirty(service, task, store.node(&task.node))
    };
    if serving.peek().is_some() && serving.all(is_done) {
        ReleaseOutcome::Completed
    } else {
        ReleaseOutcome::Updating
    }
}

/// Whether a task has been running for the monitored time.
fn has_outlasted(task: &Task, monitor: Duration, now: Timestamp) -> bool {
    let is_over = |started: Started| now.end_of_pause(started.seen, monitor).is_none();
    task.status.state == TaskState::Running && task.started.is_some_and(is_over)
}

fn of_held(service: &Service) -> ReleaseOutcome {
    let wait = service.latest_decision(Controller::Start);
    match service.open_trial().map(|trial| trial.state) {
        Some(TrialState::Starting | TrialState::Running) => ReleaseOutcome::Trial,
        Some(TrialState::Failed) => ReleaseOutcome::Paused,
        _ if wait.is_some_and(|wait| wait.outcome == Outcome::Failed) => ReleaseOutcome::Paused,
        Some(_) | None => ReleaseOutcome::Updating,
    }
}

/// The outcome without the verdict of an update, as after a creation.
fn of_tasks(store: &Store, service: &Service, now: Timestamp) -> ReleaseOutcome {
    if service.is_asleep() || service.spec.mode.concurrent_tasks() == Some(0) {
        return ReleaseOutcome::Completed;
    }
    let monitor = service.spec.update.clone().unwrap_or_default().monitor;
    let has_worked = |task: &Task| {
        has_outlasted(task, monitor, now)
            || task.status.state == TaskState::Complete
            || backoff::ran_for(task).is_some_and(|ran| ran > monitor)
    };

    let mut is_proven = false;
    let mut has_failed = false;
    let mut has_tasks = false;
    for task in store.tasks_of_service(&service.id) {
        has_tasks = true;
        if !is_task_dirty(service, task, store.node(&task.node)) {
            is_proven |= has_worked(task);
            has_failed |= restart::ended_by_itself(task);
        } else if task.is_wanted() && service.update_status.is_none() {
            // The leader has yet to begin the update.
            return ReleaseOutcome::Updating;
        }
    }

    // A global service may fit no node.
    let needs_none = !has_tasks && now.since(service.meta.updated_at) >= monitor;
    if is_proven || needs_none {
        ReleaseOutcome::Completed
    } else if has_failed {
        ReleaseOutcome::Failed
    } else {
        ReleaseOutcome::Starting
    }
}
