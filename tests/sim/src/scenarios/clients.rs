//! Simulated operators: they create, scale, update, remove and read services from any host, change
//! the swarm's settings, and record every response.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use swarm_model::types::{Availability, Role, ServiceMode};

use crate::{
    cluster::{
        Cluster,
        requests::{Request, Response, send_request},
    },
    env::{lock, sleep},
    invariants::{acknowledged_writes_stay as promised, linearizable},
    scenarios::settings,
};

/// Time between two requests of one client, milliseconds.
const THINK_TIME_MS: (u64, u64) = (20, 900);
const MAX_SERVICES: usize = 7;
const MAX_NETWORKS: usize = 4;
const MAX_REPLICAS: u64 = 4;

/// Names that are or may be in use.
#[derive(Debug, Default)]
pub(crate) struct Names {
    made: u64,
    services: BTreeSet<String>,
    networks: BTreeSet<String>,
}

/// Runs one client until the faults end.
pub(crate) async fn run(cluster: Arc<Cluster>, names: Arc<Mutex<Names>>) {
    while cluster.is_chaos() {
        sleep(cluster.env.millis(THINK_TIME_MS.0, THINK_TIME_MS.1)).await;
        let request = choose(&cluster, &mut lock(&names));
        before(&cluster, &request);
        let floor = linearizable::begin(&lock(&cluster.history.inner));
        let from = cluster.env.index(cluster.hosts.len());
        let response = send_request(&cluster, from, request.clone()).await;
        cluster.env.trace(format_args!(
            "client on host {from} {request:?}: {}",
            match &response {
                None => "no".to_owned(),
                Some(Response::Read(index)) => format!("read {index}"),
                Some(Response::Written(index, _)) => format!("written {index}"),
            }
        ));
        if let Some(response) = response {
            after(&cluster, &request, floor, &response);
        }
    }
}

fn choose(cluster: &Cluster, names: &mut Names) -> Request {
    let env = &cluster.env;
    let services: Vec<String> = names.services.iter().cloned().collect();
    let networks: Vec<String> = names.networks.iter().cloned().collect();
    let service = env.pick(&services).cloned();
    let network = env.pick(&networks).cloned();
    match (env.below(100), service, network) {
        (25..45, _, network) if services.len() < MAX_SERVICES => {
            names.made += 1;
            // With the dash, no name is the beginning of another object's identifier.
            let name = format!("s-{}", names.made);
            names.services.insert(name.clone());
            create(cluster, name, network)
        }
        (45..65, Some(name), _) => Request::Scale {
            name,
            replicas: env.below(MAX_REPLICAS + 1),
        },
        (65..70, Some(name), _) => Request::SetImage {
            name,
            image: format!("nginx:{}", env.below(9)),
        },
        (70..78, Some(name), _) => {
            names.services.remove(&name);
            Request::RemoveService { name }
        }
        (78..86, _, _) if networks.len() < MAX_NETWORKS => {
            names.made += 1;
            let name = format!("n-{}", names.made);
            names.networks.insert(name.clone());
            Request::CreateNetwork { name }
        }
        (86..89, _, Some(name)) => Request::RemoveNetwork { name },
        (89..91, _, _) => Request::RotateToken {
            role: Role::Manager,
        },
        (91..96, _, _) => Request::SetAvailability {
            node: cluster.hosts[env.index(cluster.hosts.len())]
                .node_id
                .clone(),
            availability: if env.chance(400) {
                Availability::Drain
            } else {
                Availability::Active
            },
        },
        (96.., _, _) => settings::random(env),
        _ => Request::Read,
    }
}

fn create(cluster: &Cluster, name: String, network: Option<String>) -> Request {
    let env = &cluster.env;
    let replicas = env.below(MAX_REPLICAS) + 1;
    let mode = if env.chance(100) {
        ServiceMode::Global
    } else {
        ServiceMode::Replicated { replicas }
    };
    let port = match env.below(10) {
        0..3 => Some(0),
        3..5 => Some(8000 + u16::try_from(env.below(4)).unwrap_or(0)),
        _ => None,
    };
    Request::CreateService {
        name,
        mode,
        network: network.filter(|_| env.chance(700)),
        port,
    }
}

fn before(cluster: &Cluster, request: &Request) {
    let acknowledged = &mut lock(&cluster.history.inner).acknowledged;
    match request {
        Request::RemoveService { name } | Request::RemoveNetwork { name } => {
            acknowledged.removal_requested(name);
        }
        Request::Scale { name, .. } => acknowledged.scaling(name),
        Request::Read
        | Request::CreateService { .. }
        | Request::SetImage { .. }
        | Request::Deploy(_)
        | Request::Scheduling(_)
        | Request::Edit { .. }
        | Request::Restore(_)
        | Request::ChangeVolume { .. }
        | Request::TurnOnBackups
        | Request::ChangeBackups(_)
        | Request::CreateNetwork { .. }
        | Request::SetRole { .. }
        | Request::SetAvailability { .. }
        | Request::RotateToken { .. }
        | Request::SetSettings(_)
        | Request::SetDataPathPort(_)
        | Request::RemoveNode { .. } => {}
    }
}

fn after(cluster: &Cluster, request: &Request, floor: u64, response: &Response) {
    let history = &mut *lock(&cluster.history.inner);
    let (index, transaction) = match response {
        Response::Read(index) => {
            let verdict = linearizable::read(history, floor, *index);
            history.record_verdict(verdict);
            return;
        }
        Response::Written(0, _) => return,
        Response::Written(index, transaction) => (*index, transaction),
    };
    let verdict = linearizable::write(history, floor, index);
    history.record_verdict(verdict);
    let verdict = promised::confirm(history, index, transaction);
    history.record_verdict(verdict);
    let acknowledged = &mut history.acknowledged;
    match request {
        Request::CreateService { name, mode, .. } => {
            let replicas = match mode {
                ServiceMode::Replicated { replicas } => Some(*replicas),
                // These clients make no jobs.
                ServiceMode::Global
                | ServiceMode::ReplicatedJob { .. }
                | ServiceMode::GlobalJob => None,
            };
            acknowledged.created(name, replicas);
        }
        Request::CreateNetwork { name } => acknowledged.created(name, None),
        Request::RemoveService { name } | Request::RemoveNetwork { name } => {
            acknowledged.removed(name);
        }
        Request::Read
        | Request::Scale { .. }
        | Request::SetImage { .. }
        | Request::Deploy(_)
        | Request::Scheduling(_)
        | Request::Edit { .. }
        | Request::Restore(_)
        | Request::ChangeVolume { .. }
        | Request::TurnOnBackups
        | Request::ChangeBackups(_)
        | Request::SetRole { .. }
        | Request::SetAvailability { .. }
        | Request::RotateToken { .. }
        | Request::SetSettings(_)
        | Request::SetDataPathPort(_)
        | Request::RemoveNode { .. } => {}
    }
}
