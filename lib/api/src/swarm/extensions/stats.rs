//! Our own route for what nodes and tasks use of CPU and memory.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
pub use swarm_model::agent_call::TaskUsage;
use swarm_model::{agent_call::ReplyItem, types::Node};

use super::volume_home::hostname;
use crate::traffic::{Failure, OfNode};

/// `GET`: [`Stats`].
pub const PATH: &str = "/swarm.v1/stats";
/// The parameter with names or identifiers of nodes, separated by commas. The default is all.
pub const NODES: &str = "nodes";
/// The same for services.
pub const SERVICES: &str = "services";
/// The parameter that has each task listed.
pub const TASKS: &str = "tasks";

/// One reading.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Stats {
    /// Ordered by hostname.
    pub nodes: Vec<NodeUsage>,
    /// Those with a running task, ordered by name.
    pub services: Vec<ServiceUsage>,
    /// Ordered by service and slot.
    pub tasks: Vec<OfNode<TaskUsage>>,
    /// The nodes whose figures are missing.
    pub failures: Vec<OfNode<Failure>>,
    /// `failures` as text.
    pub warning: Option<String>,
}

/// A host, and the sum of all its tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeUsage {
    /// The hostname.
    pub node: String,
    /// The identifier.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The CPU that all its processes use, in billionths of a core.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: u64,
    /// The CPU that it has.
    #[serde(rename = "TotalNanoCPUs")]
    pub total_nano_cpus: u64,
    /// The memory in use, without what the kernel can reclaim.
    pub memory_bytes: u64,
    /// The memory that it has.
    pub total_memory_bytes: u64,
    /// The space in use on the file system of its state directory.
    pub disk_bytes: u64,
    /// The size of that file system.
    pub total_disk_bytes: u64,
    /// The number of running tasks.
    pub tasks: u64,
    /// Their CPU.
    #[serde(rename = "TaskNanoCPUs")]
    pub task_nano_cpus: u64,
    /// Their memory.
    pub task_memory_bytes: u64,
}

/// The sum of a service's tasks on the selected nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceUsage {
    /// The identifier.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The name.
    pub service: String,
    /// The number of running tasks.
    pub tasks: u64,
    /// Their CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: u64,
    /// Their memory.
    pub memory_bytes: u64,
}

impl Stats {
    /// Merges the replies of nodes. `services` are identifiers, and none means all.
    pub fn new(
        replies: &[(Node, Vec<ReplyItem>)],
        services: &BTreeSet<String>,
        lists_tasks: bool,
    ) -> Self {
        let is_wanted = |id: &String| services.is_empty() || services.contains(id);
        let (mut stats, mut sums) = (Self::default(), BTreeMap::<_, Vec<_>>::new());
        for (node, items) in replies {
            let usage = NodeUsage::new(node, items);
            for task in tasks(items).filter(|task| is_wanted(&task.service_id)) {
                let key = (&task.service, &task.service_id);
                sums.entry(key).or_default().push(task);
                stats.tasks.extend(lists_tasks.then(|| OfNode {
                    node: usage.node.clone(),
                    row: task.clone(),
                }));
            }
            stats.nodes.push(usage);
        }
        // The length puts slot 9 before slot 10.
        stats.tasks.sort_by_cached_key(|OfNode { row, .. }| {
            (row.service.clone(), row.name.len(), row.name.clone())
        });
        for ((service, id), tasks) in sums {
            let [tasks, nano_cpus, memory_bytes] = sum(tasks.into_iter());
            stats.services.push(ServiceUsage {
                service_id: id.clone(),
                service: service.clone(),
                tasks,
                nano_cpus,
                memory_bytes,
            });
        }
        stats
    }
}

impl NodeUsage {
    fn new(node: &Node, items: &[ReplyItem]) -> Self {
        let host = items.iter().find_map(|item| {
            let ReplyItem::HostUsage(host) = item else {
                return None;
            };
            Some(host.clone())
        });
        let host = host.unwrap_or_default();
        let [tasks, task_nano_cpus, task_memory_bytes] = sum(tasks(items));
        Self {
            node: hostname(node),
            node_id: node.id.to_string(),
            nano_cpus: host.nano_cpus,
            total_nano_cpus: host.total_nano_cpus,
            memory_bytes: host.memory_bytes,
            total_memory_bytes: host.total_memory_bytes,
            disk_bytes: host.disk_bytes,
            total_disk_bytes: host.total_disk_bytes,
            tasks,
            task_nano_cpus,
            task_memory_bytes,
        }
    }
}

fn tasks(items: &[ReplyItem]) -> impl Iterator<Item = &TaskUsage> {
    items.iter().filter_map(|item| {
        let ReplyItem::TaskUsage(task) = item else {
            return None;
        };
        Some(task)
    })
}

/// The number, CPU and memory of tasks. A node can report any figure.
fn sum<'a>(tasks: impl Iterator<Item = &'a TaskUsage>) -> [u64; 3] {
    tasks.fold([0; 3], |[count, cpu, memory], task| {
        [
            count + 1,
            task.nano_cpus.saturating_add(cpu),
            task.memory_bytes.saturating_add(memory),
        ]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_sums_all_its_tasks_and_a_service_those_of_all_nodes() {
        let task = |service: &str, slot: u64| {
            ReplyItem::TaskUsage(TaskUsage {
                name: format!("{service}.{slot}"),
                service_id: service.to_owned(),
                service: service.to_owned(),
                nano_cpus: slot,
                memory_bytes: 100 * slot,
                ..TaskUsage::default()
            })
        };
        let replies = [vec![task("web", 10), task("db", 1)], vec![task("web", 9)]];
        let replies = replies.map(|items| (Node::default(), items));
        let web = Stats::new(&replies, &["web".to_owned()].into(), true);
        let names: Vec<_> = web.tasks.iter().map(|task| &task.row.name).collect();
        assert_eq!(names, ["web.9", "web.10"]);
        let node = &web.nodes[0];
        assert_eq!(
            [node.tasks, node.task_nano_cpus, node.task_memory_bytes],
            [2, 11, 1_100]
        );
        let all = Stats::new(&replies, &BTreeSet::new(), false);
        let figures = |it: &ServiceUsage| [it.tasks, it.nano_cpus, it.memory_bytes];
        let sums: Vec<_> = all.services.iter().map(figures).collect();
        assert_eq!(sums, [[1, 1, 100], [2, 19, 1_900]]);
        assert_eq!((all.tasks, &all.services[1..]), (vec![], &*web.services));
    }
}
