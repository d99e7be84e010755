//! The store index that each node's kernel has programmed. The barrier uses it to find out whether
//! every node that may send a task connections has seen it draining.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use swarm_model::{
    id::{NodeId, TaskId},
    store::Store,
    types::Task,
};

/// Nodes that have to reach a state of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    /// Index of the state.
    pub(crate) index: u64,
    /// The nodes that have not reached it yet.
    pub(crate) nodes: Vec<NodeId>,
}

/// The states that the nodes' kernels reflect. What a kernel has stays true when its agent or the
/// agent's session ends.
#[derive(Debug, Default)]
pub(crate) struct Programmed {
    nodes: BTreeMap<NodeId, u64>,
    /// Whether a node has advanced since the last call of [`Self::take_advanced`].
    advanced: bool,
    /// For each task that drains: the index of a state in which it does, and the uptime at which
    /// this leader first saw that. The task's own version and time would not do, because every
    /// report about it changes them, and because the clock may be set.
    marks: BTreeMap<TaskId, (u64, Duration)>,
    /// The manager's uptime in the present step.
    uptime: Duration,
}

impl Programmed {
    pub(crate) fn begin_step(&mut self, uptime: Duration) {
        self.uptime = uptime;
    }

    /// Notes whether a task drains; `None` for one that was deleted.
    pub(crate) fn note_task(&mut self, id: &TaskId, task: Option<&Task>) {
        match task.filter(|task| task.draining && task.is_wanted()) {
            Some(task) => {
                let mark = (task.meta.version.0, self.uptime);
                self.marks.entry(id.clone()).or_insert(mark);
            }
            None => drop(self.marks.remove(id)),
        }
    }

    /// Forgets tasks whose deletion was missed.
    pub(crate) fn forget_deleted_tasks(&mut self, store: &Store) {
        self.marks.retain(|id, _| store.task(id).is_some());
    }

    /// The state that nodes have to reach for a task that drains, and for how long it has drained.
    pub(in crate::orchestrator) fn mark(&self, task: &Task) -> (u64, Duration) {
        let unseen = (task.meta.version.0, self.uptime);
        let (index, since) = self.marks.get(&task.id).copied().unwrap_or(unseen);
        (index, self.uptime.saturating_sub(since))
    }

    /// Notes that a node's kernel reflects the store at `index`.
    pub(crate) fn note(&mut self, node: &NodeId, index: u64) {
        if self.reached(node) < index {
            self.nodes.insert(node.clone(), index);
            self.advanced = true;
        }
    }

    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.nodes.remove(node);
    }

    pub(crate) fn take_advanced(&mut self) -> bool {
        core::mem::take(&mut self.advanced)
    }

    /// The last index that a node has acknowledged to this leader; 0 if there is none.
    pub(crate) fn reached(&self, node: &NodeId) -> u64 {
        self.nodes.get(node).copied().unwrap_or(0)
    }

    /// What is left to wait for until these nodes have reached the state at `index`; `None` if they
    /// all have.
    pub(crate) fn wait(&self, mut nodes: Vec<NodeId>, index: u64) -> Option<Wait> {
        nodes.retain(|node| self.reached(node) < index);
        (!nodes.is_empty()).then_some(Wait { index, nodes })
    }

    /// Whether a wait is over. It forgets the nodes that are found to have reached its state, so
    /// that checking it after each acknowledgement does not cost the square of their number.
    pub(crate) fn is_over(&self, wait: &mut Wait) -> bool {
        let is_late = |node: &NodeId| self.reached(node) < wait.index;
        let last = wait.nodes.iter().rposition(is_late);
        wait.nodes.truncate(last.map_or(0, |last| last + 1));
        last.is_none()
    }
}
