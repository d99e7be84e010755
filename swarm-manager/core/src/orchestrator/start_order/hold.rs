//! Which requests make a rollout wait. A repair of the release that already runs never does.

use swarm_model::{
    labels::start,
    rollout::replaces_tasks,
    time::Timestamp,
    types::{Controller, Decision, Service, ServiceMode, ServiceSpec, StartHold},
};

use crate::orchestrator::trial;

/// Holds the first rollout of a new service.
pub(crate) fn on_create(service: &mut Service, now: Timestamp) {
    service.start_hold = has_dependencies(service).then(|| StartHold {
        since: now,
        ..StartHold::default()
    });
}

/// Holds the rollout of the specification that `before` has got. `is_forced` if only the counter of
/// `--force` differs.
pub(crate) fn on_update(before: &Service, service: &mut Service, is_forced: bool, now: Timestamp) {
    if before.start_hold.is_some() {
        let message = "an update has replaced the one that waited";
        service.settle(
            now,
            Decision::done(Controller::Start, "superseded", message),
        );
    }
    if !has_dependencies(service) && !has_canaries(service) {
        return release(service, now);
    }

    let is_needed = |hold: &StartHold| hold.in_force.is_some() || has_dependencies(service);
    service.start_hold = next(before, service, is_forced, now).filter(is_needed);
    trial::on_update(before, service, now);
    if service.start_hold.is_none() || service.open_trial().is_some() {
        // They have never run. A rollback must not take them past the start order, and ends a trial.
        service.waiting_specs.clear();
    }
}

/// Lets the rollout begin.
pub(super) fn release(service: &mut Service, now: Timestamp) {
    trial::end(service, now);
    if service
        .start_hold
        .take()
        .is_some_and(|hold| hold.is_repaired)
    {
        service.update_status = None;
    }
    let last = core::mem::take(&mut service.waiting_specs).pop();
    service.previous_spec = last.or_else(|| service.previous_spec.take());
}

/// Ends the wait of a service that is rolled back.
pub(crate) fn cancel(service: &mut Service, now: Timestamp) {
    trial::end(service, now);
    if service.start_hold.take().is_some() {
        let message = "a rollback has ended the wait";
        service.settle(now, Decision::done(Controller::Start, "cancelled", message));
    }
}

/// Makes a change, which the waiting specification has got, in the earlier ones too. The tasks in
/// force are updated meanwhile, with a version of their own.
pub(crate) fn repair(service: &mut Service, change: impl Fn(&mut ServiceSpec)) {
    service
        .previous_spec
        .iter_mut()
        .chain(&mut service.waiting_specs)
        .for_each(change);
    if let Some(hold) = service
        .start_hold
        .as_mut()
        .filter(|it| it.in_force.is_some())
    {
        (hold.in_force, hold.is_repaired) = (Some(service.spec_version), true);
        service.spec_version = service.spec_version.saturating_add(1);
    }
}

fn has_canaries(service: &Service) -> bool {
    trial::canaries_of(&service.spec).is_some()
}

pub(super) fn has_dependencies(service: &Service) -> bool {
    start::dependencies(&service.spec.annotations.labels).is_ok_and(|all| !all.is_empty())
}

fn next(before: &Service, service: &Service, is_forced: bool, now: Timestamp) -> Option<StartHold> {
    let is_job = service.spec.mode.is_job();
    // Every run of an ordinary job waits. A cron job gets its new template at a later run.
    let runs_again = is_job && service.cron.is_none();
    let starts_tasks = if runs_again {
        before.job_status != service.job_status
    } else {
        replaces_tasks(&before.spec, &service.spec)
    };
    // Canaries try every change, also one that the start order takes for a repair.
    let is_same_release =
        |old: &ServiceSpec| !has_canaries(service) && is_same_release(old, &service.spec);
    let Some(hold) = before.start_hold else {
        let goes_on = !is_job && before.spec.mode != ServiceMode::Replicated { replicas: 0 };
        let is_repair = !runs_again && (is_forced || is_same_release(&before.spec));
        return (starts_tasks && !is_repair).then_some(StartHold {
            in_force: goes_on.then_some(before.spec_version),
            since: now,
            is_repaired: false,
        });
    };
    let is_undone = (before.spec_in_force())
        .is_some_and(|it| !replaces_tasks(it, &service.spec) || is_same_release(it));
    let since = if starts_tasks { now } else { hold.since };
    (!is_undone).then_some(StartHold { since, ..hold })
}

/// Without the label, any change may be a deployment. So is new content of a secret or config, which
/// the jobs of the same deployment get too: one of them may make a new password valid.
fn is_same_release(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let [before, after] = [old, new].map(|spec| spec.annotations.labels.get(start::RELEASE));
    let (old, new) = (&old.task.container, &new.task.container);
    let has_new_content = new.files().any(|(kind, file)| {
        (old.files()).any(|(old_kind, it)| {
            (old_kind, &it.name) == (kind, &file.name) && it.file != file.file
        })
    });
    before.is_some() && before == after && old.image == new.image && !has_new_content
}
