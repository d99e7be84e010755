//! The problems of managers and nodes, and those that their agents have found.

use alloc::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    format,
    vec::Vec,
};

use swarm_model::{
    floor,
    requests::{Advice, Problem, ProblemKind, port_conflicts::name},
    store::Store,
    time::Timestamp,
    types::{
        Availability, Condition, ConditionKind, Denial, HostFindings, Node, NodeState, Reachability,
    },
};

use super::{GRACE, Observations, expiries::time_left, health, is_ready, subject};

const DOWN: &str = "the node is down";
const UNREACHABLE: &str = "the leader cannot reach it";
const NOT_CONNECTED: &str = "the node is not connected";

/// Names the nodes that share a hostname by their identifiers, so that the advised commands work.
pub(super) fn with_distinct_names(seen: &Observations) -> Cow<'_, Observations> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for node in &seen.nodes {
        *counts.entry(name(node)).or_default() += 1;
    }

    let mut named = Cow::Borrowed(seen);
    for (index, node) in seen.nodes.iter().enumerate() {
        if counts[name(node)] > 1
            && let Some(description) = &mut named.to_mut().nodes[index].description
        {
            description.hostname = node.id.as_str().into();
        }
    }
    named
}

pub(super) fn of_managers(seen: &Observations) -> Vec<Problem> {
    let managers = seen.nodes.iter().filter(|node| node.manager.is_some());
    let lost = managers.clone().filter(|node| {
        let manager = node.manager.as_ref();
        manager.is_some_and(|it| it.reachability == Reachability::Unreachable)
    });
    let all = managers.count();
    let (left, needed) = (all - lost.clone().count(), all / 2 + 1);
    let summary = format!("{left} of {all} managers reply, and the quorum is {needed}");
    let problem = |node| {
        let problem = Problem::new(ProblemKind::Quorum, subject(node), &summary);
        why_unreachable(problem, node)
    };
    let rivals = seen.nodes.iter().filter(|it| seen.rivals.contains(&it.id));
    lost.map(problem).chain(rivals.map(split)).collect()
}

/// Adds what the session of a manager's agent shows about the manager.
fn why_unreachable(problem: Problem, node: &Node) -> Problem {
    let description = node.description.as_ref().filter(|_| is_ready(node));
    let Some((host, manager)) = description.zip(node.manager.as_ref()) else {
        return problem.because(UNREACHABLE);
    };
    if let Some(fault) = health::disk_fault(&host.findings) {
        return problem.because(fault);
    }

    let (advertised, port) = (manager.addr, manager.addr.port());
    if let Some(lost) = host.findings.lost_address {
        return health::with_lost_address(problem, node, lost);
    }
    problem.because(format!(
        "{UNREACHABLE} at {advertised}, although its agent replies: a firewall blocks {port}/tcp, its link is saturated, or the manager's process has ended or hangs"
    ))
}

/// A node is a manager of a second cluster.
fn split(node: &Node) -> Problem {
    let summary = "the swarm is split: a second leader takes changes too";
    let cause = "--force-new-cluster was used while other managers ran. Choose the side to keep, and on each manager of the other run `swarm join` with a token and a manager of that side";
    let found = Problem::new(ProblemKind::Split, subject(node), summary);
    found.because(cause).severe()
}

pub(super) fn problems(node: &Node, now: Timestamp) -> Vec<Problem> {
    let status = &node.status;
    let away = |summary| Problem {
        since: status.since,
        ..Problem::new(ProblemKind::NodeDown, subject(node), summary).because(&status.message)
    };
    match status.state {
        NodeState::Down | NodeState::Disconnected if status.has(ConditionKind::HostReplies) => {
            let is_down = status.state == NodeState::Down;
            let problem = Problem {
                is_error: is_down && node.spec.availability != Availability::Drain,
                ..away(if is_down { DOWN } else { NOT_CONNECTED })
            };
            let remedy = Advice::new("systemctl restart swarm-agent   # on {}", [&problem.name]);
            Vec::from([problem.then(remedy)])
        }
        NodeState::Down => Vec::from([Problem {
            is_error: node.spec.availability != Availability::Drain,
            ..away(DOWN)
        }]),
        NodeState::Disconnected if floor::is_refused(node) => {
            let problem = away("its release is too old, so it is refused").severe();
            let remedy = Advice::new(
                "swarm-manager node ps {}   # these stay as they are until its upgrade",
                [problem.argument()],
            );
            Vec::from([problem.then(remedy)])
        }
        NodeState::Unknown | NodeState::Disconnected if now.since(status.since) >= GRACE => {
            Vec::from([away(NOT_CONNECTED)])
        }
        NodeState::Unknown | NodeState::Disconnected => Vec::new(),
        NodeState::Ready => warnings(node).chain(certificate(node, now)).collect(),
    }
}

