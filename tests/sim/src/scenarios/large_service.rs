//! A service whose every change takes many transactions, and a small one that is created meanwhile.
//! The small one gets its node within a few transactions, and the work on the huge one ends.

use std::{sync::Arc, time::Duration};

use openraft::AsyncRuntime as _;
use swarm_manager_core::control;
use swarm_model::{
    error::ControlError,
    id::ServiceId,
    store::{Store, Transaction},
    time::Timestamp,
    types::{
        IpamConfig, NetworkAttachmentConfig, NetworkSpec, ServiceSpec, Task, TaskState,
        UpdateConfig, UpdateState,
    },
};

use crate::{
    cluster::{Cluster, manager::Process},
    env::{Env, sleep},
    runtime::SimRuntime,
    scenarios::chaos::{set_up, until},
};

const HOSTS: usize = 4;
const REPLICAS: usize = 60;
/// Entries of the log after which a small service's task has a node, agents' reports included.
const ENTRIES: u64 = 10;

/// What becomes of the huge service's tasks.
#[derive(Clone, Copy, Debug)]
enum Fate {
    Run,
    NoNode,
    NoAddress,
}

/// Creates, updates and removes huge services. The seed has to be one with tiny transactions.
pub fn a_small_service_beside_a_huge_one(seed: u64) -> Result<(), String> {
    let cluster = Cluster::new(Env::new(seed, None, false), HOSTS);
    let outcome = SimRuntime::with_seed(seed).block_on(async {
        set_up(&cluster).await?;
        let leader = cluster.leader().ok_or("no leader")?;
        for fate in [Fate::NoNode, Fate::NoAddress, Fate::Run] {
            let lived = life(&leader, fate).await;
            lived.map_err(|problem| format!("{fate:?}: {problem}"))?;
        }
        Ok::<(), String>(())
    });
    let violation = cluster.history.violation();
    cluster.break_cycles();
    violation.map_or(outcome, Err)
}

async fn life(leader: &Arc<Process>, fate: Fate) -> Result<(), String> {
    let mut spec = huge_spec(leader, fate).await?;
    let (id, _index) = create(leader, &spec).await?;
    let is_settled = |task: &&Task| {
        task.is_wanted() && (task.status.state == TaskState::Running || !task.status.err.is_empty())
    };
    beside(leader, "creation", |store| {
        store.tasks_of_service(&id).filter(is_settled).count() == REPLICAS
    })
    .await?;
    spec.task.force_update += 1;
    write(leader, |store, now| {
        let version = swarm_model::requests::find_service(store, id.as_str())?
            .meta
            .version;
        control::update_service(
            store,
            &id,
            version,
            spec.clone(),
            false,
            crate::cluster::requests::OPERATOR,
            now,
        )
    })
    .await?;
    beside(leader, "update", |store| {
        let status = store
            .service(&id)
            .and_then(|found| found.update_status.as_ref());
        status.is_some_and(|status| status.state == UpdateState::Completed)
    })
    .await?;
    write(leader, |store, now| {
        control::remove_service(store, &id, now)
    })
    .await?;
    beside(leader, "removal", |store| store.tasks().next().is_none()).await
}

async fn huge_spec(leader: &Process, fate: Fate) -> Result<ServiceSpec, String> {
    let mut spec = ServiceSpec::replicated("huge", "nginx:1", REPLICAS as u64);
    spec.update = Some(UpdateConfig {
        parallelism: 0,
        ..UpdateConfig::default()
    });
    match fate {
        Fate::Run => {}
        Fate::NoNode => spec.task.placement.constraints = vec!["node.labels.none==x".to_owned()],
        Fate::NoAddress => {
            let mut network = NetworkSpec {
                driver: "overlay".into(),
                ipam: vec![IpamConfig {
                    subnet: "10.9.0.0/29".parse().map_err(|_| "invalid subnet")?,
                    ..IpamConfig::default()
                }],
                ..NetworkSpec::default()
            };
            "narrow".clone_into(&mut network.annotations.name);
            write(leader, |store, now| {
                Ok(control::create_network(store, network.clone(), now, &mut leader.rng())?.1)
            })
            .await?;
            let store = leader.store().read();
            let network = store.network_by_name("narrow").ok_or("no network")?;
            spec.task.networks = vec![NetworkAttachmentConfig {
                network: network.id.clone(),
                ..NetworkAttachmentConfig::default()
            }];
        }
    }
    Ok(spec)
}

/// Creates and removes a small service while the huge one is in a stage, and waits for its end.
async fn beside(
    leader: &Process,
    stage: &str,
    is_over: impl Fn(&Store) -> bool,
) -> Result<(), String> {
    let (id, created) = create(leader, &ServiceSpec::replicated("small", "nginx:1", 1)).await?;
    let is_placed = |store: &Store| {
        store
            .tasks_of_service(&id)
            .any(|task| !task.node.is_empty())
    };
    for _ in 0..10_000 {
        if is_placed(&leader.store().read()) {
            break;
        }
        sleep(Duration::from_millis(1)).await;
    }
    let entries = leader.store().read().index() - created;
    if entries > ENTRIES || !is_placed(&leader.store().read()) {
        return Err(format!(
            "{stage}: the small service waited for {entries} entries"
        ));
    }
    write(leader, |store, now| {
        control::remove_service(store, &id, now)
    })
    .await?;
    until(&leader.cluster, stage, || is_over(&leader.store().read())).await
}

async fn create(leader: &Process, spec: &ServiceSpec) -> Result<(ServiceId, u64), String> {
    let index = write(leader, |store, now| {
        Ok(control::create_service(store, spec.clone(), now, &mut leader.rng())?.1)
    })
    .await?;
    let store = leader.store().read();
    let service = store.service_by_name(&spec.annotations.name);
    Ok((service.ok_or("no service")?.id.clone(), index))
}

async fn write(
    leader: &Process,
    decide: impl Fn(&Store, Timestamp) -> Result<Transaction, ControlError> + Send + Sync,
) -> Result<u64, String> {
    let written = leader.write(decide).await;
    Ok(written.map_err(|error| error.to_string())?.0)
}
