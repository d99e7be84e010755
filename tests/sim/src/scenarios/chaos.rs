//! One run: sets a cluster up, causes faults, ends them, and checks that the cluster comes to rest.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver as _;
use swarm_manager_core::control::{self, InitRequest, NewNode};
use swarm_model::{
    id::NodeId,
    store::Transaction,
    types::{Availability, ClusterSpec, Role},
};

use crate::{
    cluster::{Cluster, Host, manager::Process, reachability, session, supervisor, volumes},
    env::{Env, Rng, Task, elapsed, lock, sleep, spawn, start, within},
    invariants::{
        acknowledged_writes_stay, allocated_is_live, moves_end, one_writable_copy, same_state,
        services_run, volume_writes_stay,
    },
    runtime::SimJoinError,
    scenarios::{
        clients, nemesis, removed_nodes,
        volumes::{move_faults, operator},
    },
};

/// The invariants of volumes that all have the policy `keep` or `move`.
pub(super) const KEPT_VOLUMES: volumes::Check = |history, disks| {
    one_writable_copy::check(disks)?;
    volume_writes_stay::check(&history.volume_writes, &history.store, disks)
};
const CLIENTS: usize = 3;
/// Nodes that are removed while faults happen.
const REMOVED_NODES: usize = 2;
/// How long faults go on, milliseconds.
const CHAOS_MS: (u64, u64) = (7_000, 16_000);
/// The same in a run with volumes, in which one move has to follow another.
const VOLUME_CHAOS_MS: (u64, u64) = (15_000, 28_000);
/// How long the cluster may take to come to rest.
const REST_TIMEOUT: Duration = Duration::from_mins(4);
/// A cluster that commits no entry for this long is at rest.
const QUIET: Duration = Duration::from_secs(4);
/// How long after the last one began all faults may take to end. What is asked of managers in
/// between is answered or given up.
const FAULTS_TIMEOUT: Duration = Duration::from_secs(30);
const SETUP_TIMEOUT: Duration = Duration::from_mins(1);
const POLL: Duration = Duration::from_millis(250);

/// Small enough for snapshots to happen in every run.
const SNAPSHOT_INTERVAL: u64 = 60;
const KEEP_ENTRIES: u64 = 20;

pub(super) async fn whole_life(cluster: &Arc<Cluster>, with_volumes: bool) -> Result<(), String> {
    form(cluster).await?;
    if with_volumes {
        spawn(volumes::run(Arc::clone(cluster), KEPT_VOLUMES));
        operator::begin(cluster).await;
        until(cluster, "the deployment", || at_rest(cluster).is_ok()).await?;
    }
    cause_faults(cluster, with_volumes).await?;
    if cluster.history.violation().is_some() {
        return Ok(());
    }
    if with_volumes {
        spawn(operator::finish(Arc::clone(cluster)));
    }
    come_to_rest(cluster).await
}

/// Runs the clients and the faults.
async fn cause_faults(cluster: &Arc<Cluster>, with_volumes: bool) -> Result<(), String> {
    let hostless = add_hostless_nodes(cluster).await?;
    let names = Arc::new(Mutex::default());
    cluster.chaos.store(true, Ordering::Relaxed);
    let asking = |_| start(clients::run(Arc::clone(cluster), Arc::clone(&names)));
    let (count, lasts) = if with_volumes {
        (1, VOLUME_CHAOS_MS)
    } else {
        (CLIENTS, CHAOS_MS)
    };
    let mut clients: Vec<_> = (0..count).map(asking).collect();
    spawn(reachability::watch(Arc::clone(cluster)));
    // Few moves end in a cluster that seldom has a leader.
    let calm = if with_volumes {
        1 + cluster.env.below(4)
    } else {
        1
    };
    let mut faults = vec![start(nemesis::run(Arc::clone(cluster), calm))];
    if with_volumes {
        clients.push(start(operator::run(Arc::clone(cluster))));
        clients.push(start(operator::shuttle(Arc::clone(cluster))));
        faults.push(start(move_faults::run(Arc::clone(cluster))));
    }
    for node in hostless {
        spawn(removed_nodes::live(Arc::clone(cluster), node));
    }
    let lasts = cluster.env.millis(lasts.0, lasts.1);
    endure(cluster, lasts, faults, clients).await
}

