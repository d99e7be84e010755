//! The moves and standby copies of volumes in the status of their nodes and tasks.

use alloc::{format, string::String};

use swarm_model::{
    requests::{Word, node_argument},
    store::Store,
    time::Timestamp,
    types::{Condition, ConditionKind, Node, NodeState, Task, Volume},
    volumes::{mounted, node_warnings, task_warnings},
};

/// The node with the moves of its volumes in the text of its status.
pub fn with_volume_moves(store: &Store, mut node: Node) -> Node {
    node.status.add_conditions(node_warnings(store, &node.id));
    node
}

/// The task with what it runs without, or waits for, in its error.
pub(super) fn with_volumes(store: &Store, mut task: Task, now: Timestamp) -> Task {
    let mut warnings = task_warnings(store, &task);
    if task.node.is_empty() && task.is_wanted() {
        let mut mounts = mounted(&task).into_iter();
        warnings.extend(mounts.find_map(|mount| {
            let found = promotion(store, store.volume(&mount.name)?, now)?;
            let force = if found.needs_force { "--force " } else { "" };
            let text = format!(
                "{}: if the newer data is gone, use `volume adopt {force}{} {}`",
                found.copy,
                mount.name,
                Word(found.host)
            );
            Some(Condition::new(ConditionKind::VolumeWarning, text))
        }));
    }
    task.status.edit_conditions(|all| all.extend(warnings));
    task
}

/// A standby copy that `volume adopt` can promote.
pub(super) struct Promotion<'a> {
    /// A sentence with the copy's place and age.
    pub(super) copy: String,
    /// The copy's node, as the command names it.
    pub(super) host: &'a str,
    pub(super) needs_force: bool,
}

/// The standby copy of a volume whose home does not serve.
pub(super) fn promotion<'a>(
    store: &'a Store,
    volume: &Volume,
    now: Timestamp,
) -> Option<Promotion<'a>> {
    let is_served = volume.is_served_by(store.node(&volume.node));
    let standby = volume.standby.as_ref().filter(|_| !is_served)?;
    // Beside a service's own copy a promotion takes `--force`, which a home's return would not stop.
    if volume.other_copy(&standby.copy_node).is_some() {
        return None;
    }
    let holder = store.node(&standby.copy_node)?;
    // After a move to the standby's node, the copy is lost together with the home.
    if holder.id == volume.node && holder.status.state == NodeState::Down {
        return None;
    }
    let host = node_argument(store, holder);
    let age = standby.copy.as_ref()?.age(now);
    Some(Promotion {
        copy: format!("its standby copy on {host} is {age} old"),
        host,
        // The managers refuse even a forced promotion on a home that has its data again.
        needs_force: volume.node == standby.copy_node,
    })
}
