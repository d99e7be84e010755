//! After the first delta of a resumed session, a node has the assignments that a snapshot would
//! have given it.

use swarm_model::{
    assignments::{Assignment, Assignments},
    id::NodeId,
    types::{Meta, TaskState, TaskStatus},
};

/// Checks what a node has after that delta.
pub(crate) fn check(
    node: &NodeId,
    held: &Assignments,
    snapshot: &Assignments,
) -> Result<(), String> {
    let mut keys = held.keys().chain(snapshot.keys());
    let of = |set: &Assignments, key| set.get(key).cloned().and_then(as_sent);
    match keys.find(|key| of(held, *key) != of(snapshot, *key)) {
        None => Ok(()),
        Some(key) => Err(format!(
            "node {node} has resumed with {:?}, and a snapshot has {:?}",
            held.get(key),
            snapshot.get(key)
        )),
    }
}

/// An item without what the agent notes by itself, and without what no session is sent again: the
/// states that the node has itself reported, and the tasks whose images it pulls before a move.
fn as_sent(mut item: Assignment) -> Option<Assignment> {
    if let Assignment::Service(service) = &mut item {
        service.former.clear();
        if service.removed {
            return None;
        }
    } else if let Assignment::Task(task) = &mut item {
        let has_run = task.status.state >= TaskState::Running;
        task.status = TaskStatus::default();
        if has_run {
            task.status.state = TaskState::Running;
        }
        (task.meta, task.started, task.draining) = (Meta::default(), None, false);
        // Only managers read it.
        task.set_missing_data(Vec::new());
    } else if let Assignment::Volume(volume) = &mut item {
        volume.tasks.clear();
    }
    Some(item)
}
