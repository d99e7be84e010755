//! Without faults, every service has its replicas, or the list of problems says why not.

use swarm_manager_core::control::{Observations, findings, task_counts};
use swarm_model::{
    requests::{Problem, ProblemKind},
    store::Store,
    time::Timestamp,
};

/// The list that `status` prints.
pub(crate) fn problems(store: &Store, now: Timestamp) -> Vec<Problem> {
    let seen = Observations {
        nodes: store.nodes().cloned().collect(),
        ..Observations::default()
    };
    findings(store, &seen, now).problems
}

pub(crate) fn check(store: &Store, now: Timestamp) -> Result<(), String> {
    let problems = problems(store, now);
    for service in store.services().filter(|it| !it.spec.mode.is_job()) {
        let counts = task_counts(store, service, now);
        let mut own = problems.iter().filter(|it| it.id == service.id.as_str());
        let is_named =
            own.any(|it| !it.cause.is_empty()) || service.standing_decisions().next().is_some();
        if counts.running + counts.completed < counts.desired && !is_named {
            let (name, running) = (&service.spec.annotations.name, counts.running);
            return Err(format!("{name} has {running} tasks, and no cause is named"));
        }
        let update = service.update_status.as_ref();
        let is_rolled_back = update.is_some_and(|it| it.message.starts_with("update rolled back"));
        let mut kinds = problems.iter().filter(|it| it.id == service.id.as_str());
        if is_rolled_back && !kinds.any(|it| it.kind == ProblemKind::RolledBack.name()) {
            let name = &service.spec.annotations.name;
            return Err(format!("{name} is rolled back, and that is no problem"));
        }
    }
    Ok(())
}
