//! The specification of a new task while an update is unfinished. A release that does not work must
//! not spread beyond the slots that the update itself has reached.
//!
//! | new task | while paused | until a new task has outlasted the monitor | afterwards |
//! |---|---|---|---|
//! | replaces an outdated one | that task's | that task's | current |
//! | replaces an updated one | current | current | current |
//! | of an added replica or node | the last that worked | current | current |
//!
//! A slot that the update has reached keeps the new specification, because its data may be migrated.

use swarm_model::{
    id::TaskId,
    store::Draft,
    types::{FailureAction, Service, ServiceSpec, Task, TaskSpec, TaskState, UpdateState},
    volumes::is_stateless,
};

use super::{
    Context,
    slots::Slot,
    update::{dirty, is_paused},
};

/// The source of a new task's specification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Template {
    /// The service's current specification.
    #[default]
    Current,
    /// The specification and the ports of an outdated task.
    Like(TaskId),
    /// The service's previous specification, of which no task runs.
    Previous,
}

/// The template for the replacement of a task.
pub(super) fn for_replacement(context: Context<'_>, task: &Task) -> Template {
    let service = context.service;
    let is_kept = !service.spec.mode.is_job()
        && dirty(context, task)
        && (is_paused(service) || is_unproven(context))
        && is_usable(context.draft, &task.spec);
    if is_kept {
        Template::Like(task.id.clone())
    } else {
        Template::Current
    }
}

/// The template for an added replica, or for a further node of a global service.
pub(super) fn for_new_slot(context: Context<'_>) -> Template {
    let (draft, service) = (context.draft, context.service);
    if service.spec.mode.is_job() || !is_paused(service) {
        return Template::Current;
    }

    let tasks = draft.tasks_of_service(&service.id);
    let working = tasks.filter(|task| serves(service, task) && dirty(context, task));
    // The newer ones are of updates that were replaced before they had completed.
    let oldest = working.min_by_key(|task| task.spec_version);
    match oldest.filter(|task| is_usable(draft, &task.spec)) {
        Some(task) => Template::Like(task.id.clone()),
        None if may_use_previous(draft, service) => Template::Previous,
        None => Template::Current,
    }
}

/// Whether the last task of a slot without a wanted one had the current specification.
pub(super) fn has_reached(context: Context<'_>, slot: Option<&Slot<'_>>) -> bool {
    let newest = slot.and_then(Slot::newest);
    newest.is_some_and(|task| !dirty(context, task))
}

fn serves(service: &Service, task: &Task) -> bool {
    task.is_wanted() && task.status.state == TaskState::Running && !service.is_on_trial(task)
}

/// Whether no task of the current specification has outlasted the monitor, and a failure would stop
/// the update.
fn is_unproven(context: Context<'_>) -> bool {
    let service = context.service;
    let config = service.spec.update.clone().unwrap_or_default();
    let is_proof = |task: &Task| {
        serves(service, task)
            && task
                .started
                .is_some_and(|started| context.now.since(started.seen) >= config.monitor)
            && !dirty(context, task)
    };
    let state = service.update_status.as_ref().map(|status| status.state);
    let is_open = state.is_none_or(|state| state == UpdateState::Updating);

    is_open
        && config.failure_action != FailureAction::Continue
        && !context.draft.tasks_of_service(&service.id).any(is_proof)
}

/// Without an old task that still runs, nothing shows that the old release can read the present data.
fn may_use_previous(draft: &Draft<'_>, service: &Service) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state);
    let ports = |spec: &ServiceSpec| spec.endpoint.clone().unwrap_or_default();
    state == Some(UpdateState::Paused)
        && service.start_hold.is_none()
        && service.previous_spec.as_ref().is_some_and(|previous| {
            is_stateless(&previous.task.container)
                && ports(previous) == ports(&service.spec)
                && is_usable(draft, &previous.task)
        })
}

/// Whether the networks, secrets and configs of an earlier template still exist.
fn is_usable(draft: &Draft<'_>, template: &TaskSpec) -> bool {
    let mut networks = template.networks.iter();
    let mut files = template.container.files();
    networks.all(|attachment| draft.network(&attachment.network).is_some())
        && files.all(|(kind, reference)| draft.file(kind, &reference.file).is_some())
}
