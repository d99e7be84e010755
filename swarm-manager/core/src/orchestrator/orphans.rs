//! Tasks whose node was removed or has been down for a day end as orphaned, so that their addresses
//! are free again and they can be deleted. This also holds for tasks that are being removed.

use alloc::vec::Vec;
use core::time::Duration;

use swarm_model::{
    id::{ServiceId, TaskId},
    labels::node_wait,
    store::Draft,
    time::Timestamp,
    types::{
        NodeState, TaskState,
        transition::{self, Component},
    },
};

use super::dirty_slots::{self, SlotSubset};

/// How long a node may be down before its tasks are given up.
const ORPHAN_TIMEOUT: Duration = Duration::from_hours(24);

/// Orphans the tasks whose node will not report again. Returns when to check the others again.
pub(super) fn mark_orphaned(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    part: Option<&SlotSubset>,
) -> Option<Timestamp> {
    let now = draft.now();
    let service = draft.service(id);
    let wait = service.and_then(|service| super::wait_for_node(draft.base(), service));
    let mut lost: Vec<TaskId> = Vec::new();
    let mut wakes = Vec::new();
    for task in dirty_slots::tasks(draft, id, part) {
        let state = task.status.state;
        if state.is_terminal() || task.node.is_empty() {
            continue;
        }
        // A task that is bound to the node and not assigned yet is stopped instead.
        let may_end = transition::allowed(Component::Orchestrator, state, TaskState::Orphaned);
        let lost_at = match draft.node(&task.node) {
            None => now,
            Some(node) if node.runs_unattended() && wait.is_none() => continue,
            Some(node) if node.status.state == NodeState::Down => {
                let wait =
                    wait.filter(|wait| task.is_wanted() && node_wait::is_home(node, *wait, now));
                if let Some(wait) = wait {
                    wakes.push(node.status.since + wait);
                    continue;
                }
                node.status.since + ORPHAN_TIMEOUT
            }
            Some(_) => continue,
        };
        if lost_at > now {
            wakes.push(lost_at);
        } else if may_end {
            lost.push(task.id.clone());
        }
    }
    for id in lost {
        if draft.may_touch(&id) {
            draft.edit_task(&id, |task| {
                task.status.timestamp = now;
                task.status.state = TaskState::Orphaned;
            });
        }
    }
    wakes.into_iter().min()
}
