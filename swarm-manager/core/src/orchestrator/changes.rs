//! What an update, a rollback and a rotation do to a service. A rollback, automatic or by hand, takes
//! back the last change, and with it only the changes of the same author that have waited before it.
//!
//! | change | a rollback then leads to |
//! |---|---|
//! | an update | the specification before it |
//! | an update while the same author's waits | the one before both |
//! | an update while the same author's has not worked | the one before both |
//! | `--force` of a job, or during an unfinished or failing update | what it did before: this is an action |
//! | scaling during such an update, which goes on or stays paused | what it did before, with the new count |
//! | an unfinished or failing update, sent again | what it did before |
//! | a rotation | the earlier content |
//! | a rotation while another is unfinished | the content before both |
//! | a rotation while another change is unfinished or waits | the state before that change, with the new content |

use alloc::{format, string::String};

use swarm_model::{
    id::FileId,
    labels::restrictions,
    rollout::is_task_dirty,
    store::Store,
    time::Timestamp,
    types::{
        JobStatus, ReleaseOutcome, Service, ServiceSpec, TaskState, UpdateState, UpdateStatus,
        Version,
    },
};

use super::{cron, sleep, start_order, trial, update, version_notes::note_versions};

/// How many waiting specifications a service keeps besides its own. They must fit into a Raft entry.
const MAX_WAITING: usize = 6;

/// The service after an author's update.
pub(crate) fn update(
    store: &Store,
    before: &Service,
    spec: ServiceSpec,
    author: &str,
    now: Timestamp,
) -> Service {
    let is_held = before.start_hold.is_some();
    let is_open = is_open(store, before, now);
    let is_unfinished = is_open || is_held || update::is_paused(before);
    let is_repeated = update::is_updating(before) && !is_held && is_same(&before.spec, &spec);
    if is_repeated || (is_unfinished && is_only_scaled(&before.spec, &spec)) {
        return scaled(before, spec, now);
    }

    let is_forced = is_only_forced(&before.spec, &spec);
    let is_retry = is_open && is_same(&before.spec, &spec);
    let mut service = with_spec(store, before, spec, false, now);
    let is_job = before.spec.mode.is_job();
    let is_action = is_forced && (is_held || is_open || (is_job && before.previous_spec.is_some()));
    let mut has_failed_before = false;
    if !is_action && !is_retry {
        let is_other = before.author != author;
        let keeps_image = before.spec.task.container.image == service.spec.task.container.image;
        service.has_untried_change = keeps_image
            && (is_other || before.has_untried_change)
            && is_untried(store, before, now);
        service.author = author.into();
        // A creation has no author. Its image has never run, so no rollback may lead to it.
        let replaces_first = before.spec_version == 1 && !keeps_image;
        if !is_held {
            service.previous_spec = Some(before.spec.clone());
            let is_doubtful = || is_untried(store, before, now) && !runs_everywhere(store, before);
            has_failed_before =
                is_open && !is_other && (update::is_paused(before) || is_doubtful());
        } else if is_other && !replaces_first {
            service.waiting_specs.push(before.spec.clone());
            let surplus = service.waiting_specs.len().saturating_sub(MAX_WAITING);
            service.waiting_specs.drain(..surplus);
        }
    }
    if is_forced && before.spec_in_force().is_some() {
        let counter = service.spec.task.force_update;
        start_order::repair(&mut service, |spec| spec.task.force_update = counter);
        trial::retry(&mut service, now);
    } else {
        start_order::on_update(before, &mut service, is_forced, now);
    }
    // While a rollout waits, the previous specification is the one whose tasks go on.
    if has_failed_before && service.start_hold.is_none() {
        service.previous_spec.clone_from(&before.previous_spec);
        service.has_untried_change = before.has_untried_change;
    }
    sleep::on_update(before, &mut service, now);
    service
}

/// The service after scaling, or a repeated request, that leaves its rollout as it is. The version stays, because the update
/// knows its tasks by it.
fn scaled(before: &Service, spec: ServiceSpec, now: Timestamp) -> Service {
    let mut service = Service {
        spec,
        ..before.clone()
    };
    let earlier = service.previous_spec.iter_mut();
    for earlier in earlier.chain(&mut service.waiting_specs) {
        earlier.mode = service.spec.mode;
    }
    service.meta.note_new_spec();
    sleep::on_update(before, &mut service, now);
    service
}

