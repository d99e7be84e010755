//! Start order: the rollout of a service with [`swarm_model::labels::start::AFTER`] waits for other
//! services.
//!
//! ```text
//!   a request ─► `hold` sets Service::start_hold ─► the leader clears it when all `conditions` are met
//! ```
//!
//! Until then the orchestrators see the service as it was ([`in_force`]), so crashes, drains and
//! scaling go on with the earlier template, and no update has begun whose monitor could fail. If
//! nothing ran before, the new tasks are made, and kept from the scheduler.

mod conditions;
mod hold;
#[cfg(test)]
mod tests;

use alloc::{borrow::Cow, collections::BTreeSet, vec::Vec};

use swarm_model::{
    id::{ServiceId, TaskId},
    labels::start,
    store::Draft,
    types::{
        Condition, ConditionKind, Controller, Decision, Service, Task, TaskState, TrialState,
        UpdateState, UpdateStatus,
    },
};

use super::{barrier::Barrier, trial};
pub(crate) use conditions::{deadline, mismatch};
pub(crate) use hold::{cancel, on_create, on_update, repair};

/// The service whose tasks the orchestrators keep up. It must not be stored.
pub(crate) fn in_force(service: &Service) -> Cow<'_, Service> {
    let Some(hold) = service.start_hold else {
        return Cow::Borrowed(service);
    };
    let mut view = service.clone();
    if let Some((version, spec)) = hold.in_force.zip(service.spec_in_force()) {
        view.spec_version = version;
        view.spec.task = spec.task.clone();
        view.spec.endpoint.clone_from(&spec.endpoint);
    }
    if hold.is_repaired {
        // A repair that fails is paused: there is no earlier specification to return to.
        view.previous_spec = None;
    } else {
        // An earlier update that was not over stays where it is.
        view.update_status = Some(UpdateStatus {
            state: UpdateState::Paused,
            ..UpdateStatus::default()
        });
    }
    Cow::Owned(view)
}

/// Records what a rollout waits for, or begins its trial, or releases it. Returns whether it was released.
pub(super) fn advance(draft: &mut Draft<'_>, id: &ServiceId, barrier: &mut Barrier<'_>) -> bool {
    let Some(service) = draft.service(id).filter(|it| it.start_hold.is_some()) else {
        return false;
    };
    let trial = service.open_trial().map(|trial| trial.state);
    let obstacle = match trial {
        None | Some(TrialState::Waiting) => conditions::obstacle(draft, service),
        Some(TrialState::Promoted) => None,
        Some(_) => return false,
    };
    for task in superseded(draft, service) {
        if draft.is_full() {
            return false;
        }
        barrier.stop(draft, &task, TaskState::Remove);
    }
    if let Some(decision) = obstacle {
        draft.decide(id, decision);
        return false;
    }
    let Some(mut service) = draft.service(id).filter(|_| !draft.is_full()).cloned() else {
        return false;
    };

    let now = draft.now();
    if trial != Some(TrialState::Promoted) && hold::has_dependencies(&service) {
        let message = "the services that the rollout comes after are ready";
        service.decide(now, Decision::done(Controller::Start, "released", message));
    }
    let is_released = trial != Some(TrialState::Waiting);
    if is_released {
        hold::release(&mut service, now);
    } else {
        trial::begin(&mut service, now);
    }
    draft.put_service(service);
    is_released
}

/// The pending tasks of specifications that were replaced while they waited. They must not start
/// when their successor may.
fn superseded(draft: &Draft<'_>, service: &Service) -> Vec<TaskId> {
    if service.spec_in_force().is_some() {
        return Vec::new();
    }
    let is_superseded = |task: &&Task| {
        task.status.state < TaskState::Assigned && task.spec_version != service.spec_version
    };
    let tasks = draft.tasks_of_service(&service.id).filter(is_superseded);
    tasks.map(|task| task.id.clone()).collect()
}

/// Whether these pending tasks of a service must not get a node yet. If so, their status says why.
pub(crate) fn keep_pending(draft: &mut Draft<'_>, id: &ServiceId, tasks: &[TaskId]) -> bool {
    let is_held = |it: &&Service| it.start_hold.is_some() && it.spec_in_force().is_none();
    let Some(service) = draft.service(id).filter(is_held) else {
        return false;
    };
    let reason = Condition::new(
        ConditionKind::StartOrder,
        reason(service).unwrap_or_default(),
    );
    for id in tasks {
        if draft.task(id).is_some_and(Task::is_wanted) {
            draft.explain_task(id, &reason);
        }
    }
    true
}

/// What the service's rollout waits for.
pub(crate) fn reason(service: &Service) -> Option<&str> {
    standing(service).map(|decision| decision.message.as_str())
}

fn standing(service: &Service) -> Option<&Decision> {
    (service.latest_decision(Controller::Start)).filter(|it| it.stands())
}

/// The existing services whose tasks can release the rollout; `None` if it does not wait.
pub(crate) fn awaited(draft: &Draft<'_>, id: &ServiceId) -> Option<BTreeSet<ServiceId>> {
    let service = draft.service(id).filter(|it| it.start_hold.is_some())?;
    let entries = start::dependencies(&service.spec.annotations.labels).unwrap_or_default();
    let found = (entries.iter()).filter_map(|it| conditions::find(draft, service, it.name));
    Some(found.map(|other| other.id.clone()).collect())
}
