//! The orchestrators' view of a task's volumes: whether it stays on its node, or must stop.

use swarm_model::{
    id::NodeId,
    store::Draft,
    types::{MovePhase, Node, Task, TaskState, VolumeData},
    volumes::{followed, image_volume, mounted},
};

use super::{
    local_data::holding_data,
    placement::{is_displaced, ranked, stays},
};

/// What its volumes say about a task that has a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// Nothing.
    Free,
    /// It stays through a drain or a changed constraint, until its data has been copied.
    Stays,
    /// The task must stop: its data is elsewhere, or about to be sealed.
    Evicted,
}

/// See [`Hold`].
pub(crate) fn hold(draft: &Draft<'_>, task: &Task) -> Hold {
    if task.mounts().next().is_none() && image_volume(task).is_none() {
        return Hold::Free;
    }
    let is_evicted = followed(draft, task).iter().any(|(mount, policy)| {
        let Some(volume) = draft.volume(&mount.name).filter(|it| !it.node.is_empty()) else {
            return false;
        };
        if volume.node == task.node {
            let is_leaving = volume.phase() >= Some(MovePhase::Stopping);
            return is_leaving && task.status.state >= TaskState::Assigned;
        }
        // A new label stops nothing that runs.
        (policy.requires_home() && task.status.state < TaskState::Starting)
            || is_displaced(task, volume)
            || draft.node(&task.node).is_some_and(Node::is_replaced)
    });
    // A task that is bound to a node before the scheduler sees it.
    let is_misplaced = task.status.state < TaskState::Assigned
        && matches!(home_of(draft, task), Home::At(home) if home != task.node);
    if is_evicted || is_misplaced || has_replaced_data(draft, task) {
        Hold::Evicted
    } else if stays(draft, task) {
        Hold::Stays
    } else {
        Hold::Free
    }
}

/// Whether a restore has set aside the data that the task mounts, even if it does not follow it.
pub(crate) fn has_replaced_data(draft: &Draft<'_>, task: &Task) -> bool {
    let made = task.meta.older_spec.unwrap_or_default().0;
    let mut volumes = mounted(task)
        .into_iter()
        .filter_map(|it| draft.volume(&it.name));
    volumes.any(|it| it.node == task.node && Some(made) < it.restored_at)
}

/// Where the data of a slot is that waits for its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Home {
    /// None of its volumes has a home.
    Unknown,
    /// On this node.
    At(NodeId),
    /// The scheduler keeps its tasks with their data in any case.
    Enforced,
}

/// See [`Home`].
pub(crate) fn home_of(draft: &Draft<'_>, task: &Task) -> Home {
    let all = ranked(draft, task);
    let has_label = followed(draft, task)
        .iter()
        .any(|(_, policy)| policy.requires_home());
    if has_label || holding_data(draft, task).is_some() || all.iter().any(|it| it.is_required) {
        return Home::Enforced;
    }
    let mut own = all.iter().filter(|it| !it.is_taken && !it.node.is_empty());
    let found = own.find(|it| it.volume.data != VolumeData::Expected);
    found.map_or(Home::Unknown, |it| Home::At(it.node.clone()))
}

/// Whether the task is with its copy of each volume that it follows.
pub(crate) fn is_at_home(draft: &Draft<'_>, task: &Task) -> bool {
    ranked(draft, task).iter().all(|it| *it.node == task.node)
}