/// Lets faults and clients go on for a time, and heals the cluster unless an invariant has broken.
pub(super) async fn endure(
    cluster: &Arc<Cluster>,
    lasts: Duration,
    faults: Vec<Task<Result<(), SimJoinError>>>,
    clients: Vec<Task>,
) -> Result<(), String> {
    let end = elapsed() + lasts;
    while elapsed() < end && cluster.history.violation().is_none() {
        sleep(POLL).await;
    }
    cluster.chaos.store(false, Ordering::Relaxed);
    if cluster.history.violation().is_some() {
        return Ok(());
    }
    // Waits for faults that are in progress, then undoes all that they leave.
    for faults in faults {
        let ended = within(FAULTS_TIMEOUT, faults).await;
        let ended = ended.ok_or("faults do not end")?.flatten();
        ended.map_err(|error| format!("a fault did not end: {error}"))?;
    }
    nemesis::heal_everything(cluster);
    for client in clients {
        // A last request may drain a node.
        let ended = within(FAULTS_TIMEOUT, client).await;
        let ended = ended.ok_or("a client gets no response")?;
        ended.map_err(|error| format!("a client did not end: {error}"))?;
    }
    Ok(())
}

pub(super) async fn come_to_rest(cluster: &Arc<Cluster>) -> Result<(), String> {
    let give_up = elapsed() + REST_TIMEOUT;
    let activated = Arc::clone(cluster);
    spawn(async move { nemesis::activate_everything(&activated).await });
    let mut last = (0, elapsed());
    loop {
        sleep(POLL).await;
        if cluster.history.violation().is_some() {
            return Ok(());
        }
        let committed = lock(&cluster.history.inner).entries.len();
        if committed != last.0 {
            last = (committed, elapsed());
        }
        let quiet = elapsed() >= last.1 + QUIET;
        if !quiet && elapsed() < give_up {
            continue;
        }
        match at_rest(cluster) {
            Ok(()) if quiet => return at_end(cluster),
            Ok(()) => return Err("the managers never stop writing".to_owned()),
            Err(problem) if elapsed() >= give_up => {
                return Err(format!("no rest after {REST_TIMEOUT:?}: {problem}"));
            }
            Err(_) => {}
        }
    }
}

/// Forms the cluster, and gives the nodes that have no host.
pub(crate) async fn set_up(cluster: &Arc<Cluster>) -> Result<Vec<NodeId>, String> {
    form(cluster).await?;
    add_hostless_nodes(cluster).await
}

/// The first manager makes the cluster, the other nodes join, two to four of them as managers.
pub(super) async fn form(cluster: &Arc<Cluster>) -> Result<(), String> {
    form_with(cluster, |env| 2 + env.below(3)).await
}

/// The same with another number of further managers.
pub(super) async fn form_with(
    cluster: &Arc<Cluster>,
    managers: fn(&Env) -> u64,
) -> Result<(), String> {
    let first = cluster.host(0);
    let raft_id = cluster.env.below(1 << 48) + 1;
    *lock(&first.member) = Some(raft_id);
    let process = Process::start(cluster, 0, raft_id).await?;
    let made = process.raft.initialize().await;
    made.map_err(|error| error.to_string())?;
    until(cluster, "the first election", || process.leads().is_some()).await?;
    propose(&process, first_transaction(cluster, first, raft_id)?).await?;
    let managers = managers(&cluster.env);
    for host in cluster.hosts.iter().skip(1) {
        let node = NewNode {
            id: host.node_id.clone(),
            role: if (host.id as u64) <= managers {
                Role::Manager
            } else {
                Role::Worker
            },
            availability: Availability::Active,
            addr: Some(host.addr()),
            manager: None,
        };
        let joins = control::add_node(&process.store().read(), node, host.now());
        propose(&process, joins.map_err(|error| error.to_string())?).await?;
    }
    for host in 0..cluster.hosts.len() {
        spawn(supervisor::supervise(Arc::clone(cluster), host));
        spawn(session::work(Arc::clone(cluster), host));
        spawn(session::run_sessions(Arc::clone(cluster), host));
    }
    until(cluster, "set-up", || at_rest(cluster).is_ok()).await
}

