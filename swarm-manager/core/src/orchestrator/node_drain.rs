//! Moves the tasks of a replicated service off nodes that are drained or no longer meet the
//! constraints, with the parallelism of the service's updates. Each task runs until its replacement
//! does.
//!
//! A task is stopped first if its replacement
//! - must not run beside it, because both write to the same files,
//! - has no place: another task has the host port, for example,
//! - has failed: it may need something that the old task holds.
//!
//! While a replacement cannot even be prepared, because its image does not exist any more, the old
//! task stays.

use alloc::vec::Vec;

use swarm_model::types::{Availability, MountKind, NodeState, Task, TaskState};

use super::{
    Context, NewTask, Plan, Template, backoff, constraint_enforcer, fallback, restart,
    slots::{Slot, SlotKey},
    unschedulable::is_unschedulable,
};
use crate::volumes::{self, Hold};

/// How far a slot is whose task is to leave its node.
enum Move<'t> {
    /// The task has no replacement yet, or only one that could not be prepared.
    Waits(Option<&'t Task>),
    /// The replacement does not run yet.
    InProgress,
    /// The task is no longer needed.
    Over,
}

/// Begins as many replacements as may be under way, and chooses the tasks that stay where they are
/// for now.
pub(super) fn decide(context: Context<'_>, slots: &[(&SlotKey, &Slot<'_>)], plan: &mut Plan) {
    let config = context.service.spec.update.clone().unwrap_or_default();
    let mut room = match config.parallelism {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let mut waiting = Vec::new();
    for (key, slot) in slots {
        let Some(leaving) = leaving(context, slot) else {
            room = room.saturating_sub(usize::from(is_moving(context, slot)));
            continue;
        };
        match progress(context, slot, leaving) {
            Move::Waits(failed) => waiting.push((*key, leaving, failed)),
            Move::InProgress => {
                room = room.saturating_sub(1);
                if may_run_beside(leaving) {
                    plan.staying.insert(leaving.id.clone());
                }
            }
            Move::Over => {}
        }
    }
    for (key, leaving, failed) in waiting {
        let paused = failed.is_some_and(|task| {
            !plan.has_passed(task.meta.updated_at, backoff::pause(task), context.now)
        });
        if room == 0 || paused {
            plan.staying.insert(leaving.id.clone());
            continue;
        }
        room -= 1;
        // Otherwise the task is replaced as if it had lost its node.
        if may_run_beside(leaving) {
            plan.staying.insert(leaving.id.clone());
            plan.create(NewTask {
                template: fallback::for_replacement(context, leaving),
                early_ends: failed.map_or(0, backoff::early_ends),
                ..NewTask::at_once(key.clone())
            });
        }
    }
}

/// Whether the task's node still runs it, but should not.
fn must_leave(context: Context<'_>, task: &Task) -> bool {
    context.node(&task.node).is_some_and(|node| {
        node.status.state != NodeState::Down
            && !node.is_shutting_down()
            && (node.spec.availability == Availability::Drain
                || constraint_enforcer::violates(context, task, node))
            && volumes::hold(context.draft, task) == Hold::Free
    })
}

/// The slot's task that runs on such a node.
fn leaving<'t>(context: Context<'_>, slot: &Slot<'t>) -> Option<&'t Task> {
    slot.live()
        .find(|task| task.status.state == TaskState::Running && must_leave(context, task))
}

fn progress<'t>(context: Context<'_>, slot: &Slot<'t>, leaving: &Task) -> Move<'t> {
    let Some(newest) = slot.newest().filter(|task| task.id != leaving.id) else {
        return Move::Waits(None);
    };
    // All but the newest have ended, or are about to.
    let newer = slot.tasks.iter().rev();
    let mut newer = newer.take_while(|task| task.id != leaving.id);
    // The failure of a release that the replacement will not have says nothing about the old task.
    let is_kept = || fallback::for_replacement(context, leaving) != Template::Current;
    let has_failed = |task: &&Task| {
        restart::ended_by_itself(task)
            && task.status.state != TaskState::Rejected
            && (task.spec_version == leaving.spec_version || !is_kept())
    };
    if newer.any(has_failed) {
        return Move::Over;
    }
    // A replacement may have got one of its own, which was stopped when its node became fit again.
    let live = slot.live().filter(|task| task.id != leaving.id);
    let is_present = |task: &&Task| !task.status.state.is_terminal();
    let newest = live.filter(is_present).last().unwrap_or(newest);
    match newest.status.state {
        _ if newest.excused => Move::Waits(None),
        TaskState::Rejected => Move::Waits(Some(newest)),
        TaskState::Complete
        | TaskState::Shutdown
        | TaskState::Failed
        | TaskState::Orphaned
        | TaskState::Remove => Move::Waits(None),
        TaskState::Running => Move::Over,
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Accepted
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Starting => {
            if is_unschedulable(newest) {
                Move::Over
            } else {
                Move::InProgress
            }
        }
    }
}

/// Whether the slot's task left its node before its replacement runs.
fn is_moving(context: Context<'_>, slot: &Slot<'_>) -> bool {
    let [.., before, newest] = slot.tasks.as_slice() else {
        return false;
    };
    newest.is_wanted()
        && newest.status.state < TaskState::Running
        && newest.early_ends == 0
        && !is_unschedulable(newest)
        && must_leave(context, before)
}

/// Whether the replacement on another node may run at the same time. Volumes and directories may be
/// the same on all nodes.
pub(super) fn may_run_beside(task: &Task) -> bool {
    task.mounts().all(|mount| {
        mount.read_only
            || match &mount.kind {
                MountKind::Tmpfs(_) => true,
                MountKind::Volume(volume) => volume.source.is_empty() && volume.is_directory(),
                MountKind::Bind(_) => false,
            }
    })
}
