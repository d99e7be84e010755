//! Causes faults and ends each after a while.

use std::{sync::Arc, time::Duration};

use swarm_model::types::{Availability, Role};

use crate::{
    cluster::{
        Cluster,
        requests::{Request, send_request},
    },
    env::{Task, sleep, start},
    network::HostId,
    runtime::SimJoinError,
    storage::disk::CrashPoint,
};

/// Pause between two faults, milliseconds.
const PAUSE_MS: (u64, u64) = (150, 2000);
/// How long a fault lasts, milliseconds.
const LASTS_MS: (u64, u64) = (200, 5000);
const MAX_MANAGERS: usize = 5;
/// A clock is set forward or back by up to this many milliseconds.
const CLOCK_STEP_MS: u64 = 60_000;

/// The running end of a fault: resolves when the fault is over.
pub(super) type Rest = Vec<Task>;

/// Causes faults until the scenario stops them, then waits for the last to end. `calm`
/// multiplies the pauses.
pub(crate) async fn run(cluster: Arc<Cluster>, calm: u64) -> Result<(), SimJoinError> {
    let mut in_progress = Rest::new();
    while cluster.is_chaos() {
        sleep(cluster.env.millis(PAUSE_MS.0, calm * PAUSE_MS.1)).await;
        in_progress.extend(one_fault(&cluster));
    }
    for rest in in_progress {
        rest.await?;
    }
    Ok(())
}

fn one_fault(cluster: &Arc<Cluster>) -> Rest {
    let env = &cluster.env;
    let lasts = env.millis(LASTS_MS.0, LASTS_MS.1);
    let any = env.index(cluster.hosts.len());
    let managers = cluster.managers();
    let Some(manager) = env.pick(&managers).copied() else {
        return Rest::new();
    };
    let leader = cluster.leader().map_or(manager, |leader| leader.host);
    match env.below(30) {
        0 => kill(cluster, manager),
        1 | 2 => kill(cluster, leader),
        3 => kill_all(cluster, &managers),
        4 => power_off(cluster, any, lasts),
        5 => isolate(cluster, any, lasts),
        6 | 7 => isolate(cluster, leader, lasts),
        8 => one_way(cluster, leader, any, lasts),
        9 => one_way(cluster, any, leader, lasts),
        10 | 22 => split(cluster, lasts),
        11 | 21 => bad_network(cluster, lasts),
        12 => slow_disk(cluster, manager, lasts),
        13 => crash_point(cluster, manager, CrashPoint::AfterVote),
        14 => crash_point(cluster, manager, CrashPoint::AfterAppend),
        15 | 20 => hand_over(cluster),
        16 if managers.len() < MAX_MANAGERS => set_role(cluster, any, Role::Manager),
        16 | 17 => set_role(cluster, manager, Role::Worker),
        18 | 19 => set_role(cluster, any, Role::Manager),
        23 => freeze(cluster, leader, lasts),
        24 => freeze(cluster, manager, lasts),
        25 | 26 => kill_agent(cluster, any, lasts),
        27 => set_clock(cluster, leader, lasts),
        28 => set_clock(cluster, any, lasts),
        _ => kill_during_election(cluster, leader, &managers),
    }
}

pub(super) fn kill(cluster: &Arc<Cluster>, host: HostId) -> Rest {
    cluster
        .env
        .trace(format_args!("FAULT kill manager of host {host}"));
    cluster.kill(host);
    Rest::new()
}

fn kill_all(cluster: &Arc<Cluster>, managers: &[HostId]) -> Rest {
    cluster
        .env
        .trace(format_args!("FAULT kill all managers {managers:?}"));
    for host in managers {
        cluster.kill(*host);
    }
    Rest::new()
}

/// Kills the leader, and every other manager after it has given its vote in the election.
fn kill_during_election(cluster: &Arc<Cluster>, leader: HostId, managers: &[HostId]) -> Rest {
    cluster.env.trace(format_args!(
        "FAULT kill {leader} and each other after its vote"
    ));
    cluster.kill(leader);
    let voters = managers.iter().filter(|host| **host != leader);
    let deaths = voters.map(|host| {
        let (cluster, host) = (Arc::clone(cluster), *host);
        start(async move {
            sleep(cluster.env.millis(250, 1200)).await;
            cluster.kill_for(host, cluster.env.millis(1, 60));
        })
    });
    deaths.collect()
}

pub(super) fn power_off(cluster: &Arc<Cluster>, host: HostId, lasts: Duration) -> Rest {
    cluster
        .env
        .trace(format_args!("FAULT power off host {host} for {lasts:?}"));
    cluster.power(host, false);
    let cluster = Arc::clone(cluster);
    let rest = start(async move {
        sleep(lasts).await;
        cluster.power(host, true);
    });
    vec![rest]
}

/// Removes all cuts after a while, including those of other faults.
fn join_later(cluster: &Arc<Cluster>, lasts: Duration) -> Rest {
    let cluster = Arc::clone(cluster);
    let rest = start(async move {
        sleep(lasts).await;
        cluster.env.trace(format_args!("healed: cuts"));
        cluster.network.join();
    });
    vec![rest]
}

pub(super) fn isolate(cluster: &Arc<Cluster>, host: HostId, lasts: Duration) -> Rest {
    cluster
        .env
        .trace(format_args!("FAULT isolate host {host} for {lasts:?}"));
    for other in 0..cluster.hosts.len() {
        cluster.network.cut(host, other);
        cluster.network.cut(other, host);
    }
    join_later(cluster, lasts)
}