/// The service after a rollback, if it has something to return to. After one by hand, the next returns
/// to what this one has left. An automatic one has no way back, so that its failure is final, and it
/// opens no port.
pub(crate) fn roll_back(
    store: &Store,
    before: &Service,
    mut cause: Option<String>,
    now: Timestamp,
) -> Option<Service> {
    let mut spec = before.rollback_spec()?.clone();
    if let Some(cause) = &mut cause {
        let kept = restrictions::keep_through_rollback(&before.spec, &mut spec);
        if !kept.is_empty() {
            *cause = format!("{cause}; keeping {}", kept.join(", "));
        }
    }

    let mut service = with_spec(store, before, spec, true, now);
    if cause.is_some() {
        service
            .release_outcome
            .get_or_insert(ReleaseOutcome::RolledBack);
    }
    if service.waiting_specs.pop().is_some() {
        // The earlier author's change goes on waiting.
        service.author = String::new();
        service.has_untried_change = !service.waiting_specs.is_empty();
        start_order::on_update(before, &mut service, false, now);
        sleep::on_update(before, &mut service, now);
        return Some(service);
    }

    let has_way_back = cause.is_none();
    let message = cause.unwrap_or_else(|| "manually requested rollback".into());
    begin_rollback(before, &mut service, has_way_back, message, now);
    Some(service)
}

/// The service after its return to `spec`, which it had in a release. Nothing waits or is tried.
pub(crate) fn restore(
    store: &Store,
    before: &Service,
    spec: ServiceSpec,
    release: u64,
    now: Timestamp,
) -> Service {
    let mut service = with_spec(store, before, spec, true, now);
    service.waiting_specs.clear();
    let message = format!("rolling back to release {release}");
    begin_rollback(before, &mut service, true, message, now);
    service
}

fn begin_rollback(
    before: &Service,
    service: &mut Service,
    has_way_back: bool,
    message: String,
    now: Timestamp,
) {
    service.author = String::new();
    service.has_untried_change = false;
    let has_way_back = has_way_back && before.start_hold.is_none();
    service.previous_spec = has_way_back.then(|| before.spec.clone());
    // A job is not updated task by task: it runs again.
    service.update_status = (!service.spec.mode.is_job()).then_some(UpdateStatus {
        state: UpdateState::RollbackStarted,
        started_at: now,
        completed_at: None,
        message,
    });
    start_order::cancel(service, now);
    sleep::on_update(before, service, now);
}

/// The service after `exchange` has put new content into its specifications. Unlike an update, this
/// runs no job, and no start order delays it.
pub(crate) fn rotate(
    store: &Store,
    before: &Service,
    exchange: impl Fn(&mut ServiceSpec),
    now: Timestamp,
) -> Service {
    let mut service = before.clone();
    exchange(&mut service.spec);
    service.spec_version = service.spec_version.saturating_add(1);
    service.update_status = None;
    service.meta.note_new_spec();
    if let Some(cron) = &mut service.cron {
        cron.updated_at = Some(now);
    }
    // A client may be waiting for a run that it has forced.
    let run = service
        .cron
        .as_mut()
        .and_then(|cron| cron.last_run.as_mut());
    if let Some(run) =
        run.filter(|it| it.ended_at.is_none() && it.spec_version == before.spec_version)
    {
        run.spec_version = service.spec_version;
    }
    if before.start_hold.is_some() {
        start_order::repair(&mut service, exchange);
    } else if let Some(previous) = service
        .previous_spec
        .as_mut()
        .filter(|_| is_unfinished(store, before))
    {
        // If only new content is unfinished, the content before it is the last that has worked. A
        // key and its certificate then return together.
        let mut exchanged = previous.clone();
        exchange(&mut exchanged);
        if differs_beyond_content(previous, &before.spec) {
            *previous = exchanged;
        }
    } else {
        service.previous_spec = Some(before.spec.clone());
        service.author = String::new();
        service.has_untried_change = is_untried(store, before, now);
    }
    sleep::on_update(before, &mut service, now);
    service
}

