//! The drain barrier: the graceful stop of a task after scaling down, an update, a node drain or
//! the removal of its service.
//!
//! A task that takes connections is stopped in two writes. The first marks it as *draining*, so
//! that nodes send it no new connections. The second changes its desired state, when every node
//! that may send it connections has programmed the first, or after a timeout. The agent sends the
//! stop signal only then, and the task finishes its connections in its grace period.
//!
//! A proxy that addresses tasks learns of the first write from the API. The label
//! [`traffic::STOP_DELAY`] delays the second until it has.

pub(crate) mod programmed;

use alloc::{
    borrow::ToOwned as _,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    id::{NetworkId, NodeId, TaskId},
    labels::traffic,
    store::Draft,
    time::Timestamp,
    types::{
        Condition, ConditionKind, Node, NodeState, Task, TaskState, TaskStatus,
        transition::{self, Component},
    },
};

use super::{
    Reconciled,
    barrier::programmed::{Programmed, Wait},
};

/// Stops tasks in one pass over a service, and collects what they wait for.
#[derive(Debug)]
pub(super) struct Barrier<'p> {
    programmed: &'p Programmed,
    /// The nodes of a network that have not reached an index. Tasks that began to drain together
    /// share the result, so removing a large service does not cost the square of its size.
    waits: BTreeMap<(NetworkId, u64), Option<Wait>>,
    /// When the first task is stopped in any case.
    until: Option<Timestamp>,
}

impl<'p> Barrier<'p> {
    pub(super) fn new(programmed: &'p Programmed) -> Self {
        Self {
            programmed,
            waits: BTreeMap::new(),
            until: None,
        }
    }

    /// Takes a task out of traffic, and sets its desired state when it gets no new connections.
    pub(super) fn stop(&mut self, draft: &mut Draft<'_>, id: &TaskId, desired: TaskState) {
        let Some(task) = draft.task(id) else {
            return;
        };
        if !task.is_wanted() || !takes_traffic(draft, task) {
            return stop_now(draft, id, desired);
        }
        if !task.draining {
            // The commit of the mark triggers the next pass.
            return draft.edit_task(id, |task| task.draining = true);
        }
        let (index, drained) = self.programmed.mark(task);
        let delay = stop_delay(draft, task).saturating_sub(drained);
        let rest = timeout(draft, task).saturating_sub(drained);
        // The sessions report their progress only to a wait, so that begins during the delay.
        let late = self.late(draft, task, index);
        if !delay.is_zero() {
            return self.wake_at(draft.now() + delay);
        }
        if !late.is_empty() {
            if !rest.is_zero() {
                return self.wake_at(draft.now() + rest);
            }
            let nodes = names(draft, &late);
            let text = format!("stopped while it may still have got new connections from {nodes}");
            let problem = Condition::new(ConditionKind::DrainUnacknowledged, text);
            draft.edit_task(id, |task| {
                if task.status.err.is_empty() {
                    task.status.set_conditions([problem]);
                }
            });
        }
        stop_now(draft, id, desired);
    }

    fn wake_at(&mut self, at: Timestamp) {
        self.until = self.until.into_iter().chain([at]).min();
    }

    /// The nodes that may still send connections to a task.
    fn late(&mut self, draft: &Draft<'_>, task: &Task, index: u64) -> Vec<&Wait> {
        let keys = task.attachments.iter();
        let keys = keys.map(|attachment| (attachment.network.clone(), index));
        for key in keys.clone() {
            let wait = |(network, _): &_| self.programmed.wait(senders(draft, network), index);
            self.waits.entry(key).or_insert_with_key(wait);
        }
        keys.filter_map(|key| self.waits[&key].as_ref()).collect()
    }

    /// What is left to wait for. `wake` is when the service needs a pass for other reasons.
    pub(super) fn settled(self, wake: Option<Timestamp>) -> Reconciled {
        Reconciled {
            wake: wake.into_iter().chain(self.until).min(),
            waits: self.waits.into_values().flatten().collect(),
        }
    }
}

fn timeout(draft: &Draft<'_>, task: &Task) -> Duration {
    let service = draft.service(&task.service);
    traffic::drain_timeout(service.map(|service| &service.spec.annotations.labels))
}

fn stop_delay(draft: &Draft<'_>, task: &Task) -> Duration {
    let service = draft.service(&task.service);
    service.map_or_default(|service| traffic::stop_delay(&service.spec.annotations.labels))
}

/// Whether nodes or a proxy may be sending connections to the task.
fn takes_traffic(draft: &Draft<'_>, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && (!task.attachments.is_empty() || !stop_delay(draft, task).is_zero())
        && draft.node(&task.node).is_some_and(is_up)
}

fn is_up(node: &Node) -> bool {
    node.status.state != NodeState::Down
}

/// The nodes that may send connections on a network: those with a task or a standalone container
/// on it. Every node carries the ingress network.
pub(super) fn senders(draft: &Draft<'_>, network: &NetworkId) -> Vec<NodeId> {
    let ingress = draft.ingress_network().map(|network| &network.id);
    let nodes: BTreeSet<&NodeId> = if Some(network) == ingress {
        draft.nodes().map(|node| &node.id).collect()
    } else {
        draft.nodes_on(network)
    };
    let up = nodes
        .into_iter()
        .filter(|id| draft.node(id).is_some_and(is_up));
    up.cloned().collect()
}

/// The nodes by their hostnames, the first few of them.
fn names(draft: &Draft<'_>, waits: &[&Wait]) -> String {
    const NAMED: usize = 5;
    let nodes: BTreeSet<&NodeId> = waits.iter().flat_map(|wait| &wait.nodes).collect();
    let name = |id: &&NodeId| {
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
