//! Ejections: tasks that get no new connections from some nodes, because they refuse them or do not
//! reply. They are shown in the tasks' errors, and computed on request from the agents' reports.

use alloc::{
    borrow::ToOwned as _,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use swarm_model::{
    id::TaskId,
    requests::port_conflicts::{is_up, name, some},
    store::Store,
    types::{Condition, ConditionKind, Task, TaskState},
};

/// For each ejected task its causes, and the names of the nodes that have found each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ejections {
    tasks: BTreeMap<TaskId, BTreeMap<String, BTreeSet<String>>>,
}

impl Ejections {
    /// Finds them.
    pub fn find(store: &Store) -> Self {
        let mut found = Self::default();
        for node in store.nodes().filter(|node| is_up(node)) {
            for ejection in node.description.iter().flat_map(|it| &it.ejections) {
                let cause = if ejection.is_silent {
                    "its node does not reply".to_owned()
                } else {
                    format!("port {} refuses", ejection.port)
                };
                let causes = found.tasks.entry(ejection.task.clone()).or_default();
                causes
                    .entry(cause)
                    .or_default()
                    .insert(name(node).to_owned());
            }
        }
        found
    }

    /// The task with an error if it runs and is ejected.
    pub fn shown_in(&self, mut task: Task) -> Task {
        if let Some(ejected) = self.of(&task) {
            let ejected = Condition::new(ConditionKind::Ejected, ejected);
            task.status.edit_conditions(|all| all.insert(0, ejected));
        }
        task
    }

    /// Why a task that runs is ejected, and by which nodes.
    pub(super) fn of(&self, task: &Task) -> Option<String> {
        let runs = task.status.state == TaskState::Running && task.is_wanted();
        let causes = self.tasks.get(&task.id).filter(|_| runs)?;
        let text = |(cause, nodes): (&String, &BTreeSet<String>)| {
            let nodes: Vec<String> = nodes.iter().cloned().collect();
            format!("ejected: {cause} (by {})", some(&nodes))
        };
        Some(causes.iter().map(text).collect::<Vec<_>>().join("; "))
    }
}