/// Whether two specifications differ in more than the versions of their secrets and configs.
pub(crate) fn differs_beyond_content(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let without_versions = |spec: &ServiceSpec| {
        let mut task = spec.task.clone();
        let container = &mut task.container;
        for reference in container.secrets.iter_mut().chain(&mut container.configs) {
            reference.file = FileId::default();
        }
        task
    };
    without_versions(one) != without_versions(other)
}

/// What updates and rollbacks share.
fn with_spec(
    store: &Store,
    before: &Service,
    spec: ServiceSpec,
    rollback: bool,
    now: Timestamp,
) -> Service {
    let mut service = Service {
        spec,
        spec_version: before.spec_version.saturating_add(1),
        update_status: None,
        job_status: before.job_status.map(|job| JobStatus {
            iteration: Version(job.iteration.0.saturating_add(1)),
            last_execution: now,
            is_rollback: rollback,
        }),
        ..before.clone()
    };
    note_versions(store, &before.spec, &mut service, now);
    cron::on_update(store, before, &mut service, rollback, now);
    service.meta.note_new_spec();
    service
}

/// Whether the service's last update is unfinished or failing.
fn is_open(store: &Store, service: &Service, now: Timestamp) -> bool {
    // A retry without an outdated task begins no update, so the next one finds no status.
    let is_failing = || {
        let mut tasks = store.tasks_of_service(&service.id);
        service.update_status.is_none()
            && tasks.any(|task| task.is_wanted() && task.early_ends > 0)
            && is_untried(store, service, now)
    };
    service.previous_spec.is_some()
        && service.start_hold.is_none()
        && !service.spec.mode.is_job()
        && (is_unfinished(store, service) || is_failing())
}

/// Whether every slot runs the current specification, and none has needed a second attempt.
fn runs_everywhere(store: &Store, service: &Service) -> bool {
    let tasks = store.tasks_of_service(&service.id);
    tasks.filter(|task| task.is_wanted()).all(|task| {
        task.status.state == TaskState::Running
            && task.early_ends == 0
            && !is_task_dirty(service, task, store.node(&task.node))
    })
}

/// Whether two specifications differ at most in their notation and their credentials.
pub(crate) fn is_same(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    comparable(old) == comparable(new)
}

/// A specification without its notation and its credentials.
pub(crate) fn comparable(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone().normalized();
    spec.task.container.registry_auth.clear();
    spec
}

fn is_only_forced(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut forced = old.clone();
    forced.task.force_update = new.task.force_update;
    new.task.force_update > old.task.force_update && is_same(&forced, new)
}

fn is_only_scaled(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let scaled = || ServiceSpec {
        mode: new.mode,
        ..old.clone()
    };
    old.mode != new.mode && !new.mode.is_job() && is_same(&scaled(), new)
}

fn is_unfinished(store: &Store, service: &Service) -> bool {
    if service.spec.mode.is_job() {
        return false;
    }
    let Some(status) = &service.update_status else {
        // The leader may not have begun yet.
        let mut tasks = store.tasks_of_service(&service.id);
        return tasks.any(|it| it.is_wanted() && is_task_dirty(service, it, store.node(&it.node)));
    };
    matches!(status.state, UpdateState::Updating | UpdateState::Paused)
}

/// Whether the service has been changed, and no task has outlasted the monitor since.
fn is_untried(store: &Store, service: &Service, now: Timestamp) -> bool {
    let monitor = service.spec.update.clone().unwrap_or_default().monitor;
    let state = service.update_status.as_ref().map(|status| status.state);
    let has_worked = store.tasks_of_service(&service.id).any(|task| {
        task.status.state == TaskState::Running
            && task.started.is_some_and(|it| now.since(it.seen) >= monitor)
            && !is_task_dirty(service, task, store.node(&task.node))
    });
    // The rollback of a change that waited completes without a task that works.
    let is_over = service.start_hold.is_none() && state == Some(UpdateState::Completed);
    service.spec_version > 1 && !is_over && !has_worked
}
