//! A host is lost while all else is healthy, so each task's wait can be measured. Then the host
//! returns, or the operator runs the commands that `status` gives.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use swarm_model::types::{NodeState, ServiceSpec, Task};

use super::super::{
    super::operator::{count, eventually, insist, mount, poll, recovered},
    observe, remedies,
};
use crate::{
    cluster::{Cluster, Host, volumes},
    env::{elapsed, lock, sleep},
    invariants::promises::{
        data::QUIET,
        failovers::{self, LIMIT, NEW_VOLUME_LIMIT},
        opt_out::{self, NONE},
        placeable::{self, Shortfall},
    },
    scenarios::nemesis,
};

const TICK: Duration = Duration::from_millis(50);
/// The service that is created during the outage, and its volume.
const NEWCOMER: &str = "m-newcomer";

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    poll(cluster, "without faults", || {
        volumes::with_disks(cluster, |disks| {
            failovers::check_copy_is_known(&lock(&cluster.history.inner).store, disks)
        })
    })
    .await?;
    let host = choose_host(cluster)?;
    let due = due_tasks(cluster, host);
    let stranded = (lock(&host.worker).volumes.disk.copies.keys().cloned()).collect();
    let deadline = last_contact(cluster, host) + LIMIT;

    (cluster.env).trace(format_args!("FAULT host {} is lost", host.id));
    cluster.power(host.id, false);
    futures::try_join!(
        check_failovers(cluster, host, &due, deadline),
        check_new_volume(cluster, host)
    )?;
    observe(cluster, "without a host", |store, containers| {
        placeable::check(store, containers, &stranded)
    })
    .await?;

    if cluster.env.chance(700) {
        end_waits(cluster).await?;
    } else if !shortfalls(cluster).is_empty() {
        count(cluster, "waits ended by a return");
    }
    (cluster.env).trace(format_args!("host {} returns", host.id));
    cluster.power(host.id, true);
    recovered(cluster).await
}

/// A host with data, and often the one with the volume that has an automatic copy.
fn choose_host(cluster: &Cluster) -> Result<&Host, String> {
    let is_any = cluster.env.chance(600);
    let has_data = |host: &&Host| {
        let mounts = &lock(&host.worker).volumes.disk.mounts;
        mounts.iter().any(|mount| is_any || mount.volume == QUIET)
    };
    let hosts: Vec<&Host> = cluster.hosts.iter().filter(has_data).collect();
    Ok(cluster.env.pick(&hosts).ok_or("no host has data")?)
}

fn due_tasks(cluster: &Cluster, host: &Host) -> Vec<Task> {
    let mut tasks = cluster.containers();
    volumes::with_disks(cluster, |disks| {
        tasks.retain(|task| task.node == host.node_id && failovers::is_due(task, disks));
    });
    tasks
}

/// The time of a host's last heartbeat. That of the leader's host is Raft's, which is far more frequent.
fn last_contact(cluster: &Cluster, host: &Host) -> Duration {
    if cluster
        .leader()
        .is_some_and(|leader| leader.host == host.id)
    {
        elapsed()
    } else {
        *lock(&host.last_heartbeat)
    }
}

async fn check_failovers(
    cluster: &Cluster,
    host: &Host,
    due: &[Task],
    deadline: Duration,
) -> Result<(), String> {
    for task in due {
        let service = &task.service_annotations.name;
        await_assignment(cluster, (service, task.slot), host, deadline).await?;
        if !task.spec.container.mounts.is_empty() {
            count(cluster, "failovers in time");
        }
    }
    Ok(())
}

async fn check_new_volume(cluster: &Arc<Cluster>, host: &Host) -> Result<(), String> {
    eventually(cluster, "without a host", |history| {
        let node = history.store.node(&host.node_id);
        let is_down = node.is_some_and(|node| node.status.state == NodeState::Down);
        is_down.ok_or_else(|| "its node is not down".to_owned())
    })
    .await?;

    let mut spec = ServiceSpec::replicated(NEWCOMER, "newcomer:1", 1);
    spec.task.container.mounts.push(mount(NEWCOMER, false));
    insist(cluster, spec.into()).await?;
    await_assignment(cluster, (NEWCOMER, 1), host, elapsed() + NEW_VOLUME_LIMIT).await
}

async fn await_assignment(
    cluster: &Cluster,
    (service, slot): (&str, u64),
    lost: &Host,
    deadline: Duration,
) -> Result<(), String> {
    loop {
        let verdict = {
            let store = &lock(&cluster.history.inner).store;
            failovers::check(store, service, slot, &lost.node_id)
        };
        if verdict.is_ok() || elapsed() >= deadline {
            return verdict;
        }
        sleep(TICK.min(deadline.saturating_sub(elapsed()))).await;
    }
}

fn shortfalls(cluster: &Cluster) -> Vec<Shortfall> {
    let containers = cluster.containers();
    placeable::shortfalls(&lock(&cluster.history.inner).store, &containers)
}

/// Runs the command of each volume that a task waits for, once. Then every task must run.
async fn end_waits(cluster: &Arc<Cluster>) -> Result<(), String> {
    let waiting = shortfalls(cluster).into_iter();
    let awaited: BTreeSet<String> = waiting.flat_map(|shortfall| shortfall.volumes).collect();

    for name in &awaited {
        remedies::end_wait(cluster, name).await?;
    }
    if awaited.contains(NONE) {
        nemesis::let_time_pass(cluster, opt_out::WAIT);
    }

    poll(cluster, "`status` does not end the wait", || {
        let waiting = shortfalls(cluster).into_iter().next();
        waiting.map_or(Ok(()), |shortfall| Err(shortfall.to_string()))
    })
    .await
}
