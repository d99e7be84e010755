//! Which requests make a rollout wait.

use swarm_model::{
    labels::start,
    time::Timestamp,
    types::{Controller, Decision, Service, ServiceMode, ServiceSpec, StartHold},
};

/// Holds the first rollout of a new service.
pub(crate) fn on_create(service: &mut Service, now: Timestamp) {
    service.start_hold = has_dependencies(service).then_some(StartHold {
        in_force: None,
        since: now,
    });
}

/// Holds the rollout of the specification that a user has given to `before`. It must be the last
/// step of every such change. A specification that still waited has never run, so it does not become
/// the previous one: that stays the one in force, and a rollback cannot pass the start order.
pub(crate) fn on_update(before: &Service, service: &mut Service, rollback: bool, now: Timestamp) {
    if before.start_hold.is_some() {
        service.previous_spec = before.previous_spec.clone().filter(|_| !rollback);
        let (action, message) = if rollback {
            ("cancelled", "a rollback has ended the wait")
        } else {
            ("superseded", "an update has replaced the one that waited")
        };
        service.settle(now, Decision::done(Controller::Start, action, message));
    }
    let waits = !rollback && has_dependencies(service);
    service.start_hold = waits.then(|| next(before, service, now)).flatten();
}

fn has_dependencies(service: &Service) -> bool {
    start::dependencies(&service.spec.annotations.labels).is_ok_and(|all| !all.is_empty())
}

fn next(before: &Service, service: &Service, now: Timestamp) -> Option<StartHold> {
    let is_job = service.spec.mode.is_job();
    // A cron job gets its new template at a later run.
    let starts_tasks = if is_job && service.cron.is_none() {
        before.job_status != service.job_status
    } else {
        replaces_tasks(&before.spec, &service.spec)
    };
    let Some(hold) = before.start_hold else {
        let goes_on = !is_job && before.spec.mode != ServiceMode::Replicated { replicas: 0 };
        return starts_tasks.then_some(StartHold {
            in_force: goes_on.then_some(before.spec_version),
            since: now,
        });
    };
    let is_undone = (before.spec_in_force()).is_some_and(|it| !replaces_tasks(it, &service.spec));
    let since = if starts_tasks { now } else { hold.since };
    (!is_undone).then_some(StartHold { since, ..hold })
}

fn replaces_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let endpoint = |spec: &ServiceSpec| spec.endpoint.clone().unwrap_or_default();
    let mut task = old.task.clone();
    let credentials = &new.task.container.registry_auth;
    task.container.registry_auth.clone_from(credentials);
    task != new.task || endpoint(old) != endpoint(new)
}
