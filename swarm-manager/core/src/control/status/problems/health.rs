//! The problems of nodes that send heartbeats, and whose runtime or disks fail.

use alloc::{format, string::String, vec::Vec};
use core::net::IpAddr;

use swarm_model::{
    requests::{Advice, Problem, ProblemKind, node_argument, port_conflicts::name},
    store::Store,
    types::{FullDisk, HostFindings, LoggedFault, Node},
};

use super::{is_ready, services::with_error_of, subject};

pub(super) fn problems(store: &Store, node: &Node) -> Vec<Problem> {
    let Some(description) = node.description.as_ref().filter(|_| is_ready(node)) else {
        return Vec::new();
    };
    let full = |disk| {
        let problem = Problem::new(
            ProblemKind::DiskFull,
            subject(node),
            "a disk is nearly full",
        );
        with_full_disk(problem, disk)
    };
    let found = &description.findings;
    let sickness = reported_sickness(node, found).or_else(|| failed_starts(store, node));
    let moved = found.lost_address.map(|lost| {
        let summary = "other nodes do not reach it";
        with_lost_address(
            Problem::new(ProblemKind::NodeWarning, subject(node), summary),
            node,
            lost,
        )
        .severe()
    });
    // A sick host explains most warnings.
    let logged = found.logged.iter().filter(|_| !found.show_sickness());
    let logged = logged.map(|fault| of_log(node, fault));
    found
        .disks
        .iter()
        .map(full)
        .chain(sickness)
        .chain(moved)
        .chain(logged)
        .collect()
}

pub(super) fn with_lost_address(problem: Problem, node: &Node, lost: IpAddr) -> Problem {
    let remedy = Advice::new(
        "systemctl restart swarm-agent   # on {}, with its present address as SWARM_ADVERTISE_ADDR in /etc/default/swarm-agent",
        [name(node)],
    );
    problem
        .because(format!(
            "its advertised address {lost} is no longer on its host"
        ))
        .then(remedy)
}

fn of_log(node: &Node, fault: &LoggedFault) -> Problem {
    let remedy = if fault.needs_restart {
        "systemctl restart swarm-agent   # on {}, once the cause is gone"
    } else {
        "journalctl -u swarm-agent -p warning -n 20   # on {}"
    };
    let problem = Problem::new(ProblemKind::NodeWarning, subject(node), "its agent warns");
    Problem {
        cause: fault.text.clone(),
        ..problem.then(Advice::new(remedy, [name(node)]))
    }
}

/// Stands in every state of a node that loses its session again and again.
pub(super) fn flapping(node: &Node) -> Option<Problem> {
    let condition = node.flapping()?;
    let summary = "the node flaps, and new tasks avoid it";
    let problem = Problem {
        since: condition.since,
        ..Problem::new(ProblemKind::NodeSick, subject(node), summary)
    };
    let cause = format!(
        "{}: its host is overloaded, or its network loses packets, perhaps only those of a full MTU",
        condition.text
    );
    Some(problem.because(cause).then("swarm-manager network test"))
}

/// The disks come first, because their faults also break the runtime.
fn reported_sickness(node: &Node, found: &HostFindings) -> Option<Problem> {
    let problem = Problem::new(
        ProblemKind::NodeSick,
        subject(node),
        "the node is sick, and new tasks avoid it",
    );
    let on_node = |template| Advice::new(template, [name(node)]);
    let mut problem = if let Some(cause) = unwritable(found) {
        problem
            .because(cause)
            .then(on_node("journalctl -k -n 50   # on {}"))
    } else if let Some(disk) = found.disks.iter().find(|it| it.is_exhausted) {
        with_full_disk(problem, disk).then(on_node("swarm-manager system df --verbose   # on {}"))
    } else if !found.containerd_error.is_empty() {
        problem
            .because(&found.containerd_error)
            .then(on_node("systemctl status containerd   # on {}"))
    } else if !found.start_error.is_empty() {
        problem.because(format!(
            "its runtime starts no container: {}",
            found.start_error
        ))
    } else {
        return None;
    };
    problem.is_error |= found.prevent_starts();
    Some(problem)
}

fn failed_starts(store: &Store, node: &Node) -> Option<Problem> {
    let id = Some(&node.status.failed_start).filter(|it| !it.is_empty())?;
    let summary = "the node is sick: tasks fail to start on it, and start on other nodes";
    let problem = Problem::new(ProblemKind::NodeSick, subject(node), summary).then(Advice::new(
        "swarm-manager node ps --no-trunc {}",
        [node_argument(store, node)],
    ));
    Some(match store.task(id) {
        Some(task) => with_error_of(problem, task),
        None => problem,
    })
}

/// The fault of a disk that explains why a manager is down while its agent is up.
pub(super) fn disk_fault(found: &HostFindings) -> Option<String> {
    unwritable(found).or_else(|| {
        found
            .disks
            .iter()
            .find(|it| it.percent >= 100)
            .map(fullness)
    })
}

fn unwritable(found: &HostFindings) -> Option<String> {
    let disk = found.unwritable.first()?;
    Some(format!("cannot write to {}: {}", disk.path, disk.error))
}

fn fullness(disk: &FullDisk) -> String {
    let FullDisk { path, percent, .. } = disk;
    if disk.is_of_inodes {
        format!("the file system of {path} has used {percent} % of its inodes")
    } else {
        format!("the file system of {path} is {percent} % full")
    }
}

/// The consumer is not public, because it may be a volume or a container of no service.
fn with_full_disk(problem: Problem, disk: &FullDisk) -> Problem {
    let mut problem = problem.because(fullness(disk));
    problem.is_error = disk.percent >= 100;
    if !disk.consumer.is_empty() {
        problem.cause = format!("{}; the largest part is {}", problem.cause, disk.consumer);
    }
    problem
}
