//! A service with a volume that sleeps, and its client. Two invariants go with them: a service with
//! an open connection does not fall asleep, and with a quorum and room every connection succeeds.

use std::{sync::Arc, time::Duration};

use swarm_model::{
    id::{NodeId, TaskId},
    labels::{
        sleep::AFTER,
        volume::{POLICY, STANDBY},
    },
    types::{NodeState, PortConfig, Service, ServiceSpec, SleepPhase, TaskState, WAKE_TIMEOUT},
};

use super::super::operator::{count, insist, label, mount, poll};
use crate::{
    cluster::{Cluster, Host},
    env::{elapsed, lock, sleep},
};

const NAME: &str = "m-preview";
const TICK: Duration = Duration::from_millis(100);
/// Longer than the idle time.
const SILENCE: Duration = Duration::from_secs(13);

/// What becomes of a SYN.
enum Attempt {
    Accepted(TaskId, NodeId),
    Held,
    Refused,
}

pub(super) async fn deploy(cluster: &Arc<Cluster>) -> Result<(), String> {
    let mut spec = ServiceSpec::replicated(NAME, "preview:1", 1);
    label(&mut spec, AFTER, "10s");
    label(&mut spec, POLICY, "move");
    label(&mut spec, STANDBY, "@every 1m");
    spec.task.container.mounts.push(mount("preview", false));
    spec.endpoint.get_or_insert_default().ports = vec![PortConfig {
        target_port: 80,
        published_port: 8099,
        ..PortConfig::default()
    }];
    insist(cluster, spec.into()).await
}

fn phase(cluster: &Cluster) -> Option<SleepPhase> {
    let history = lock(&cluster.history.inner);
    history
        .store
        .service_by_name(NAME)
        .and_then(Service::sleep_phase)
}

fn send_syn(cluster: &Cluster, from: &Host) -> Attempt {
    let backend = {
        let worker = &mut *lock(&from.worker);
        let set = &worker.assignments;
        let Some(service) = set.named(NAME).find_map(|it| it.service()) else {
            return Attempt::Refused;
        };
        let backends = service.backends(set.endpoints_of(&service.id));
        if backends.is_empty() && service.holds_clients() {
            if from.has_agent() {
                worker.sleepers.signal(&service.id);
            }
            return Attempt::Held;
        }
        (backends.first()).and_then(|it| Some((it.task.clone()?, it.node.clone())))
    };
    match backend.filter(|(task, node)| from.is_powered() && cluster.runs(node).contains(task)) {
        Some((task, node)) => {
            lock(&from.worker).sleepers.last_traffic = Some(elapsed());
            Attempt::Accepted(task, node)
        }
        None => Attempt::Refused,
    }
}

/// Connects as TCP does. `None` if that is refused, or times out.
async fn connect(cluster: &Cluster) -> Option<(TaskId, NodeId)> {
    let (from, began) = (
        cluster.host(cluster.env.index(cluster.hosts.len())),
        elapsed(),
    );
    while elapsed() < began + WAKE_TIMEOUT {
        match send_syn(cluster, from) {
            Attempt::Accepted(task, node) => return Some((task, node)),
            Attempt::Refused => return None,
            Attempt::Held => sleep(10 * TICK).await,
        }
    }
    None
}

/// Keeps a connection open in silence, until its task or its node ends.
async fn stay_silent(cluster: &Cluster, task: TaskId, node: NodeId) -> Result<(), String> {
    // A node that is down connects although the service has been closed.
    let host = cluster
        .host_of(&node)
        .filter(|_| phase(cluster) == Some(SleepPhase::Awake));
    let (Some(host), until) = (host, elapsed() + SILENCE) else {
        return Ok(());
    };
    (lock(&host.worker).sleepers.open_until).insert(task.clone(), until);
    let restores = || {
        lock(&cluster.history.inner)
            .scheduling
            .exercised
            .get("restores")
            .copied()
    };
    let is_up = || {
        let store = &lock(&cluster.history.inner).store;
        store
            .node(&node)
            .is_some_and(|it| it.status.state != NodeState::Down)
    };
    let before = restores();
    while elapsed() < until && is_up() && restores() == before {
        if !lock(&host.worker)
            .in_state(TaskState::Running)
            .contains(&task)
        {
            break;
        }
        if phase(cluster) == Some(SleepPhase::Asleep) {
            return Err(format!("{NAME} falls asleep with an open connection"));
        }
        sleep(TICK).await;
    }
    Ok(())
}

/// Runs until the faults end. A connection may fail meanwhile.
pub(super) async fn run(cluster: Arc<Cluster>) {
    while cluster.is_chaos() {
        sleep(TICK).await;
        let is_closed = phase(&cluster).is_some_and(SleepPhase::is_closed);
        if cluster.env.chance(if is_closed { 100 } else { 2 })
            && let Some((task, node)) = connect(&cluster).await
        {
            if is_closed {
                count(&cluster, "wakes under faults");
            }
            if cluster.env.chance(300) {
                let verdict = stay_silent(&cluster, task, node).await;
                lock(&cluster.history.inner).record_verdict(verdict);
            }
        }
    }
}

/// Without faults the service falls asleep, and a client at any moment of that is served.
pub(super) async fn finish(cluster: &Cluster) -> Result<(), String> {
    let is_closed = || phase(cluster).is_some_and(SleepPhase::is_closed);
    poll(cluster, NAME, || {
        is_closed()
            .then_some(())
            .ok_or_else(|| "it stays awake".into())
    })
    .await?;
    sleep(cluster.env.millis(0, 1500)).await;
    let connection = connect(cluster).await;
    let (task, node) = connection.ok_or_else(|| format!("a connection does not wake {NAME}"))?;
    if cluster.env.chance(300) {
        stay_silent(cluster, task, node).await?;
    }
    Ok(())
}
