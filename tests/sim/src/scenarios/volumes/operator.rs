//! An operator of services with volumes: deploys, updates, scales and removes them, drains nodes
//! and moves volumes. No node with data is removed, and no copy is adopted.

use std::{sync::Arc, time::Duration};

use swarm_model::{
    id::NodeId,
    requests::VolumeChange,
    types::{Availability, ServiceMode, Volume},
};

use super::stack::{ALONE, SERVICES, Stateful, TOGETHER};
use crate::{
    cluster::{
        Cluster,
        requests::{Request, send_request},
    },
    env::{lock, sleep},
};

/// Time between two requests, milliseconds.
const THINK_TIME_MS: (u64, u64) = (20, 1200);
/// Chance, in thousandths, that a request removes a service or scales it down.
const TAKEN_DOWN: u64 = 150;
const SHUTTLE_MS: (u64, u64) = (100, 900);
const RETRY: Duration = Duration::from_secs(1);

/// Deploys most services before the faults begin. The others get their first home during faults.
pub(crate) async fn begin(cluster: &Arc<Cluster>) {
    for service in SERVICES.iter().filter(|_| cluster.env.chance(700)) {
        send(cluster, deploy(cluster, service, service.replicas)).await;
    }
}

/// Runs until the faults end.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    while cluster.is_chaos() {
        sleep(cluster.env.millis(THINK_TIME_MS.0, THINK_TIME_MS.1)).await;
        let Some(service) = cluster.env.pick(&SERVICES) else {
            return;
        };
        if cluster.env.chance(TAKEN_DOWN) {
            take_down(&cluster, service).await;
        } else if let Some(request) = choose(&cluster, service) {
            send(&cluster, request).await;
        }
    }
}

/// Moves one volume back and forth until the faults end. A late message can do harm only where a
/// move has been before.
pub(crate) async fn shuttle(cluster: Arc<Cluster>) {
    while cluster.is_chaos() {
        sleep(cluster.env.millis(SHUTTLE_MS.0, SHUTTLE_MS.1)).await;
        if let Some(request) = next_trip(&cluster) {
            send(&cluster, request).await;
        }
    }
}

fn next_trip(cluster: &Cluster) -> Option<Request> {
    let history = lock(&cluster.history.inner);
    let volume = history.store.volume(ALONE)?;
    let mut hosts = cluster
        .hosts
        .iter()
        .filter_map(|host| history.store.node(&host.node_id));
    let target = hosts.find(|node| node.id != volume.node && node.accepts_tasks())?;
    volume.moving.is_none().then(|| move_to(volume, &target.id))
}

/// Deploys what is removed or scaled down, so that every volume must be in use at the end. Volumes
/// that were moved apart while their service was removed are brought together, as its task asks.
pub(crate) async fn finish(cluster: Arc<Cluster>) {
    loop {
        let missing = SERVICES.iter().filter(|it| !is_deployed(&cluster, it));
        let missing = missing.map(|service| deploy(&cluster, service, service.replicas));
        let requests: Vec<Request> = missing.chain(reunion(&cluster)).collect();
        for request in requests {
            send(&cluster, request).await;
        }
        sleep(RETRY).await;
    }
}

fn is_deployed(cluster: &Cluster, service: &Stateful) -> bool {
    let history = lock(&cluster.history.inner);
    let found = history.store.service_by_name(service.name);
    let replicas = service.replicas;
    found.is_some_and(|it| it.spec.mode == ServiceMode::Replicated { replicas })
}

fn reunion(cluster: &Cluster) -> Option<Request> {
    let history = lock(&cluster.history.inner);
    let [one, other] = TOGETHER.map(|name| history.store.volume(name));
    let (one, other) = (one?, other?);
    (one.node != other.node && !other.node.is_empty()).then(|| move_to(one, &other.node))
}

/// Mostly the service is back while its old containers still run.
async fn take_down(cluster: &Arc<Cluster>, service: &Stateful) {
    let (env, name) = (&cluster.env, service.name.to_owned());
    let replicas = env.below(service.replicas);
    let request = if env.chance(400) {
        Request::RemoveService { name }
    } else {
        Request::Scale { name, replicas }
    };
    send(cluster, request).await;
    if env.chance(700) {
        sleep(env.millis(0, 600)).await;
        send(cluster, deploy(cluster, service, service.replicas)).await;
    }
}

fn choose(cluster: &Cluster, service: &Stateful) -> Option<Request> {
    let (env, history) = (&cluster.env, lock(&cluster.history.inner));
    let volumes: Vec<&Volume> = history.store.volumes().collect();
    let volume = env.pick(&volumes);
    let set = |node: &NodeId, availability| Request::SetAvailability {
        node: node.clone(),
        availability,
    };
    Some(match env.below(100) {
        0..30 => deploy(cluster, service, service.replicas),
        30..42 => set(&volume?.node, Availability::Drain),
        42..70 => {
            let mut nodes = history.store.nodes();
            let drained = nodes.find(|node| node.spec.availability != Availability::Active)?;
            set(&drained.id, Availability::Active)
        }
        _ => move_to(volume?, &env.pick(&cluster.hosts)?.node_id),
    })
}

fn deploy(cluster: &Cluster, service: &Stateful, replicas: u64) -> Request {
    Request::Deploy(Box::new(service.spec(&cluster.env, replicas)))
}

fn move_to(volume: &Volume, node: &NodeId) -> Request {
    Request::ChangeVolume {
        name: volume.name.clone(),
        change: VolumeChange::Move(node.to_string()),
    }
}

/// Sends a request from any host.
pub(super) async fn send(cluster: &Arc<Cluster>, request: Request) {
    let text = if let Request::Deploy(spec) = &request {
        let (name, image) = (&spec.annotations.name, &spec.task.container.image);
        format!("Deploy {name} {image} {:?}", spec.mode)
    } else {
        format!("{request:?}")
    };
    let from = cluster.env.index(cluster.hosts.len());
    let done = send_request(cluster, from, request).await.is_some();
    cluster.env.trace(format_args!("operator {text}: {done}"));
}
