//! `swarm update`: every setting goes up and down while a service runs, and no task is replaced.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::AsyncRuntime as _;
use swarm_model::{
    id::TaskId,
    types::{Annotations, ClusterSpec, LogDriver, ServiceMode, TaskState},
};

use crate::{
    cluster::{
        Cluster, reachability,
        requests::{Request, send_request},
    },
    env::{Env, sleep, spawn},
    runtime::SimRuntime,
    scenarios::chaos::{set_up, until},
};

const HOSTS: usize = 5;
/// Every setting has a low, a middle and a high value.
const LEVELS: usize = 3;
/// Every step from one level to another.
const STEPS: [usize; 7] = [1, 2, 1, 0, 2, 0, 1];
/// Longer than the longest heartbeat interval, and than the grace of the middle period.
const SETTLE: Duration = Duration::from_secs(16);

/// The changes that give each setting the level that `level` returns. All fields are named, so a
/// new setting does not compile without its values here.
fn changes(mut level: impl FnMut() -> usize) -> [Request; 2] {
    let label = |number| (format!("label{number}"), String::new());
    let driver = |name: &str| LogDriver {
        name: name.to_owned(),
        ..LogDriver::default()
    };
    let spec = ClusterSpec {
        annotations: Annotations {
            name: "default".to_owned(),
            labels: (0..level()).map(label).collect(),
        },
        task_history_retention_limit: [0, 5, -1][level()],
        heartbeat_period: Duration::from_secs([1, 5, 60][level()]),
        node_cert_expiry: Duration::from_hours([1, 2160, 87_600][level()]),
        snapshot_interval: [10, 60, 10_000][level()],
        keep_old_snapshots: [0, 1, 5][level()],
        log_entries_for_slow_followers: [0, 20, 500][level()],
        auto_lock_managers: [false, false, true][level()],
        ca_force_rotate: [0, 1, 2][level()],
        task_log_driver: [Some("none"), None, Some("local")][level()].map(driver),
        ..ClusterSpec::default()
    };
    [
        Request::SetSettings(Box::new(spec)),
        Request::SetDataPathPort([1024, 4789, 49_000][level()]),
    ]
}

/// Any change of the settings, for a run with faults.
pub(crate) fn random(env: &Env) -> Request {
    let [settings, port] = changes(|| env.index(LEVELS));
    if env.chance(800) { settings } else { port }
}

/// Takes all settings through every step between their levels, without any fault.
pub fn changing_settings(seed: u64) -> Result<(), String> {
    let cluster = Cluster::new(Env::new(seed, None, false), HOSTS);
    let outcome = SimRuntime::with_seed(seed).block_on(script(&cluster));
    let violation = cluster.history.violation();
    cluster.break_cycles();
    violation.map_or(outcome, Err)
}

async fn script(cluster: &Arc<Cluster>) -> Result<(), String> {
    set_up(cluster).await?;
    spawn(reachability::watch(Arc::clone(cluster)));
    let create = Request::CreateService {
        name: "s-web".to_owned(),
        mode: ServiceMode::Global,
        network: None,
        port: Some(8080),
    };
    send(cluster, create).await?;
    until(cluster, "the service", || running(cluster).len() == HOSTS).await?;
    let tasks = running(cluster);
    for level in STEPS {
        for change in changes(|| level) {
            send(cluster, change).await?;
        }
        sleep(SETTLE).await;
        if running(cluster) != tasks {
            return Err(format!("the settings of level {level} have replaced tasks"));
        }
    }
    Ok(())
}

async fn send(cluster: &Arc<Cluster>, request: Request) -> Result<(), String> {
    let failed = format!("{request:?} has failed");
    send_request(cluster, 0, request)
        .await
        .map(drop)
        .ok_or(failed)
}

pub(super) fn running(cluster: &Cluster) -> BTreeSet<TaskId> {
    let Some(leader) = cluster.leader() else {
        return BTreeSet::new();
    };
    let store = leader.store().read();
    let running = store
        .tasks()
        .filter(|task| task.status.state == TaskState::Running);
    running.map(|task| task.id.clone()).collect()
}
