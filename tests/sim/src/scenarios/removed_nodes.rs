//! Nodes that are removed during the faults and go on sending Raft messages with their old
//! certificates. The messages themselves are harmless (a pre-vote request); a manager that accepts
//! one breaks an invariant.

use std::{sync::Arc, time::Duration};

use swarm_manager_replica::Message;
use swarm_model::id::NodeId;

use crate::{
    cluster::{
        Cluster,
        requests::{Request, send_request},
        transport::receiver,
    },
    env::{lock, sleep},
};

/// How long after the beginning of the faults such a node is removed, milliseconds.
const STAYS_MS: (u64, u64) = (0, 9_000);
/// Pause between two messages, milliseconds. A manager that joins accepts non-members for about as
/// long.
const PAUSE_MS: (u64, u64) = (5, 40);

fn is_member(cluster: &Cluster, node: &NodeId) -> bool {
    let history = lock(&cluster.history.inner);
    history.store.node(node).is_some() && history.violation().is_none()
}

/// Removes the node, then sends messages in its name until the faults end.
pub(crate) async fn live(cluster: Arc<Cluster>, node: NodeId) {
    sleep(cluster.env.millis(STAYS_MS.0, STAYS_MS.1)).await;
    while is_member(&cluster, &node) {
        let remove = Request::RemoveNode { node: node.clone() };
        if send_request(&cluster, 0, remove).await.is_none() {
            sleep(Duration::from_millis(500)).await;
        }
    }
    let number = cluster.env.below(1 << 48) + 1;
    while cluster.is_chaos() {
        sleep(cluster.env.millis(PAUSE_MS.0, PAUSE_MS.1)).await;
        let managers = cluster.managers();
        let Some(process) = cluster
            .env
            .pick(&managers)
            .and_then(|host| cluster.process(*host))
        else {
            continue;
        };
        let (to, target) = (process.host, process.raft_id);
        for what in [Message::PreVote, Message::Entries] {
            drop(receiver(&cluster, to, target, &node, (number, what)));
        }
    }
}
