//! Samples which nodes can reach the leader, for the invariant `reachable_nodes_stay_up`.

use std::{sync::Arc, time::Duration};

use super::{Cluster, Host, manager::Process};
use crate::{
    env::{elapsed, lock, sleep},
    invariants::reachable_nodes_stay_up::Reach,
};

const TICK: Duration = Duration::from_millis(50);

/// Keeps the cluster's [`Reach`] up to date.
pub(crate) async fn watch(cluster: Arc<Cluster>) {
    loop {
        sleep(TICK).await;
        let leader = cluster.leader();
        let term = leader
            .as_ref()
            .and_then(|process| Some((process.raft_id, process.leads()?)));
        let mut reach = lock(&cluster.reach);
        if reach.leader != term {
            *reach = Reach {
                leader: term,
                ..Reach::default()
            };
        }
        for host in &cluster.hosts {
            if leader
                .as_ref()
                .is_some_and(|leader| reaches(&cluster, host, leader))
            {
                let since = reach.since.entry(host.node_id.clone());
                since.or_insert_with(elapsed);
            } else {
                reach.since.remove(&host.node_id);
            }
        }
    }
}

fn reaches(cluster: &Cluster, host: &Host, leader: &Process) -> bool {
    let is_slow = cluster.hosts.iter().any(|host| host.disk.is_slow());
    host.has_agent()
        && !is_slow
        && !cluster.host(leader.host).is_frozen()
        && cluster.network.is_open(host.id, leader.host)
}
