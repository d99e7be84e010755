//! The faults of the mixed scenario, one after the other: those that a careful operator meets.

use std::{sync::Arc, time::Duration};

use swarm_model::types::{FileKind, Role};

use super::{
    super::operator::{insist, recovered},
    stack,
};
use crate::{
    cluster::{Cluster, requests::Request},
    env::{elapsed, lock, sleep},
    invariants::promises::{data::QUIET, writers::SHARE},
    network::HostId,
    runtime::SimJoinError,
    scenarios::nemesis,
};

/// Pause between two faults, milliseconds.
const PAUSE_MS: (u64, u64) = (1000, 7000);
/// A short outage is long enough for the node to be down.
const OUTAGE_MS: (u64, u64) = (3000, 9000);
/// An outage in which a small volume fails over, and a node without its agent is down.
const FAILOVER: Duration = Duration::from_secs(18);
/// The leaps of the clocks in a long outage. After a day, the copies that moves have sealed are deleted.
const LONG: [Duration; 2] = [Duration::from_mins(6), Duration::from_hours(25)];
/// Bytes per second. The swarm's state is as much smaller than a real one as this is slower.
const SLOW_LINK: u32 = 40_000;
const MAX_ROUND_TRIP_MS: u64 = 1000;
const SLOW_SYNC_MS: (u64, u64) = (100, 2000);
const CONFIG_BYTES: usize = 150_000;
/// How long a write may take without any fault but a slow link.
const WRITE_TIME: Duration = Duration::from_secs(2);
const PROMOTION_TIME: Duration = Duration::from_mins(1);

pub(super) async fn run(cluster: Arc<Cluster>) -> Result<(), SimJoinError> {
    let env = &cluster.env;
    let kinds = if env.chance(300) { 10 } else { 8 };
    while cluster.is_chaos() {
        sleep(env.millis(PAUSE_MS.0, PAUSE_MS.1)).await;
        let (host, lasts) = (
            env.index(cluster.hosts.len()),
            env.millis(OUTAGE_MS.0, OUTAGE_MS.1),
        );
        let rest = match env.below(kinds) {
            0 if env.chance(600) => {
                let home = home_of_quiet_volume(&cluster).unwrap_or(host);
                nemesis::isolate(&cluster, home, FAILOVER)
            }
            0..3 => nemesis::isolate(&cluster, host, lasts),
            3 => nemesis::power_off(&cluster, host, lasts),
            4 if env.chance(400) => {
                let writer = cluster.host_running(SHARE).map_or(host, |writer| writer.id);
                nemesis::kill_agent(&cluster, writer, FAILOVER)
            }
            4 => nemesis::kill_agent(&cluster, host, lasts),
            5 if env.chance(500) => super::clones::boot(&cluster, host, lasts).await,
            5 => nemesis::kill(&cluster, cluster.leader().map_or(host, |it| it.host)),
            6 if env.chance(500) => {
                let millis = env.below(MAX_ROUND_TRIP_MS) + 1;
                env.trace(format_args!("FAULT round trips take {millis} ms"));
                cluster.network.set_round_trip(millis);
                sleep(lasts).await;
                cluster.network.set_round_trip(2);
                Vec::new()
            }
            6 => {
                env.trace(format_args!("FAULT slow link of host {host}"));
                cluster.network.set_rate(host, Some(SLOW_LINK));
                sleep(lasts).await;
                cluster.network.set_rate(host, None);
                Vec::new()
            }
            7 => slow_disks(&cluster, lasts).await,
            _ => long_outage(&cluster, host).await,
        };
        for rest in rest {
            rest.await?;
        }
    }
    Ok(())
}

/// Most disks are slow, and half of the time the leader dies meanwhile.
async fn slow_disks(cluster: &Arc<Cluster>, lasts: Duration) -> nemesis::Rest {
    let env = &cluster.env;
    for host in cluster.hosts.iter().filter(|_| env.chance(750)) {
        let delay = env.millis(SLOW_SYNC_MS.0, SLOW_SYNC_MS.1);
        env.trace(format_args!(
            "FAULT syncs of host {} take {delay:?}",
            host.id
        ));
        host.disk.set_delay(delay);
    }
    if let Some(leader) = cluster.leader().filter(|_| env.chance(500)) {
        nemesis::kill(cluster, leader.host);
    }
    sleep(lasts).await;
    for host in &cluster.hosts {
        host.disk.set_delay(Duration::ZERO);
    }
    Vec::new()
}

fn home_of_quiet_volume(cluster: &Cluster) -> Option<HostId> {
    let history = lock(&cluster.history.inner);
    let volume = history.store.volume(QUIET)?;
    cluster.host_of(&volume.node).map(|home| home.id)
}

/// Minutes pass while the host is cut off, or a day.
async fn long_outage(cluster: &Arc<Cluster>, host: HostId) -> nemesis::Rest {
    let rest = nemesis::isolate(cluster, host, Duration::from_secs(14));
    sleep(Duration::from_secs(5)).await;
    {
        let history = &mut *lock(&cluster.history.inner);
        history.scheduling.promises.jobs.excuse_all(&history.store);
    }
    nemesis::let_time_pass(cluster, LONG[cluster.env.index(LONG.len())]);
    rest
}

/// Gives a single manager two more, the first of them behind a slow link. The swarm must take
/// writes all the while.
pub(super) async fn promote_behind_slow_link(cluster: &Arc<Cluster>) -> Result<(), String> {
    let promote = |host| Request::SetRole {
        node: cluster.host(host).node_id.clone(),
        role: Role::Manager,
    };
    insist(
        cluster,
        stack::file(FileKind::Config, "large", vec![b'x'; CONFIG_BYTES]),
    )
    .await?;
    cluster.network.set_rate(1, Some(SLOW_LINK));
    insist(cluster, promote(1)).await?;
    let give_up = elapsed() + PROMOTION_TIME;
    let is_recorded = || {
        let history = lock(&cluster.history.inner);
        history.store.members().count() > 1
    };
    while !is_recorded() {
        let began = elapsed();
        let first = cluster.process(0).ok_or("the first manager has died")?;
        let written = first
            .execute(&Request::RotateToken { role: Role::Worker })
            .await;
        if written.is_err() || elapsed() > began + WRITE_TIME {
            return Err("the swarm takes no writes during a promotion".to_owned());
        }
        if began > give_up {
            return Err("the promotion does not end".to_owned());
        }
        sleep(Duration::from_millis(500)).await;
    }
    cluster.network.set_rate(1, None);
    insist(cluster, promote(2)).await?;
    recovered(cluster).await
}
