//! The constraint enforcer: evicts tasks from nodes that no longer meet the service's constraints.
//! The task's status gives this reason, and the task ends as rejected.

use swarm_model::{
    constraint::Constraint,
    rollout::is_task_dirty,
    types::{Node, Task, TaskState},
};

use super::{Context, update::is_paused};

/// The reason in the task's status (SwarmKit's text).
pub(super) const ENFORCED: &str = "assigned node no longer meets constraints";

/// Whether the node no longer fits the task. Tasks of an older specification are left to the
/// update, unless that is paused and the node does not meet their own constraints either.
pub(super) fn violates(context: Context<'_>, task: &Task, node: &Node) -> bool {
    let meets_own = || {
        Constraint::parse_all(&task.spec.placement.constraints)
            .iter()
            .all(|own| own.matches(node))
    };
    task.status.state >= TaskState::Assigned
        && !context.fits(node)
        && (!is_task_dirty(context.service, task, Some(node))
            || (is_paused(context.service) && !meets_own()))
}
