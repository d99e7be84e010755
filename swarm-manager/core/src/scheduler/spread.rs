//! Ranks nodes. Tasks are spread evenly over the values of the spread preferences; among equal
//! nodes the one with the fewest tasks of the service is best, then the one with the fewest tasks.
//! Nodes where the service failed often come last in their branch, and sick nodes last of all.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use swarm_model::{
    constraint,
    id::NodeId,
    limits::MAX_PREFERENCES,
    time::Timestamp,
    types::{Node, Task},
};

use super::placements::Placements;

/// Position of a node among the nodes of one branch; the smallest is best.
type Rank = (u64, u64, u64, NodeId);

/// The candidates for the tasks of one group, best first.
pub(crate) struct Ranking {
    ranks: BTreeMap<NodeId, (Vec<String>, Rank)>,
    root: Branch,
    /// The nodes that get a task only when `root` has none left.
    avoided: BTreeSet<NodeId>,
    last_resort: Branch,
}

/// Nodes with the same values of the preferences so far.
#[derive(Default)]
struct Branch {
    /// Tasks of the service in this branch.
    tasks: u64,
    nodes: BTreeSet<Rank>,
    branches: BTreeMap<String, Self>,
}

impl Ranking {
    pub(crate) fn new(
        task: &Task,
        nodes: &[&Node],
        avoided: &BTreeSet<NodeId>,
        placements: &Placements,
        now: Timestamp,
    ) -> Self {
        let mut ranking = Self {
            ranks: BTreeMap::new(),
            root: Branch::default(),
            avoided: avoided.clone(),
            last_resort: Branch::default(),
        };
        for node in nodes {
            // Each preference is a level of recursion, and earlier releases stored any number.
            let keys = task.spec.placement.spread.iter().take(MAX_PREFERENCES);
            let path: Vec<String> = keys.map(|key| constraint::node_value(key, node)).collect();
            let usage = placements.usage(&node.id);
            let rank = (
                placements.failures(task, &node.id, now),
                usage.of_service(&task.service),
                usage.tasks,
                node.id.clone(),
            );
            ranking.tree(&node.id).insert(&path, rank.clone(), rank.1);
            ranking.ranks.insert(node.id.clone(), (path, rank));
        }
        ranking
    }

    fn tree(&mut self, node: &NodeId) -> &mut Branch {
        if self.avoided.contains(node) {
            &mut self.last_resort
        } else {
            &mut self.root
        }
    }

    /// The best node.
    pub(crate) fn best(&self) -> Option<NodeId> {
        self.root
            .best()
            .or_else(|| self.last_resort.best())
            .map(|rank| rank.3.clone())
    }

    /// Removes a node that cannot take another task.
    pub(super) fn remove(&mut self, node: &NodeId) {
        if let Some((path, rank)) = self.ranks.remove(node) {
            self.tree(node).remove(&path, &rank);
        }
    }

    /// Lowers the rank of a node that got a task.
    pub(crate) fn placed(&mut self, node: &NodeId) {
        if let Some((path, rank)) = self.ranks.remove(node) {
            self.tree(node).remove(&path, &rank);
            let next = (
                rank.0,
                rank.1.saturating_add(1),
                rank.2.saturating_add(1),
                rank.3,
            );
            self.tree(node).insert(&path, next.clone(), 1);
            self.ranks.insert(node.clone(), (path, next));
        }
    }
}

impl Branch {
    fn insert(&mut self, path: &[String], rank: Rank, tasks: u64) {
        self.tasks = self.tasks.saturating_add(tasks);
        match path.split_first() {
            Some((value, rest)) => {
                let branch = self.branches.entry(value.clone()).or_default();
                branch.insert(rest, rank, tasks);
            }
            None => drop(self.nodes.insert(rank)),
        }
    }

    /// Removes a node. Its tasks still run in this branch and stay counted.
    fn remove(&mut self, path: &[String], rank: &Rank) {
        match path.split_first() {
            Some((value, rest)) => {
                if let Some(branch) = self.branches.get_mut(value) {
                    branch.remove(rest, rank);
                }
            }
            None => drop(self.nodes.remove(rank)),
        }
    }

    fn best(&self) -> Option<&Rank> {
        if self.branches.is_empty() {
            return self.nodes.first();
        }
        let mut by_load: Vec<(&u64, &Self)> = self
            .branches
            .values()
            .map(|branch| (&branch.tasks, branch))
            .collect();
        by_load.sort_by_key(|(tasks, _branch)| **tasks);
        by_load
            .into_iter()
            .find_map(|(_tasks, branch)| branch.best())
    }
}
