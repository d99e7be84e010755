//! When a task gets its stop signal, no node that has acknowledged its end chooses it for new
//! connections. Nodes that were late are named in the task's status, and nodes that are down are
//! not waited for.

use std::collections::BTreeMap;

use swarm_model::{
    assignments::{self, Assignment, Assignments, Phase},
    id::NodeId,
    store::{Event, Object, Store},
    types::{Node, NodeState, Task, TaskState},
};

/// Checks the changes of an entry that was just applied to `store`.
pub(crate) fn check(
    store: &Store,
    events: &[Event],
    programmed: &BTreeMap<NodeId, Assignments>,
) -> Result<(), String> {
    for task in events.iter().filter_map(|event| released(store, event)) {
        for node in store.nodes() {
            if let Some(programmed) = programmed.get(&node.id) {
                check_node(store, task, node, programmed)?;
            }
        }
    }
    Ok(())
}

/// The task, if this change ends its drain because all nodes have acknowledged.
fn released<'e>(store: &Store, event: &'e Event) -> Option<&'e Task> {
    let Event::Updated {
        old: Object::Task(old),
        new: Object::Task(new),
    } = event
    else {
        return None;
    };
    let is_up = store
        .node(&new.node)
        .is_some_and(|node| node.status.state != NodeState::Down);
    let runs = new.status.state == TaskState::Running && is_up;
    (old.is_wanted() && !new.is_wanted() && runs && new.status.err.is_empty()).then_some(new)
}

/// Checks what a node has programmed at the moment at which the task is released.
fn check_node(
    store: &Store,
    task: &Task,
    node: &Node,
    programmed: &Assignments,
) -> Result<(), String> {
    let is_live = |client: &&Task| {
        store
            .task(&client.id)
            .is_some_and(|known| !known.status.state.is_terminal())
    };
    let clients = assignments::tasks(programmed).filter(is_live);
    let attachments = clients
        .flat_map(|client| &client.attachments)
        .chain(&node.attachment);
    let networks: Vec<_> = attachments.map(|attachment| &attachment.network).collect();
    let chooses = programmed.values().any(|item| {
        matches!(item, Assignment::Endpoint(endpoint)
            if endpoint.task.as_ref() == Some(&task.id) && (endpoint.phase() == Phase::Serving || endpoint.health_unknown) && networks.contains(&&endpoint.network))
    });
    if chooses && node.status.state != NodeState::Down {
        return Err(format!(
            "task {} is stopped while node {} sends it new connections",
            task.id, node.id
        ));
    }
    Ok(())
}