/// Nodes without a host: there is no rest until they are gone.
async fn add_hostless_nodes(cluster: &Arc<Cluster>) -> Result<Vec<NodeId>, String> {
    let leader = cluster.leader().ok_or("no leader")?;
    let mut hostless = Vec::new();
    for _ in 0..REMOVED_NODES {
        let node = NewNode {
            id: NodeId::random(&mut Rng(&cluster.env)),
            role: Role::Worker,
            availability: Availability::Active,
            addr: None,
            manager: None,
        };
        hostless.push(node.id.clone());
        let now = cluster.host(leader.host).now();
        let joins = control::add_node(&leader.store().read(), node, now);
        propose(&leader, joins.map_err(|error| error.to_string())?).await?;
    }
    Ok(hostless)
}

async fn propose(process: &Process, transaction: Transaction) -> Result<(), String> {
    let outcome = process.raft.propose(transaction).await;
    outcome.map_err(|error| error.to_string())
}

pub(crate) async fn until(
    cluster: &Cluster,
    what: &str,
    condition: impl Fn() -> bool,
) -> Result<(), String> {
    let give_up = elapsed() + SETUP_TIMEOUT;
    while !condition() {
        if elapsed() >= give_up || cluster.history.violation().is_some() {
            return Err(format!("{what} takes too long"));
        }
        sleep(POLL).await;
    }
    Ok(())
}

fn first_transaction(cluster: &Cluster, host: &Host, raft_id: u64) -> Result<Transaction, String> {
    let request = InitRequest {
        spec: ClusterSpec {
            snapshot_interval: SNAPSHOT_INTERVAL,
            log_entries_for_slow_followers: KEEP_ENTRIES,
            ..ClusterSpec::default()
        },
        default_address_pools: Vec::new(),
        subnet_size: 24,
        data_path_port: 4789,
        root_cert_pem: "the certificate of the root".to_owned(),
        root_key_pem: "the private key of the root".to_owned(),
        root_cert_digest: "ab".repeat(32),
        root_issuer: swarm_model::types::CertificateIssuer::default(),
        node: NewNode {
            id: host.node_id.clone(),
            role: Role::Manager,
            availability: Availability::Active,
            addr: Some(host.addr()),
            manager: Some((raft_id, host.manager_addr())),
        },
    };
    control::bootstrap(request, host.now(), &mut Rng(&cluster.env))
        .map_err(|error| error.to_string())
}

/// Whether every member has the same state, is a member as the nodes' roles say, every move has
/// ended, and every service runs.
pub(super) fn at_rest(cluster: &Arc<Cluster>) -> Result<(), String> {
    let leader = cluster.leader().ok_or("no leader")?;
    let store = leader.store().read().clone();
    let wanted: BTreeSet<_> = store
        .nodes()
        .filter(|node| node.spec.role == Role::Manager)
        .map(|node| node.id.to_string())
        .collect();
    let voters = leader.raft.voters();
    let found: BTreeSet<_> = voters
        .values()
        .map(|member| member.node_id.clone())
        .collect();
    if wanted != found || voters.len() != found.len() {
        return Err(format!(
            "managers are to be {wanted:?}, members are {voters:?}"
        ));
    }
    let applied = lock(&cluster.history.inner).entries.len() as u64;
    for (id, member) in &voters {
        let process = cluster
            .host_at(member)
            .and_then(|host| cluster.process(host));
        let process = process.filter(|process| process.raft_id == *id);
        let process = process.ok_or_else(|| format!("member {id} does not run"))?;
        let metrics = process.raft.raft().metrics().borrow_watched().clone();
        let index = metrics.last_applied.map_or(0, |log| log.index);
        if index + 1 != applied {
            return Err(format!(
                "member {id} has applied {index} of {applied} entries"
            ));
        }
    }
    let running = cluster.managers().len();
    if running != voters.len() {
        return Err(format!(
            "{running} managers run, {} are members",
            voters.len()
        ));
    }
    volumes::with_disks(cluster, |disks| moves_end::check(&store, disks))?;
    services_run::check(&store, |node| cluster.runs(node))
}

/// What must hold at the end, on every member.
fn at_end(cluster: &Arc<Cluster>) -> Result<(), String> {
    let history = &mut *lock(&cluster.history.inner);
    for host in cluster.managers() {
        let Some(process) = cluster.process(host) else {
            continue;
        };
        let store = process.store().read();
        same_state::check_whole(history, process.raft_id, &store)?;
        allocated_is_live::check(&store)?;
        acknowledged_writes_stay::check_end(history, &store)?;
    }
    Ok(())
}
