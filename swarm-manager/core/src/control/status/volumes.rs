//! The moves of volumes in the status of their nodes and tasks.

use alloc::{string::String, vec::Vec};

use swarm_model::{
    store::Store,
    types::{Node, Task},
    volumes::{node_warnings, task_warnings},
};

/// The node with the moves of its volumes in the text of its status.
pub fn with_volume_moves(store: &Store, mut node: Node) -> Node {
    append(&mut node.status.message, node_warnings(store, &node.id));
    node
}

/// The task with what it runs without, or waits for, in its error.
pub(super) fn with_volumes(store: &Store, mut task: Task) -> Task {
    let warnings = task_warnings(store, &task);
    append(&mut task.status.err, warnings);
    task
}

pub(super) fn append(text: &mut String, parts: Vec<String>) {
    for part in parts {
        if !text.is_empty() {
            text.push_str("; ");
        }
        text.push_str(&part);
    }
}
