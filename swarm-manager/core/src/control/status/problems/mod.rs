//! What is wrong in the swarm, each with its cause. The leader computes the list on request, so
//! that no client has to read all tasks for it.

mod decisions;
mod services;
#[cfg(test)]
mod tests;

use alloc::{format, vec::Vec};
use core::time::Duration;

use swarm_model::{
    requests::{Problem, port_conflicts::name},
    store::Store,
    time::Timestamp,
    types::{Availability, Node, NodeState, Reachability, Volume, VolumeData, VolumePolicy},
    volumes::copies_warning,
};

use super::ejections::Ejections;

/// How long a task may take to start, or a node to connect, before that alone is a problem.
const GRACE: Duration = Duration::from_mins(1);

/// All problems, errors first. `nodes` are all nodes with the status that `node inspect` shows.
pub fn problems(store: &Store, nodes: &[Node], now: Timestamp) -> Vec<Problem> {
    let ejections = Ejections::find(store);
    let mut all = of_managers(nodes);
    all.extend(nodes.iter().filter_map(|node| of_node(node, now)));
    all.extend(store.volumes().filter_map(|it| of_volume(store, it)));
    for service in store.services() {
        all.extend(services::problems(store, service, &ejections, now));
        all.extend(decisions::problems(store, service, now));
    }
    all.sort_by_cached_key(|it| (!it.is_error, it.kind.clone(), it.name.clone()));
    all
}

fn subject(node: &Node) -> [&str; 3] {
    ["node", node.id.as_str(), name(node)]
}

fn of_managers(nodes: &[Node]) -> Vec<Problem> {
    let managers = nodes.iter().filter(|node| node.manager.is_some());
    let lost = managers.clone().filter(|node| {
        let manager = node.manager.as_ref();
        manager.is_some_and(|it| it.reachability == Reachability::Unreachable)
    });
    let all = managers.count();
    let (left, needed) = (all - lost.clone().count(), all / 2 + 1);
    let summary = format!("{left} of {all} managers reply, and the quorum is {needed}");
    let problem = |node| {
        Problem::new("quorum", subject(node), &summary).because("the leader cannot reach it")
    };
    lost.map(problem).collect()
}

fn of_node(node: &Node, now: Timestamp) -> Option<Problem> {
    let status = &node.status;
    let away = |summary| Problem {
        since: status.since,
        ..Problem::new("node-down", subject(node), summary)
    };
    let problem = match status.state {
        NodeState::Down => Problem {
            is_error: node.spec.availability != Availability::Drain,
            ..away("the node is down")
        },
        NodeState::Unknown | NodeState::Disconnected if now.since(status.since) >= GRACE => {
            away("the node is not connected")
        }
        NodeState::Ready if !status.message.is_empty() => {
            Problem::new("node-warning", subject(node), "the node has a warning")
        }
        NodeState::Unknown | NodeState::Disconnected | NodeState::Ready => return None,
    };
    Some(problem.because(&status.message))
}

/// A volume's record outlives its services, and is no problem then.
fn of_volume(store: &Store, volume: &Volume) -> Option<Problem> {
    let mut users = volume.users.iter();
    let is_used = users.any(|user| store.service_by_name(&user.service).is_some());
    if !is_used || volume.policy() == VolumePolicy::Cache || volume.data == VolumeData::Shared {
        return None;
    }
    let (name, home) = (volume.name.as_str(), &volume.hostname);
    let state = store.node(&volume.node).map(|node| node.status.state);
    let summary = if volume.is_lost() {
        format!("its home {home} has left the swarm")
    } else if volume.data == VolumeData::Missing {
        format!("its data is missing on {home}")
    } else if state == Some(NodeState::Down) {
        format!("its home {home} is down")
    } else {
        let (cause, summary) = (copies_warning(store, volume)?, "its copy may lack data");
        return Some(Problem::new("volume-copies", ["volume", name, name], summary).because(cause));
    };
    Some(Problem {
        is_error: volume.policy().is_strict(),
        ..Problem::new("volume", ["volume", name, name], summary).because(&volume.message)
    })
}
