//! A node that can reach the leader is never taken for dead, whichever manager its session went through before.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use swarm_core::{
    id::NodeId,
    model::NodeState,
    store::{Change, Object, Store},
};

use crate::{
    cluster::{Cluster, Host, manager::Process},
    env::{elapsed, lock, sleep},
    raft_types::Command,
};

/// A node that could reach the same leader for so long has a session with it. An agent needs a second to notice that its manager is gone,
/// and some time to find another one.
const ENOUGH: Duration = Duration::from_secs(4);
const TICK: Duration = Duration::from_millis(50);

/// Which nodes can reach the leader.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    leader: Option<(u64, u64)>,
    /// Since when they have, without a break.
    since: BTreeMap<NodeId, Duration>,
}

/// Keeps the record.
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

/// Checks an entry before it is applied to `store`.
pub(crate) fn check(reach: &Reach, store: &Store, command: &Command) -> Result<(), String> {
    for change in &command.0.changes {
        let Change::Put {
            object: Object::Node(node),
            ..
        } = change
        else {
            continue;
        };
        let before = store.node(&node.id).map(|node| node.status.state);
        if node.status.state != NodeState::Down || before == Some(NodeState::Down) {
            continue;
        }
        let since = reach.since.get(&node.id);
        let reached = since.map_or(Duration::ZERO, |since| elapsed().saturating_sub(*since));
        if reached >= ENOUGH {
            return Err(format!(
                "node {} is taken for dead ({}), and could reach the leader for {reached:?}",
                node.id, node.status.message
            ));
        }
    }
    Ok(())
}
