//! What is wrong in the swarm, each with its cause and remedy. The leader computes the list on
//! request, so that no client has to read all tasks for it.

mod backups;
mod clocks;
mod decisions;
mod duplicates;
mod expiries;
mod health;
mod ingress_address;
mod members;
mod name_servers;
mod networks;
mod nodes;
mod paths;
mod services;
mod slow_disks;
#[cfg(test)]
mod tests;
mod volumes;

use alloc::{collections::BTreeMap, string::ToString as _, vec::Vec};
use core::{net::IpAddr, time::Duration};

use swarm_model::{
    agent_call::NetworkProblem,
    id::NodeId,
    requests::{BackupActivity, Findings, ManagerFinding, SwarmCounts, port_conflicts::name},
    store::Store,
    time::Timestamp,
    types::{Node, NodeState, Reachability},
};

use self::paths::Paths;
pub use self::slow_disks::SLOW_SYNC;
use super::{ejections::Ejections, task_counts::task_counts};

/// How long a task may take to start, or a node to connect, before that alone is a problem.
const GRACE: Duration = Duration::from_mins(1);

/// The knowledge of the leader beside its store.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// All nodes, with the status that `node inspect` shows.
    pub nodes: Vec<Node>,
    /// The managers of a second cluster.
    pub rivals: Vec<NodeId>,
    /// The time that each manager's disk needs for a sync, by its Raft ID.
    pub sync_times: BTreeMap<u64, Duration>,
    /// The addresses of second machines with the identities of nodes.
    pub duplicates: BTreeMap<NodeId, IpAddr>,
    /// The end of the root certificate.
    pub root_expires: Option<Timestamp>,
    /// The end of the last `network test`, and what it has found.
    pub network_test: (Timestamp, Vec<NetworkProblem>),
    /// The jobs of off-site backups that run.
    pub backup_jobs: Vec<BackupActivity>,
}

/// The state of the swarm and all its problems, errors first.
pub fn findings(store: &Store, seen: &Observations, now: Timestamp) -> Findings {
    let mut managers: Vec<_> = seen.nodes.iter().filter_map(manager).collect();
    managers.sort_by(|one, other| one.name.cmp(&other.name));

    let seen = &*nodes::with_distinct_names(seen);
    let (ejections, paths) = (Ejections::find(store), Paths::find(&seen.nodes));
    let mut all = nodes::of_managers(seen);
    all.extend(slow_disks::problems(seen));
    all.extend(seen.nodes.iter().flat_map(|it| nodes::problems(it, now)));
    all.extend(duplicates::problems(seen));
    all.extend(clocks::problems(&seen.nodes, now));
    all.extend(seen.nodes.iter().filter_map(name_servers::problem));
    all.extend(seen.nodes.iter().flat_map(|it| health::problems(store, it)));
    all.extend(seen.nodes.iter().filter_map(health::flapping));
    all.extend(paths.problems(store));
    all.extend(paths::of_network_test(store, &seen.network_test, now));
    all.extend(nodes::denials(store, &seen.nodes));
    all.extend(ingress_address::problems(store));
    all.extend(networks::problems(store));
    all.extend(backups::problems(store, &seen.backup_jobs, now));
    all.extend(expiries::problems(store, seen.root_expires, now));
    all.extend(
        store
            .volumes()
            .filter(|it| !it.awaits_restore)
            .flat_map(|it| volumes::problems(store, it, now)),
    );
    // Until a recovery is resumed, its own problem stands for those of all services.
    let recovery = store.cluster().and_then(|it| it.recovery());
    for service in store
        .services()
        .filter(|_| recovery.is_none_or(|it| it.is_resumed))
    {
        let found = services::problems(store, service, &ejections, now);
        all.extend(found.map(|problem| volumes::with_end_of_writer(store, problem)));
        all.extend(decisions::problems(store, service, now));
        all.extend(members::problem(store, service, now));
    }
    all.sort_by_cached_key(|it| (!it.is_error, it.kind.clone(), it.name.clone()));
    Findings {
        has_quorum: true,
        managers,
        counts: Some(counts(store, &seen.nodes, &paths, now)),
        problems: all,
        holders: (store.cluster().filter(|_| recovery.is_none()))
            .map_or_default(|cluster| cluster.holders.clone()),
        last_backup: crate::volumes::backups::settings(store).map(|_| {
            let records = crate::volumes::backups::records(store.cluster());
            records.and_then(|it| it.last_success).unwrap_or_default()
        }),
    }
}

fn manager(node: &Node) -> Option<ManagerFinding> {
    let manager = node.manager.as_ref()?;
    Some(ManagerFinding {
        name: name(node).into(),
        addr: manager.addr.to_string(),
        is_leader: manager.leader,
        is_reachable: manager.reachability != Reachability::Unreachable,
    })
}

fn counts(store: &Store, nodes: &[Node], paths: &Paths<'_>, now: Timestamp) -> SwarmCounts {
    let ready = nodes.iter().filter(|node| is_ready(node));
    let mut counts = SwarmCounts {
        nodes: nodes.len() as u64,
        ready_nodes: ready.clone().count() as u64,
        probing_nodes: ready.filter(|node| paths::probes(node)).count() as u64,
        faulty_paths: paths.count() as u64,
        ..SwarmCounts::default()
    };
    for service in store.services() {
        if service.spec.mode.is_job() {
            counts.jobs += 1;
            continue;
        }
        let tasks = task_counts(store, service, now);
        counts.services += 1;
        counts.running_tasks += tasks.running;
        counts.desired_tasks += tasks.desired.saturating_sub(tasks.completed);
    }
    counts
}

fn is_ready(node: &Node) -> bool {
    node.status.state == NodeState::Ready
}

fn subject(node: &Node) -> [&str; 3] {
    ["node", node.id.as_str(), name(node)]
}
