//! Recognizes jobs and services whose tasks have ended for good. Such a task stays wanted until it
//! is replaced, or until the managers decide that its restart policy allows no replacement.

use std::collections::BTreeMap;

use swarm_api::swarm::{service::Service, task::Task};
use swarm_model::types::Controller;

use super::{COMPLETE, FAILED, ProgressError, SHUTDOWN, TaskView, View};

/// Fails if each of the job's `total` places, slots or nodes, has succeeded or failed for good, and
/// at least one has failed. `tasks` are those of the current run.
pub(super) fn check<'a, K: Ord>(
    service: &Service,
    tasks: impl Iterator<Item = &'a TaskView>,
    place: impl Fn(&'a TaskView) -> K,
    total: u64,
) -> Result<(), ProgressError> {
    let mut complete = 0;
    let mut failures = Vec::new();
    for tasks in places(tasks, place) {
        if tasks.iter().any(|task| task.state == COMPLETE) {
            complete += 1;
        } else {
            failures.extend(last_of(&tasks).filter(|task| task.state >= FAILED));
        }
    }
    if complete + (failures.len() as u64) < total {
        return Ok(());
    }
    failure("job", service, &failures, total).map_or(Ok(()), Err)
}

/// The end of a service whose tasks will not all run; `None` while they may. A service whose tasks
/// have exited with the code 0 and are not restarted has done its work.
pub(super) fn end(view: &View<'_>) -> Option<Result<(), ProgressError>> {
    let service = view.service;
    let mut decisions = service.decisions.iter();
    let devices = decisions.rfind(|it| it.controller == Controller::Devices.name());
    if let Some(decision) = devices.filter(|it| it.outcome == "failed") {
        return Some(Err(ProgressError::Blocked {
            name: service.spec.name.clone(),
            reason: format!("it {}", decision.message),
        }));
    }
    let policy = service.spec.task_template.restart_policy.as_ref();
    let policy = policy.filter(|_| service.job_status.is_none())?;
    let is_limited = policy.condition == "none" || policy.max_attempts.is_some_and(|it| it > 0);
    let replicas = service.spec.mode.replicated.and_then(|it| it.replicas);
    let tasks = view.tasks.iter().filter(|task| task.is_ranked());
    let mut places = places(tasks, |it| {
        (it.slot, replicas.is_none().then_some(&it.node))
    });
    places.retain(|tasks| last_of(tasks).is_none_or(|task| task.state != SHUTDOWN));
    let total = replicas.unwrap_or(places.len() as u64);
    let ended = places.iter().filter_map(|tasks| last_of(tasks));
    let failures: Vec<_> = ended.clone().filter(|it| it.state >= FAILED).collect();
    if let Some(error) = failure("service", service, &failures, total).filter(|_| is_limited) {
        return Some(Err(error));
    }
    let complete = ended.filter(|task| task.state == COMPLETE).count();
    let runs = |tasks: &&Vec<&TaskView>| tasks.iter().any(|task| task.is_running());
    let is_over = (complete + places.iter().filter(runs).count()) as u64 >= total;
    (complete > 0 && is_over && (is_limited || policy.condition == "on-failure")).then_some(Ok(()))
}

/// The error of the task that `message` names, or else of the newest one that has an error.
pub(crate) fn last_error<'t>(tasks: &'t [Task], message: &str) -> Option<&'t str> {
    let failed = tasks.iter().filter(|task| !task.status.err.is_empty());
    let last = failed.max_by_key(|task| (message.contains(&task.id), TaskView::of(task).created));
    last.map(|task| task.status.err.as_str())
}

fn places<'a, K: Ord>(
    tasks: impl Iterator<Item = &'a TaskView>,
    place: impl Fn(&'a TaskView) -> K,
) -> Vec<Vec<&'a TaskView>> {
    let mut places: BTreeMap<K, Vec<&TaskView>> = BTreeMap::new();
    for task in tasks {
        places.entry(place(task)).or_default().push(task);
    }
    places.into_values().collect()
}

/// The newest task of a place where no task is wanted any more.
fn last_of<'a>(tasks: &[&'a TaskView]) -> Option<&'a TaskView> {
    let newest = tasks.iter().copied().max_by_key(|task| task.created);
    newest.filter(|_| tasks.iter().all(|task| task.desired > COMPLETE))
}

fn failure(
    kind: &'static str,
    service: &Service,
    failures: &[&TaskView],
    total: u64,
) -> Option<ProgressError> {
    let last = failures.iter().max_by_key(|task| task.created)?;
    Some(ProgressError::TasksFailed {
        kind,
        name: service.spec.name.clone(),
        failed: failures.len() as u64,
        total,
        error: last.error.clone(),
    })
}
