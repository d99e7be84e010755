//! Port conflicts: published ports that a host process has bound. The process keeps the port, so
//! connections to it on that node do not reach the service. A conflict is shown in the errors of
//! the service's tasks, in the node's status, and as a warning when the service is created or
//! updated. It is computed on request from the agents' reports.

use alloc::{
    borrow::ToOwned as _,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use crate::{
    store::Store,
    types::{
        Condition, ConditionKind, HeldPort, Node, NodeNetwork, NodeState, PortConfig, PublishMode,
        ServiceSpec, Task, TaskState,
    },
};

/// Ports that one message lists; the others are counted.
const LISTED: usize = 8;

/// Ports of the routing mesh that host processes have bound, with the names of the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortConflicts {
    nodes: BTreeMap<HeldPort, Vec<String>>,
}

impl PortConflicts {
    /// Finds them.
    pub fn find(store: &Store) -> Self {
        let mut found = Self::default();
        for node in store.nodes().filter(|node| is_up(node)) {
            for held in of_node(node) {
                if store.port_holder(held.protocol, held.port).is_some() {
                    let nodes = found.nodes.entry(*held).or_default();
                    nodes.push(name(node).to_owned());
                }
            }
        }
        found
    }

    /// The task with an error if it runs and one of its published ports does not lead to it
    /// everywhere.
    pub fn shown_in(&self, store: &Store, mut task: Task) -> Task {
        let runs = task.status.state == TaskState::Running && task.is_wanted();
        if runs {
            let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
            let here = store.node(&task.node);
            let held_here: BTreeSet<_> = here.into_iter().flat_map(of_node).collect();
            let problems = ports.filter_map(|port| {
                self.problem(&task, port, here.filter(|_| held_here.contains(&key(port))))
            });
            let text = listed(problems.collect());
            if !text.is_empty() {
                let conflict = Condition::new(ConditionKind::PortConflict, text);
                task.status.edit_conditions(|all| all.insert(0, conflict));
            }
        }
        task
    }

    /// `holder`: the task's node, if a host process there has bound the port.
    fn problem(&self, task: &Task, port: &PortConfig, holder: Option<&Node>) -> Option<String> {
        let held = key(port);
        let nodes = match port.publish_mode {
            PublishMode::Ingress => self.nodes.get(&held)?.clone(),
            // The process may be the task's own.
            PublishMode::Host if task.spec.node_network == Some(NodeNetwork::Host) => return None,
            PublishMode::Host => [name(holder?).to_owned()].into(),
        };
        Some(format!("port {held} in use on {}", some(&nodes)))
    }
}

/// The node with its port conflicts in its status message.
pub fn with_port_conflicts(store: &Store, mut node: Node) -> Node {
    let mut of_tasks: BTreeMap<HeldPort, Option<&String>> =
        of_node(&node).iter().map(|held| (*held, None)).collect();
    let here = store.tasks_of_node(&node.id).filter(|task| {
        !task.status.state.is_terminal() && task.spec.node_network != Some(NodeNetwork::Host)
    });
    for task in here {
        for port in task.host_ports() {
            if let Some(service) = of_tasks.get_mut(&key(port)) {
                service.get_or_insert(&task.service_annotations.name);
            }
        }
    }
    let taken = of_node(&node).iter().filter_map(|held| {
        let meshed = store.port_holder(held.protocol, held.port);
        let meshed = meshed.map(|service| &service.spec.annotations.name);
        let service = meshed.or_else(|| *of_tasks.get(held)?)?;
        Some(format!("{held} of service {service}"))
    });
    let taken: Vec<String> = taken.collect();
    if !taken.is_empty() {
        let text = format!(
            "a process of this node has published port {}",
            listed(taken)
        );
        node.status
            .add_conditions([Condition::new(ConditionKind::PortConflict, text)]);
    }
    node
}

/// Warnings about port conflicts, for the client that creates or updates a service.
pub fn port_warnings(spec: &ServiceSpec, nodes: &[Node]) -> Vec<String> {
    let ports = spec.endpoint.as_ref().map_or(&[][..], |spec| &spec.ports);
    if spec.task.node_network == Some(NodeNetwork::Host) {
        return first_warnings(ports.iter().filter_map(discarded));
    }
    let mut holders = BTreeMap::<HeldPort, Vec<String>>::new();
    for node in nodes.iter().filter(|node| is_up(node)) {
        for held in of_node(node) {
            holders
                .entry(*held)
                .or_default()
                .push(name(node).to_owned());
        }
    }
    let warning = |port: &PortConfig| {
        let held = key(port);
        Some(format!(
            "WARNING: port {held} is in use by a process on {}: connections to it there do not reach the service",
            some(holders.get(&held)?)
        ))
    };
    first_warnings(ports.iter().filter_map(warning))
}

/// A range may have thousands of ports with the same warning.
fn first_warnings(mut all: impl Iterator<Item = String>) -> Vec<String> {
    let mut first: Vec<String> = all.by_ref().take(LISTED).collect();
    let more = all.count();
    if more > 0 {
        first.push(format!("WARNING: the same is true of {more} more ports"));
    }
    first
}

/// On the network `host`, tasks are reached at their own ports, and a process that has such a port
/// may be theirs.
fn discarded(port: &PortConfig) -> Option<String> {
    let (published, target) = (port.published_port, port.target_port);
    (published != 0 && published != target).then(|| {
        format!(
            "WARNING: published ports are discarded when using host network mode: port {published} does not lead to port {target}"
        )
    })
}

fn key(port: &PortConfig) -> HeldPort {
    HeldPort {
        port: port.published_port,
        protocol: port.protocol,
    }
}

pub fn is_up(node: &Node) -> bool {
    node.status.state != NodeState::Down
}

fn of_node(node: &Node) -> &[HeldPort] {
    let description = node.description.as_ref();
    description.map_or(&[], |found| found.held_ports.as_slice())
}

pub fn name(node: &Node) -> &str {
    let description = node.description.as_ref();
    description.map_or(node.id.as_str(), |found| &found.hostname)
}

/// `node a`, or `node a and 2 others`.
pub fn some(nodes: &[String]) -> String {
    let first = nodes.first().map_or("", String::as_str);
    match nodes.len() {
        0 | 1 => format!("node {first}"),
        2 => format!("node {first} and 1 other"),
        count => format!("node {first} and {} others", count - 1),
    }
}

fn listed(mut all: Vec<String>) -> String {
    let more = all.len().saturating_sub(LISTED);
    all.truncate(LISTED);
    if more > 0 {
        all.push(format!("and {more} more"));
    }
    all.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_truncated() {
        let all: Vec<String> = (0..12).map(|number| format!("{number}")).collect();
        assert_eq!(listed(all), "0, 1, 2, 3, 4, 5, 6, 7, and 4 more");
    }
}
