//! The part of an agent that supervises its manager: restarts it after a crash, and lets it join
//! and leave as the node's role demands.

use std::{sync::Arc, time::Duration};

use swarm_manager_replica::Snapshots as _;
use swarm_model::types::Role;

use crate::{
    cluster::{Cluster, DesiredRole, Host, manager::Process},
    env::{lock, sleep, spawn, within},
    network::HostId,
};

const TICK: Duration = Duration::from_millis(50);
/// How long a join may take.
const JOIN_TIMEOUT: Duration = Duration::from_secs(35);

/// Supervises the manager of a host.
pub(crate) async fn supervise(cluster: Arc<Cluster>, host: HostId) {
    let mut joined = false;
    loop {
        sleep(TICK).await;
        if let Some(dead_process) = cluster.dead_process(host) {
            cluster.env.trace(format_args!("dead {dead_process:?}"));
            cluster.pause(host);
            reap(dead_process);
        }
        if !cluster.may_start(host) {
            continue;
        }
        let this = cluster.host(host);
        let member = *lock(&this.member);
        let Some(member) = member else {
            joined = false;
            if (*lock(&this.desired_role))
                .is_some_and(|desired_role| desired_role.role == Role::Manager)
            {
                join(&cluster, this).await;
            }
            continue;
        };
        if cluster.process(host).is_none() {
            if let Err(error) = Process::start(&cluster, host, member).await {
                cluster
                    .env
                    .trace(format_args!("host {host}: no start: {error}"));
            }
            continue;
        }
        let Some(desired_role) = *lock(&this.desired_role) else {
            continue;
        };
        joined |= desired_role.member == Some(member);
        match desired_role {
            DesiredRole {
                role: Role::Worker,
                member: None,
            } => forget(&cluster, this),
            // A manager that was demoted and promoted again joins under a new member number.
            DesiredRole { member: now, .. } if joined && now != Some(member) => {
                forget(&cluster, this);
            }
            DesiredRole {
                role: Role::Manager,
                member: now,
            } if now != Some(member) => become_voter(&cluster, this, member).await,
            DesiredRole { .. } => {}
        }
    }
}

/// Waits for the end of a dead process's tasks.
fn reap(dead_process: Arc<Process>) {
    spawn(async move {
        dead_process.raft.stop().await;
    });
}

/// Removes a manager that has left, with its disk.
fn forget(cluster: &Arc<Cluster>, host: &Host) {
    cluster
        .env
        .trace(format_args!("host {} forgets its manager", host.id));
    *lock(&host.member) = None;
    host.disk.wipe();
}

/// Asks any manager for the leader. Agents learn only of those that have joined.
async fn find_leader(cluster: &Arc<Cluster>, host: HostId) -> Option<Arc<Process>> {
    let mut managers = cluster.managers();
    managers.retain(|it| {
        let history = lock(&cluster.history.inner);
        let node = history.store.node(&cluster.host(*it).node_id);
        node.is_some_and(|node| node.manager.is_some())
    });
    let first = *cluster.env.pick(&managers)?;
    cluster.network.stream(host, first).await.ok()?;
    let leader = cluster.process(first)?.leader_host().await?;
    cluster.network.stream(first, host).await.ok()?;
    cluster.network.stream(host, leader).await.ok()?;
    cluster.process(leader)
}

/// Requests a member number and starts the manager with it.
async fn join(cluster: &Arc<Cluster>, host: &Host) {
    let asked = async {
        let leader = find_leader(cluster, host.id).await?;
        let given = leader.join(host.id, 0).await.ok()?;
        cluster.network.stream(leader.host, host.id).await.ok()?;
        Some(given)
    };
    let Some((number, removed, index)) = within(JOIN_TIMEOUT, asked).await.flatten() else {
        sleep(cluster.env.millis(100, 1000)).await;
        return;
    };
    host.disk.wipe();
    let noted = host.disk.open().note_removed(move || removed).await;
    if let Err(error) = noted {
        cluster
            .env
            .trace(format_args!("host {}: no join: {error}", host.id));
        return;
    }
    lock(&cluster.history.inner).removals.knows(number, index);
    *lock(&host.member) = Some(number);
    if let Err(error) = Process::start(cluster, host.id, number).await {
        cluster
            .env
            .trace(format_args!("host {}: no start: {error}", host.id));
        return;
    }
    become_voter(cluster, host, number).await;
}

/// Requests the role of a voter until the node object confirms it.
async fn become_voter(cluster: &Arc<Cluster>, host: &Host, number: u64) {
    let asked = async {
        let leader = find_leader(cluster, host.id).await?;
        let host_id = host.id;
        let joined = leader.join(host_id, number).await;
        if let Err(error) = &joined {
            cluster
                .env
                .trace(format_args!("host {host_id} does not join: {error}"));
        }
        joined.ok()
    };
    if within(JOIN_TIMEOUT, asked).await.flatten().is_none() {
        sleep(cluster.env.millis(100, 1000)).await;
    }
}