fn warnings(node: &Node) -> impl Iterator<Item = Problem> {
    let all = node.status.conditions().into_owned().into_iter();
    let elsewhere = [ConditionKind::VolumeMoving, ConditionKind::Flapping];
    let all = all.filter(|condition| !elsewhere.contains(&condition.kind));
    let of_flows = [ConditionKind::FlowTableCrowded, ConditionKind::FlowsRefused];
    let (flows, all): (Vec<_>, Vec<_>) = all.partition(|it| of_flows.contains(&it.kind));
    let all = all.into_iter();
    let (maps, others): (Vec<_>, _) = all.partition(|it| it.kind == ConditionKind::MapFull);
    let rows = [
        (ProblemKind::MapFull, "an eBPF map is nearly full", maps),
        (ProblemKind::NodeWarning, "the node has a warning", others),
    ];
    let rows = rows.into_iter().filter(|(.., causes)| !causes.is_empty());
    rows.map(move |(kind, summary, causes)| {
        Problem::new(kind, subject(node), summary).because(Condition::join(&causes))
    })
    .chain((!flows.is_empty()).then(|| flow_table(node, &flows)))
}

/// The flow table is the one map that an operator can enlarge.
fn flow_table(node: &Node, causes: &[Condition]) -> Problem {
    let is_error = causes
        .iter()
        .any(|it| it.kind == ConditionKind::FlowsRefused);
    let summary = if is_error {
        "it refuses new connections"
    } else {
        "its flow table is nearly full"
    };
    let found = Problem::new(ProblemKind::MapFull, subject(node), summary);
    let remedy = Advice::new(
        "systemctl restart swarm-agent   # on {}, with a higher SWARM_CONNTRACK_MAX in /etc/default/swarm-agent",
        [&found.name],
    );
    Problem {
        is_error,
        ..found.because(Condition::join(causes)).then(remedy)
    }
}

/// The findings of a node's agent, unless they may be outdated.
pub(super) fn reported(node: &Node) -> Option<&HostFindings> {
    let description = node.description.as_ref().filter(|_| is_ready(node));
    description.map(|it| &it.findings)
}

fn certificate(node: &Node, now: Timestamp) -> Option<Problem> {
    let end = reported(node)?.certificate_expires?;
    let summary = format!("its certificate {}", time_left(end, now));
    let found = Problem::new(ProblemKind::CertificateExpires, subject(node), summary);
    Some(found.because("the agent has not been able to renew it"))
}

/// One problem for each service whose connections some node denies.
pub(super) fn denials(store: &Store, nodes: &[Node]) -> Vec<Problem> {
    let mut denied = BTreeMap::<&str, BTreeSet<&Denial>>::new();
    for denial in nodes.iter().filter_map(reported).flat_map(|it| &it.denials) {
        denied.entry(&denial.source).or_default().insert(denial);
    }
    let problem = |(name, denials): (&str, BTreeSet<&Denial>)| {
        let subject = ["service", store.service_by_name(name)?.id.as_str(), name];
        let first = denials.first()?;
        let cause = |destination: &str| match denials.len() - 1 {
            0 => format!("no rule allows {destination}"),
            more => format!("no rule allows {destination} and {more} more"),
        };
        let summary = "a policy denies its connections";
        let problem = Problem::new(ProblemKind::PolicyDenied, subject, summary);
        let mut problem = problem.because(cause(&first.destination));
        if !first.dns_name.is_empty() {
            problem.cause = cause(&first.destination.replacen("outside", &first.dns_name, 1));
        }
        Some(problem)
    };
    denied.into_iter().filter_map(problem).collect()
}
