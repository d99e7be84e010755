//! What becomes of the nodes when a swarm is restored from a backup.

use alloc::boxed::Box;

use swarm_model::{
    error::ControlError,
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{Condition, ConditionKind, Node, NodeState},
};

use crate::{
    control::{NewNode, add_node},
    volumes::backups::hold_restored,
};

const AWAITED: &str = "waiting for the node to rejoin the restored swarm";
const REPLACED: &str = "manager was replaced by a restore";

/// Adds the node that restores a backup. The backup's managers are down, so their tasks are
/// rescheduled at once. Its workers get `REJOIN_GRACE`. Roles are left to
/// [`force_new_cluster`](crate::control::force_new_cluster), which comes next.
pub fn restore(store: &Store, new: NewNode, now: Timestamp) -> Result<Transaction, ControlError> {
    let mut transaction = add_node(store, new, now)?;
    let alive = |node: &&Node| node.status.state != NodeState::Down;
    for node in store.nodes().filter(alive) {
        let (state, kind, text) = match node.manager {
            Some(_) => (NodeState::Down, ConditionKind::ReplacedByRestore, REPLACED),
            None => (
                NodeState::Unknown,
                ConditionKind::AwaitedAfterRestore,
                AWAITED,
            ),
        };
        let (mut node, version) = (node.clone(), node.meta.version);
        node.status.state = state;
        node.status.since = now;
        node.status.set_conditions([Condition::new(kind, text)]);
        transaction = transaction.put(Object::Node(node), version);
    }

    if let Some(mut cluster) = store.cluster().cloned() {
        cluster.backups = Some(Box::new(hold_restored(store, now)));
        let version = cluster.meta.version;
        transaction = transaction.put(Object::Cluster(cluster), version);
    }
    Ok(transaction)
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use swarm_model::{requests::REJOIN_GRACE, types::Role};

    use super::*;
    use crate::{
        fixtures::id,
        leader::Leader,
        testing::{Cluster, new_node},
    };

    #[test]
    fn managers_are_down_at_once_and_workers_only_after_the_grace_period() {
        let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
        let manager = swarm_model::types::ManagerStatus::new(1, "10.0.0.1:2377".parse().unwrap());
        cluster.edit_node("n1", |node| node.manager = Some(manager));
        let new = new_node("n4", Role::Manager);
        cluster.commit(restore(&cluster.store, new, cluster.now).unwrap());
        cluster.leader = Leader::new(cluster.uptime, None);
        cluster.silent.extend([id("n1"), id("n2"), id("n3")]);
        cluster.register("n4");
        let states = |cluster: &Cluster| ["n1", "n2", "n3"].map(|name| cluster.node_state(name));
        let (down, unknown) = (NodeState::Down, NodeState::Unknown);
        assert_eq!(states(&cluster), [down, unknown, unknown]);
        let minute = Duration::from_mins(1);
        cluster.pass(REJOIN_GRACE.saturating_sub(minute));
        assert_eq!(states(&cluster), [down, unknown, unknown]);
        cluster.silent.retain(|node| *node != id("n3"));
        cluster.register("n3");
        cluster.pass(2 * minute);
        assert_eq!(states(&cluster), [down, down, NodeState::Ready]);
    }
}
