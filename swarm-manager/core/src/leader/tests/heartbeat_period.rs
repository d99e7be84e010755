//! A change of the heartbeat period while sessions are open.

use swarm_model::{store::Draft, types::NodeState};

use super::SECOND;
use crate::{fixtures::id, testing::Cluster};

fn set_period(cluster: &mut Cluster, seconds: u32) {
    let mut changed = cluster.store.cluster().unwrap().clone();
    changed.spec.heartbeat_period = seconds * SECOND;
    let mut draft = Draft::new(&cluster.store, cluster.now);
    draft.put_cluster(changed);
    let transaction = draft.into_transaction();
    cluster.commit(transaction);
    cluster.run();
}

#[test]
fn the_deadline_of_a_silent_node_follows_a_new_heartbeat_period() {
    for (from, to, down_after) in [(5, 60, 30), (3600, 5, 15)] {
        let mut cluster = Cluster::new(&["n1", "n2"]);
        set_period(&mut cluster, from);
        cluster.pass(SECOND);
        cluster.silent.push(id("n2"));
        set_period(&mut cluster, to);
        cluster.pass((down_after - 1) * SECOND);
        assert_eq!(cluster.node_state("n2"), NodeState::Ready, "{to} s");
        cluster.pass(2 * SECOND);
        assert_eq!(cluster.node_state("n2"), NodeState::Down, "{to} s");
        assert_eq!(cluster.node_state("n1"), NodeState::Ready, "{to} s");
    }
}
