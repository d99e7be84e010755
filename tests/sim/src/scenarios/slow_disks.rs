//! The leader dies while the managers' disks or replies are slow. Another one is elected, stays,
//! takes writes and compacts its log, and no task is replaced.

use std::{sync::Arc, time::Duration};

use openraft::{AsyncRuntime as _, async_runtime::watch::WatchReceiver as _};
use swarm_model::types::{Role, ServiceMode};

use crate::{
    cluster::{
        Cluster,
        manager::Process,
        requests::{Request, send_request},
    },
    env::{Env, elapsed, sleep, within},
    runtime::SimRuntime,
    scenarios::{
        chaos::{form, until},
        settings::running,
    },
};

const HOSTS: usize = 5;
const ELECTION_TIMEOUT: Duration = Duration::from_mins(1);
const POLL: Duration = Duration::from_millis(10);

/// Gives the disks of the hosts these sync times, in turn. Returns the duration of the failover.
pub fn failover_with_syncs_of(seed: u64, syncs: &[Duration]) -> Result<Duration, String> {
    failover(seed, |cluster| {
        for (host, sync) in cluster.hosts.iter().zip(syncs.iter().cycle()) {
            host.disk.set_delay(*sync);
        }
    })
}

/// Returns the duration of a failover among distant or overloaded managers.
pub fn failover_with_round_trips_of(seed: u64, millis: u64) -> Result<Duration, String> {
    failover(seed, |cluster| cluster.network.set_round_trip(millis))
}

fn failover(seed: u64, slow_down: impl FnOnce(&Cluster)) -> Result<Duration, String> {
    let cluster = Cluster::new(Env::new(seed, None, false), HOSTS);
    let outcome = SimRuntime::with_seed(seed).block_on(script(&cluster, slow_down));
    let violation = cluster.history.violation();
    cluster.break_cycles();
    violation.map_or(outcome, Err)
}

async fn script(
    cluster: &Arc<Cluster>,
    slow_down: impl FnOnce(&Cluster),
) -> Result<Duration, String> {
    form(cluster).await?;
    let create = Request::CreateService {
        name: "s-web".to_owned(),
        mode: ServiceMode::Global,
        network: None,
        port: None,
    };
    send_request(cluster, 0, create).await.ok_or("no service")?;
    until(cluster, "the service", || running(cluster).len() == HOSTS).await?;
    let tasks = running(cluster);
    slow_down(cluster);
    let killed = elapsed();
    cluster.kill(cluster.leader().ok_or("no first leader")?.host);
    let leader = within(ELECTION_TIMEOUT, working_leader(cluster)).await;
    let leader = leader.ok_or("no leader is elected")?;
    let failover = elapsed().saturating_sub(killed);
    write_past_a_purge(&leader).await?;
    if running(cluster) != tasks {
        return Err("tasks were replaced".to_owned());
    }
    Ok(failover)
}

async fn working_leader(cluster: &Cluster) -> Arc<Process> {
    loop {
        if let Some(leader) = cluster.leader().filter(|it| *it.drive.leading().borrow()) {
            return leader;
        }
        sleep(POLL).await;
    }
}

async fn write_past_a_purge(leader: &Process) -> Result<(), String> {
    let purged = || leader.raft.raft().metrics().borrow_watched().purged;
    let (term, before) = (leader.leads(), purged());
    loop {
        let is_last = purged() != before;
        let written = leader
            .execute(&Request::RotateToken { role: Role::Worker })
            .await;
        written.map_err(|error| format!("a write has failed: {error}"))?;
        if leader.leads() != term {
            return Err("the leader has not stayed".to_owned());
        }
        if is_last {
            return Ok(());
        }
    }
}
