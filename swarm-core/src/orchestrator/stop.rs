//! The planned end of a task, whatever its cause: scaling down, an update, a drained node, a removed service.
//!
//! A task that takes connections is stopped in two writes. The first marks it as *draining*, so that nodes send it no new
//! connections. The second changes its desired state, when every node that may send it connections has programmed the first, or
//! after a timeout. The agent sends the stop signal only then, and the task finishes its connections in its grace period.

use alloc::{borrow::ToOwned as _, collections::BTreeSet, format, string::String, vec::Vec};
use core::time::Duration;

use super::programmed::{Programmed, Wait};
use crate::{
    id::{NodeId, TaskId},
    model::{
        Node, NodeState, Task, TaskState, TaskStatus,
        transition::{self, Component},
    },
    store::Draft,
    time::Timestamp,
    traffic::Rules,
};

/// Longest time that a task drains before it is stopped, unless its service names another. An agent that restarts acknowledges within a second or two. A node that is
/// down is not waited for.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Begin of the error in the status of a task that was stopped before all nodes had acknowledged.
pub(crate) const NOT_ACKNOWLEDGED: &str =
    "stopped while it may still have got new connections from";

/// What a task waits for that is to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Drain {
    /// It is stopped then in any case.
    pub(super) until: Timestamp,
    /// The nodes that have not acknowledged yet. `None` while the mark itself is not committed.
    pub(super) wait: Option<Wait>,
}

/// Takes a task out of traffic, and sets its desired state when it gets no new connections. Returns what it waits for until then.
pub(super) fn stop(
    draft: &mut Draft<'_>,
    id: &TaskId,
    desired: TaskState,
    programmed: &Programmed,
) -> Option<Drain> {
    let task = draft.task(id)?;
    if !task.is_wanted() || !takes_traffic(draft, task) {
        stop_now(draft, id, desired);
        return None;
    }
    let timeout = timeout(draft, task);
    if !task.draining {
        draft.edit_task(id, |task| task.draining = true);
        let until = draft.now() + timeout;
        return Some(Drain { until, wait: None });
    }
    if let Some(wait) = programmed.wait(senders(draft, task), task.meta.version.0) {
        let marked_at = task.meta.updated_at;
        if let Some(until) = draft.now().end_of_pause(marked_at, timeout) {
            let wait = Some(wait);
            return Some(Drain { until, wait });
        }
        let problem = format!("{NOT_ACKNOWLEDGED} {}", names(draft, &wait.nodes));
        draft.edit_task(id, |task| {
            if task.status.err.is_empty() {
                task.status.err = problem;
            }
        });
    }
    stop_now(draft, id, desired);
    None
}

fn timeout(draft: &Draft<'_>, task: &Task) -> Duration {
    let service = draft.service(&task.service);
    let rules = service.and_then(|service| Rules::read(&service.spec.annotations.labels).ok());
    rules
        .and_then(|rules| rules.drain_timeout)
        .unwrap_or(DRAIN_TIMEOUT)
}

/// Whether nodes may be sending connections to the task.
fn takes_traffic(draft: &Draft<'_>, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && !task.attachments.is_empty()
        && draft.node(&task.node).is_some_and(is_up)
}

fn is_up(node: &Node) -> bool {
    node.status.state != NodeState::Down
}

/// The nodes that may send connections to the task: those with a task on one of its networks. Every node carries the ingress network.
fn senders(draft: &Draft<'_>, task: &Task) -> Vec<NodeId> {
    let ingress = draft.ingress_network().map(|network| &network.id);
    let mut nodes: BTreeSet<&NodeId> = BTreeSet::new();
    for attachment in &task.attachments {
        if Some(&attachment.network) == ingress {
            nodes.extend(draft.nodes().map(|node| &node.id));
        } else {
            let live = draft.tasks_on(&attachment.network).filter(|task| {
                task.status.state >= TaskState::Assigned && !task.status.state.is_terminal()
            });
            nodes.extend(live.map(|task| &task.node));
        }
    }
    let up = nodes
        .into_iter()
        .filter(|id| draft.node(id).is_some_and(is_up));
    up.cloned().collect()
}

/// The nodes by their hostnames, the first few of them.
fn names(draft: &Draft<'_>, nodes: &[NodeId]) -> String {
    const NAMED: usize = 5;
    let name = |id: &NodeId| {
        let description = draft.node(id).and_then(|node| node.description.as_ref());
        description.map_or_else(|| id.as_str().to_owned(), |found| found.hostname.clone())
    };
    let named: Vec<String> = nodes.iter().take(NAMED).map(name).collect();
    let named = named.join(", ");
    match nodes.len().saturating_sub(NAMED) {
        0 => named,
        others => format!("{named} and {others} more nodes"),
    }
}

/// Sets the desired state. A task that has no node yet ends at once.
fn stop_now(draft: &mut Draft<'_>, id: &TaskId, desired: TaskState) {
    let Some(task) = draft.task(id).filter(|task| task.desired_state < desired) else {
        return;
    };
    let mut task = task.clone();
    task.desired_state = desired;
    let ended = TaskStatus {
        timestamp: draft.now(),
        state: TaskState::Shutdown,
        message: "shutdown".to_owned(),
        ..task.status.clone()
    };
    // The agent reports the end of a placed task; the transition table refuses this step for it.
    if transition::allowed(Component::Orchestrator, task.status.state, ended.state) {
        task.status = ended;
    }
    draft.put_task(task);
}
