//! Without faults, every service has its replicas, or the list of problems says why not.

use swarm_manager_core::control::{problems, task_counts};
use swarm_model::{store::Store, time::Timestamp, types::Node};

pub(crate) fn check(store: &Store, now: Timestamp) -> Result<(), String> {
    let nodes: Vec<Node> = store.nodes().cloned().collect();
    let problems = problems(store, &nodes, now);
    for service in store.services().filter(|it| !it.spec.mode.is_job()) {
        let counts = task_counts(store, service, now);
        let mut own = problems.iter().filter(|it| it.id == service.id.as_str());
        let is_named =
            own.any(|it| !it.cause.is_empty()) || service.standing_decisions().next().is_some();
        if counts.running < counts.desired && !is_named {
            let (name, running) = (&service.spec.annotations.name, counts.running);
            return Err(format!("{name} has {running} tasks, and no cause is named"));
        }
    }
    Ok(())
}
