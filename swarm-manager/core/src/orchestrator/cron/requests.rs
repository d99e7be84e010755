//! What a user's request does to a cron job. It neither starts nor stops a run, unless it forces
//! one.

use swarm_model::{
    labels::cron::Settings,
    store::Store,
    time::Timestamp,
    types::{Controller, CronRun, CronStatus, Decision, Service, ServiceSpec},
};

use super::{begin_run, started};

/// `None` also for labels that an earlier release has stored unchecked, and a rollback restores.
pub(super) fn settings(spec: &ServiceSpec) -> Option<Settings> {
    let labels = spec.mode.is_job().then_some(&spec.annotations.labels)?;
    Settings::of(labels).ok().flatten()
}

/// The state of a new service.
pub(crate) fn on_create(spec: &ServiceSpec, now: Timestamp) -> Option<CronStatus> {
    let mut status = CronStatus {
        updated_at: Some(now),
        ..CronStatus::default()
    };
    follow(&mut status, &settings(spec)?, now);
    Some(status)
}

/// Completes `service`, which is `before` with a new specification, updated as any job is.
pub(crate) fn on_update(
    store: &Store,
    before: &Service,
    service: &mut Service,
    rollback: bool,
    now: Timestamp,
) {
    let Some(wanted) = settings(&service.spec) else {
        if service.cron.take().is_some() {
            let message = "the job has no schedule any more, and runs at every update";
            service.decide(now, Decision::done(Controller::Cron, "unschedule", message));
        }
        return;
    };
    service.job_status = before.job_status;
    let old = before.cron.as_ref().and_then(|_| settings(&before.spec));
    let status = service.cron.get_or_insert_with(|| CronStatus {
        last_run: run_in_progress(store, before),
        ..CronStatus::default()
    });
    status.updated_at = Some(now);
    let was_suspended = old.as_ref().is_some_and(|old| old.suspend);
    if was_suspended != wanted.suspend || old.is_none_or(|old| old.schedule != wanted.schedule) {
        follow(status, &wanted, now);
    }
    if was_suspended != wanted.suspend {
        let (action, message) = if wanted.suspend {
            ("suspend", "the schedule is suspended")
        } else {
            ("resume", "the schedule is resumed")
        };
        service.decide(now, Decision::done(Controller::Cron, action, message));
    }
    // Some clients do not send the counter back, so a lower one forces nothing.
    if !rollback && service.spec.task.force_update > before.spec.task.force_update {
        begin_run(service, None, now);
    }
}

/// Follows a schedule from now on.
fn follow(status: &mut CronStatus, settings: &Settings, now: Timestamp) {
    let next = started::next(&status.started, &settings.schedule, now);
    status.since = now;
    status.next_run = next.filter(|_| !settings.suspend);
}

/// The run of a job that gets a schedule while it has tasks that have not ended.
fn run_in_progress(store: &Store, service: &Service) -> Option<CronRun> {
    let job = service.job_status?;
    let mut tasks = store.tasks_of_service(&service.id);
    let goes_on = tasks.any(|task| {
        task.job_iteration == Some(job.iteration)
            && task.is_wanted()
            && !task.status.state.is_terminal()
    });
    goes_on.then(|| CronRun {
        started_at: job.last_execution,
        spec_version: service.spec_version,
        ..CronRun::default()
    })
}
