//! Records a job that has failed for good as a paused update. Docker's client waits for a job until
//! it has completed or its update is paused. A cron job has the state of its runs instead.

use alloc::format;

use swarm_model::{
    id::ServiceId,
    store::Draft,
    types::{Service, Task, UpdateState, UpdateStatus},
};

use super::{
    cron::{Progress, progress},
    restart,
};

/// The status also goes again: a node that returns gets another task of a global job.
pub(super) fn record(draft: &mut Draft<'_>, id: &ServiceId) {
    let is_ordinary = |it: &&Service| it.spec.mode.is_job() && it.cron.is_none();
    let Some(service) = draft.service(id).filter(is_ordinary) else {
        return;
    };
    let update_status = status(draft, service);
    if update_status != service.update_status && !draft.is_full() {
        let service = Service {
            update_status,
            ..service.clone()
        };
        draft.put_service(service);
    }
}

fn status(draft: &Draft<'_>, service: &Service) -> Option<UpdateStatus> {
    // Spares most passes over a large job the sorting of its tasks.
    let is_open = |task: &Task| task.is_wanted() && !task.status.state.is_terminal();
    if draft.tasks_of_service(&service.id).any(is_open) {
        return None;
    }
    let Progress::Failed(task) = progress(draft, service) else {
        return None;
    };
    let task = draft.task(&task?)?;
    let message = if restart::ended_by_itself(task) {
        format!("the run has failed{}", restart::how_failed(task))
    } else {
        "the run has failed: a task has lost its node".into()
    };
    Some(UpdateStatus {
        state: UpdateState::Paused,
        started_at: service.job_status?.last_execution,
        completed_at: None,
        message,
    })
}
