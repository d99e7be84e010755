//! The rules of a rollout that the API applies, too, to show its progress.

use crate::types::{Node, Service, ServiceSpec, Task, TaskSpec};

/// Whether a task has to be replaced to match the service's current specification. Replica counts,
/// labels, update settings, registry credentials, defaults that are spelled out and the order of
/// mounts do not matter, nor do placement constraints that the task's node meets.
pub fn is_task_dirty(service: &Service, task: &Task, node: Option<&Node>) -> bool {
    if task.spec_version == service.spec_version {
        return false;
    }
    let wanted = service.spec.endpoint.clone().unwrap_or_default();
    let given = task.endpoint.as_ref();
    if given.is_some_and(|endpoint| endpoint.spec != wanted) {
        return true;
    }
    if task.spec == service.spec.task {
        return false;
    }

    let mut spec = comparable(&task.spec);
    let target = comparable(&service.spec.task);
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

/// Whether an update from `old` to `new` may replace tasks.
pub fn replaces_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let endpoint = |spec: &ServiceSpec| spec.endpoint.clone().unwrap_or_default();
    comparable(&old.task) != comparable(&new.task) || endpoint(old) != endpoint(new)
}

/// A template without its notation and its registry credentials.
pub fn comparable(template: &TaskSpec) -> TaskSpec {
    let mut template = template.clone().normalized();
    template.container.registry_auth.clear();
    template
}
