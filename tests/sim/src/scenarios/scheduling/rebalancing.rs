//! Services that are deployed while most nodes are drained, and so begin out of balance. During the
//! faults an operator drains and activates nodes, updates a service and asks for rebalancing.

use std::{sync::Arc, time::Duration};

use swarm_model::{
    labels::{rebalance::LABEL, volume::POLICY},
    types::{Availability, BindMount, Mount, MountKind, ServiceSpec, VolumeMount},
};

use super::operator::{
    eventually, insist, label, recovered, replicas, send, service, under_faults,
};
use crate::{
    cluster::{
        Cluster, Host, requests::Request, scheduling_requests::SchedulingRequest::Rebalance,
        volumes,
    },
    env::{Env, lock, sleep, spawn},
    invariants::scheduling::moves_lose_nothing,
    scenarios::nemesis,
};

/// The services with the label, and their replicas.
const AUTOMATIC: [(&str, u64); 3] = [("r-web", 5), ("r-one", 1), ("r-two", 1)];
const BY_HAND: &str = "r-by-hand";
const WITH_VOLUME: &str = "r-volume";
const WITH_BIND: &str = "r-bind";
const PLAIN: &str = "r-plain";
/// The services that `service rebalance` is given.
const REQUESTED: &[&str] = &[BY_HAND, WITH_VOLUME, WITH_BIND];
/// How often they are given to it at most after the faults.
const REQUESTS: usize = 4;
/// Time between two commands, milliseconds.
const THINK_TIME_MS: (u64, u64) = (500, 5000);
/// A balanced swarm is watched this long for further moves.
const WATCHED: Duration = Duration::from_secs(15);

fn automatic(env: &Env, (name, count): (&str, u64), release: u64) -> ServiceSpec {
    let mut spec = service(env, name, release, replicas(count));
    label(&mut spec, LABEL, "auto");
    spec
}

fn with_mount(env: &Env, name: &str, kind: MountKind) -> ServiceSpec {
    let mut spec = service(env, name, 1, replicas(2));
    label(&mut spec, POLICY, "keep");
    spec.task.container.mounts.push(Mount {
        target: "/data".to_owned(),
        read_only: false,
        kind,
    });
    spec
}

fn stack(env: &Env) -> Vec<ServiceSpec> {
    let volume = MountKind::Volume(VolumeMount {
        source: "data-{{.Task.Slot}}".to_owned(),
        ..VolumeMount::default()
    });
    let bind = MountKind::Bind(BindMount {
        source: "/srv/data".to_owned(),
        ..BindMount::default()
    });
    let mut stack = vec![
        service(env, BY_HAND, 1, replicas(3)),
        service(env, PLAIN, 1, replicas(2)),
        with_mount(env, WITH_VOLUME, volume),
        with_mount(env, WITH_BIND, bind),
    ];
    stack.extend(AUTOMATIC.map(|it| automatic(env, it, 1)));
    stack
}

fn set(host: &Host, availability: Availability) -> Request {
    let node = host.node_id.clone();
    Request::SetAvailability { node, availability }
}

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    lock(&cluster.history.inner).scheduling.moves.fixed = [
        (WITH_VOLUME, "has data"),
        (WITH_BIND, "has data"),
        (PLAIN, "has not asked for it"),
    ]
    .into();
    spawn(volumes::run(
        Arc::clone(cluster),
        crate::scenarios::chaos::KEPT_VOLUMES,
    ));
    for host in cluster.hosts.iter().skip(1) {
        insist(cluster, set(host, Availability::Drain)).await?;
    }
    for spec in stack(&cluster.env) {
        insist(cluster, spec.into()).await?;
    }
    recovered(cluster).await?;
    nemesis::activate_everything(cluster).await;
    under_faults(cluster, operate(Arc::clone(cluster))).await?;
    recovered(cluster).await?;
    come_to_balance(cluster).await
}

async fn come_to_balance(cluster: &Arc<Cluster>) -> Result<(), String> {
    let begun = || lock(&cluster.history.inner).scheduling.moves.begun;
    // Each request ends in balance, which later moves of other services may disturb.
    let mut verdict = Ok(());
    for _ in 0..REQUESTS {
        insist(cluster, Rebalance(REQUESTED).into()).await?;
        moves_end(cluster).await?;
        verdict = moves_lose_nothing::check_balanced(&lock(&cluster.history.inner).store, BY_HAND);
        if verdict.is_ok() {
            break;
        }
    }
    verdict?;
    recovered(cluster).await?;
    let before = begun();
    sleep(WATCHED).await;
    match begun() - before {
        0 => Ok(()),
        moves => Err(format!("{moves} tasks are moved in a balanced swarm")),
    }
}

/// Waits until no request is left, and the services with the label are in balance.
async fn moves_end(cluster: &Cluster) -> Result<(), String> {
    eventually(cluster, "no balance", |history| {
        let store = &history.store;
        if let Some(busy) = store.services().find(|service| {
            let state = service.rebalance.as_ref();
            state.is_some_and(|it| it.moving.is_some() || it.requested_at.is_some())
        }) {
            return Err(format!(
                "{} is {:?}",
                busy.spec.annotations.name, busy.rebalance
            ));
        }
        (AUTOMATIC.iter()).try_for_each(|(name, _)| moves_lose_nothing::check_balanced(store, name))
    })
    .await
}

async fn operate(cluster: Arc<Cluster>) {
    let env = &cluster.env;
    let mut release = 1;
    while cluster.is_chaos() {
        let host = cluster.host(env.index(cluster.hosts.len()));
        match env.below(10) {
            0..2 => {
                send(&cluster, set(host, Availability::Drain)).await;
                sleep(env.millis(0, THINK_TIME_MS.1)).await;
                send(&cluster, set(host, Availability::Active)).await;
            }
            2 => {
                release += 1;
                let service = AUTOMATIC[env.index(AUTOMATIC.len())];
                send(&cluster, automatic(env, service, release).into()).await;
            }
            _ => {
                send(&cluster, Rebalance(REQUESTED).into()).await;
            }
        }
        sleep(env.millis(THINK_TIME_MS.0, THINK_TIME_MS.1)).await;
    }
}
