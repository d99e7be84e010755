//! The order of a stop-first update in one slot: the new task gets its node, its image and its
//! container, the old one stops, and then the new one starts. A pull that fails or stalls therefore
//! leaves the old task serving.

use core::time::Duration;

use swarm_model::types::{Attachment, ConditionKind, Node, NodeState, Task, TaskState};

use super::{
    Context, Plan, restart,
    slots::Slot,
    update::{dirty, is_updating},
};
use crate::scheduler::{fits_after_updates, fits_now};

/// The time after which an IPAM plugin is assumed to have no address but the old task's.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether an old task is worth keeping while its replacement is prepared.
pub(super) fn is_worth_keeping(context: Context<'_>, old: &Task) -> bool {
    let status = &old.status;
    // A node's own pool often has a single address, and the node would reject the new task.
    let has_local_address = !old.attachments.iter().all(Attachment::has_address);
    status.state == TaskState::Running
        && !status.container.as_ref().is_some_and(|it| it.unhealthy)
        && !status.has(ConditionKind::ProcessGone)
        && restart::reachable(context, &old.node)
        && !has_local_address
}

/// Whether the slot's new task has a node and waits for its start.
pub(super) fn is_under_way(context: Context<'_>, slot: &Slot<'_>) -> bool {
    held_task(context, slot).is_some_and(|it| it.status.state >= TaskState::Assigned)
        && slot.live().any(|it| dirty(context, it))
}

/// The slot's new task, if it is only to be prepared so far.
pub(super) fn held_task<'t>(context: Context<'_>, slot: &Slot<'t>) -> Option<&'t Task> {
    slot.live()
        .find(|it| it.desired_state == TaskState::Ready && !dirty(context, it))
}

/// Whether the time has come to stop `old`. While `capacity_expected`, a new task without a node
/// waits for that.
pub(super) fn may_stop(
    context: Context<'_>,
    slot: &Slot<'_>,
    old: &Task,
    capacity_expected: bool,
    plan: &mut Plan,
) -> bool {
    if !is_worth_keeping(context, old) {
        return true;
    }
    let mut tasks = slot.live().filter(|it| !plan.stopping.contains(&it.id));
    let Some(new) = tasks.find(|it| !dirty(context, it) && !it.status.state.is_terminal()) else {
        return false;
    };
    if new.status.state >= TaskState::Assigned {
        return new.status.state >= TaskState::Ready && !awaits_recovery(context, new);
    }
    (old.draining || !capacity_expected) && may_be_deadlocked(context, new, old, plan)
}

/// Whether the task's node can start nothing. If no node can, the check itself may be wrong.
fn awaits_recovery(context: Context<'_>, new: &Task) -> bool {
    context
        .node(&new.node)
        .is_some_and(Node::cannot_start_tasks)
        && (context.draft.nodes()).any(|it| it.accepts_tasks() && !it.cannot_start_tasks())
}

/// Whether a task without a node may wait for something that only old tasks can free, as when two
/// services swap their ports, or a subnet is full.
fn may_be_deadlocked(context: Context<'_>, new: &Task, old: &Task, plan: &mut Plan) -> bool {
    let (draft, placements, status) = (context.draft, context.placements, &new.status);
    if status.has(ConditionKind::NetworkPlugin) {
        return plan.has_passed(new.meta.created_at, PLUGIN_TIMEOUT, context.now);
    }
    // After an election, the scheduler refuses nodes until they have connected again.
    let is_connected =
        (context.node(&old.node)).is_some_and(|it| it.status.state == NodeState::Ready);
    let waits_for_tasks = status.has(ConditionKind::VolumeInUse)
        || status.has(ConditionKind::VolumeHasWriter)
        || (status.has(ConditionKind::NoFreeNode) && !fits_now(draft, placements, new));
    status.has(ConditionKind::Unallocated)
        || (is_connected && waits_for_tasks && fits_after_updates(draft, placements, new))
}

/// Whether a prepared task must not start, because the update has yet to stop another of its slot.
pub(super) fn holds_back(context: Context<'_>, slot: &Slot<'_>, task: &Task) -> bool {
    let mut others = slot
        .live()
        .filter(|it| it.id != task.id && !it.status.state.is_terminal());
    !context.service.spec.mode.is_job()
        && others.any(|other| {
            let is_updated = is_updating(context.service) && dirty(context, other);
            restart::reachable(context, &other.node)
                && (is_updated || !restart::has_lost_node(context, other))
        })
}
