//! How an update treats new tasks that the scheduler cannot place.
//!
//! - With start-first, the old task is stopped first if it alone keeps the new one from a node.
//! - A slot that was waiting for room before the update does not hold the update up.
//! - Any other new task without a node does: the update would take the service down slot by slot.

use swarm_model::types::{Task, TaskState};

use super::{Context, restart, slots::Slot, update::dirty};
use crate::scheduler::fits_instead;

/// Whether the scheduler has found no node for the task.
pub(super) fn is_unschedulable(task: &Task) -> bool {
    task.status.state == TaskState::Pending && is_refused(task)
}

/// Whether the task has got no node, or no address.
fn is_refused(task: &Task) -> bool {
    task.status.state < TaskState::Assigned && !task.status.err.is_empty()
}

/// Whether the slot has tasks, and there is room for none of them.
pub(super) fn lacks_capacity(slot: &Slot<'_>) -> bool {
    slot.live().next().is_some() && slot.live().all(is_refused)
}

/// Whether the slot lacks room, and the update has not stopped a task that ran in it.
pub(super) fn lacked_capacity_before(context: Context<'_>, slot: &Slot<'_>) -> bool {
    let is_old = |task: &&&Task| task.spec_version != context.service.spec_version;
    let never_ran = |task: &&Task| task.started.is_none() && task.status.container.is_none();
    lacks_capacity(slot) && slot.tasks.iter().rfind(is_old).is_none_or(never_ran)
}

/// Whether a task of the slot is about to free its place.
pub(super) fn frees_capacity(context: Context<'_>, slot: &Slot<'_>) -> bool {
    slot.tasks.iter().any(|task| {
        (task.draining || !task.is_wanted())
            && !task.excused
            && !task.status.state.is_terminal()
            && restart::reachable(context, &task.node)
    })
}

/// Whether `old` has to end before the slot's start-first task can get a node. While
/// `capacity_expected`, the new task waits for that instead.
pub(super) fn blocks_replacement(
    context: Context<'_>,
    slot: &Slot<'_>,
    old: &Task,
    capacity_expected: bool,
) -> bool {
    let mut waiting = slot.live().filter(|new| {
        new.desired_state != TaskState::Ready && is_unschedulable(new) && !dirty(context, new)
    });
    (old.draining || !capacity_expected)
        && waiting.any(|new| fits_instead(context.draft, context.placements, new, old))
}