fn one_way(cluster: &Arc<Cluster>, from: HostId, to: HostId, lasts: Duration) -> Rest {
    cluster
        .env
        .trace(format_args!("FAULT cut from {from} to {to} for {lasts:?}"));
    cluster.network.cut(from, to);
    join_later(cluster, lasts)
}

fn split(cluster: &Arc<Cluster>, lasts: Duration) -> Rest {
    let hosts = cluster.hosts.len();
    let side: Vec<bool> = (0..hosts).map(|_| cluster.env.chance(500)).collect();
    cluster
        .env
        .trace(format_args!("FAULT split {side:?} for {lasts:?}"));
    for from in 0..hosts {
        for to in 0..hosts {
            if side.get(from) != side.get(to) {
                cluster.network.cut(from, to);
            }
        }
    }
    join_later(cluster, lasts)
}

fn bad_network(cluster: &Arc<Cluster>, lasts: Duration) -> Rest {
    let env = &cluster.env;
    let (lost, copied) = (env.below(250), env.below(250));
    let delay_ms = 2 + env.below(150);
    env.trace(format_args!(
        "FAULT bad network {lost} {copied} {delay_ms} for {lasts:?}"
    ));
    cluster.network.set_bad(lost, copied, delay_ms);
    let cluster = Arc::clone(cluster);
    let rest = start(async move {
        sleep(lasts).await;
        cluster.network.set_bad(0, 0, 2);
    });
    vec![rest]
}

fn slow_disk(cluster: &Arc<Cluster>, host: HostId, lasts: Duration) -> Rest {
    let factor = 10 + u32::try_from(cluster.env.below(300)).unwrap_or(0);
    cluster.env.trace(format_args!(
        "FAULT disk of {host} {factor} times slower for {lasts:?}"
    ));
    cluster.host(host).disk.set_slow(factor);
    let cluster = Arc::clone(cluster);
    let rest = start(async move {
        sleep(lasts).await;
        cluster.host(host).disk.set_slow(1);
    });
    vec![rest]
}

fn crash_point(cluster: &Arc<Cluster>, host: HostId, point: CrashPoint) -> Rest {
    cluster
        .env
        .trace(format_args!("FAULT host {host} will die {point:?}"));
    cluster.host(host).disk.set_crash_point(Some(point));
    Rest::new()
}

fn freeze(cluster: &Arc<Cluster>, host: HostId, lasts: Duration) -> Rest {
    cluster.env.trace(format_args!(
        "FAULT manager of {host} is suspended for {lasts:?}"
    ));
    cluster.host(host).freeze(lasts);
    Rest::new()
}

pub(super) fn kill_agent(cluster: &Arc<Cluster>, host: HostId, lasts: Duration) -> Rest {
    cluster
        .env
        .trace(format_args!("FAULT agent of {host} is gone for {lasts:?}"));
    cluster.host(host).kill_agent(lasts);
    Rest::new()
}

pub(super) fn set_clock(cluster: &Arc<Cluster>, host: HostId, lasts: Duration) -> Rest {
    let step = i64::try_from(cluster.env.below(2 * CLOCK_STEP_MS)).unwrap_or(0);
    let step = step - i64::try_from(CLOCK_STEP_MS).unwrap_or(0);
    cluster.env.trace(format_args!(
        "FAULT clock of {host} is set by {step} ms for {lasts:?}"
    ));
    cluster.host(host).set_clock(step);
    let cluster = Arc::clone(cluster);
    let rest = start(async move {
        sleep(lasts).await;
        cluster.host(host).set_clock(0);
    });
    vec![rest]
}

/// Lets a long time pass at once. The leader dies, because a new one takes its timers from the clock.
pub(super) fn let_time_pass(cluster: &Arc<Cluster>, time: Duration) {
    cluster.leap(time);
    if let Some(leader) = cluster.leader() {
        kill(cluster, leader.host);
    }
}

fn hand_over(cluster: &Arc<Cluster>) -> Rest {
    let Some(leader) = cluster.leader() else {
        return Rest::new();
    };
    let rest = start(async move {
        leader.hand_over().await;
    });
    vec![rest]
}

fn set_role(cluster: &Arc<Cluster>, host: HostId, role: Role) -> Rest {
    let cluster = Arc::clone(cluster);
    let rest = start(async move {
        let node = cluster.host(host).node_id.clone();
        let response = send_request(&cluster, host, Request::SetRole { node, role }).await;
        let done = response.is_some();
        cluster
            .env
            .trace(format_args!("role of host {host} {role:?}: {done}"));
    });
    vec![rest]
}

/// Ends every fault.
pub(crate) fn heal_everything(cluster: &Arc<Cluster>) {
    cluster.env.trace(format_args!("all faults are healed"));
    cluster.network.heal();
    for host in &cluster.hosts {
        host.disk.set_slow(1);
        host.disk.set_crash_point(None);
        cluster.power(host.id, true);
    }
}

/// Sets every node to `active`, as an operator would.
pub(crate) async fn activate_everything(cluster: &Arc<Cluster>) {
    for host in &cluster.hosts {
        loop {
            let request = Request::SetAvailability {
                node: host.node_id.clone(),
                availability: Availability::Active,
            };
            if send_request(cluster, host.id, request).await.is_some() {
                break;
            }
            if cluster.history.violation().is_some() {
                return;
            }
            sleep(Duration::from_millis(500)).await;
        }
    }
}
