//! The sealed copy at the source of a move is deleted a day after a task has run on the new one,
//! and only while the new home is there and has the data.

use alloc::vec::Vec;
use core::time::Duration;

use swarm_model::{
    store::Draft,
    time::Timestamp,
    types::{NodeState, TaskState, Volume, VolumeData},
    volumes::live_tasks,
};

const RETENTION: Duration = Duration::from_hours(24);

/// Marks the copies that are due. Returns when the next one is.
pub(super) fn expire(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let now = draft.now();
    let volumes = draft.volumes().filter(|it| !it.old_copies.is_empty());
    let volumes: Vec<Volume> = volumes.cloned().collect();
    let mut wakes = Vec::new();
    for mut volume in volumes {
        let home = draft.node(&volume.node);
        let is_safe = home.is_some_and(|node| node.status.state == NodeState::Ready)
            && volume.data == VolumeData::Present
            && volume.moving.is_none();
        let is_waiting = volume.old_copies.iter().any(|copy| copy.expires.is_none());
        let runs = is_waiting
            && live_tasks(draft, &volume.node, &volume.name)
                .any(|task| task.status.state == TaskState::Running);
        (volume.old_copies).retain(|copy| draft.node(&copy.node).is_some());
        for copy in volume
            .old_copies
            .iter_mut()
            .filter(|copy| !copy.is_replaced)
        {
            if is_safe && runs {
                copy.expires.get_or_insert(now + RETENTION);
            }
            copy.is_due = is_safe && copy.expires.is_some_and(|at| at <= now);
            wakes.extend(copy.expires.filter(|at| *at > now));
        }
        if !draft.is_full() {
            draft.put_volume(volume);
        }
    }
    wakes.into_iter().min()
}
