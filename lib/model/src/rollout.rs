//! The rules of a rollout that the API applies, too, to show its progress.

use crate::types::{Node, Service, Task};

/// Whether a task has to be replaced to match the service's current specification. Replica counts,
/// labels, update settings, registry credentials and the order of mounts do not matter, nor do
/// placement constraints that the task's node meets.
pub fn is_task_dirty(service: &Service, task: &Task, node: Option<&Node>) -> bool {
    if task.spec_version == service.spec_version {
        return false;
    }
    let wanted = service.spec.endpoint.clone().unwrap_or_default();
    let given = task.endpoint.as_ref();
    if given.is_some_and(|endpoint| endpoint.spec != wanted) {
        return true;
    }
    let target = &service.spec.task;
    if task.spec == *target {
        return false;
    }
    let (mut spec, mut target) = (task.spec.clone(), target.clone());
    spec.container.sort_lists();
    target.container.sort_lists();
    spec.container
        .registry_auth
        .clone_from(&target.container.registry_auth);
    if spec == target {
        return false;
    }
    spec.placement = target.placement.clone();
    let constraints = &target.placement.constraints;
    let fits = |node: &Node| {
        let parsed = crate::constraint::Constraint::parse_all(constraints);
        parsed.iter().all(|constraint| constraint.matches(node))
    };
    spec != target || !node.is_some_and(fits)
}
