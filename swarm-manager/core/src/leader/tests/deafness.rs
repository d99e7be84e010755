//! A leader that hears no other node.

use swarm_model::types::{ManagerStatus, Reachability};

use super::*;

const NODES: [&str; 4] = ["n1", "n2", "n3", "n4"];

/// The first nodes are managers, and `n1` leads.
fn with_managers(count: u64) -> Cluster {
    let mut cluster = Cluster::new(&NODES);
    for (name, raft_id) in NODES.into_iter().zip(1..=count) {
        cluster.edit_node(name, |node| {
            node.manager = Some(ManagerStatus {
                raft_id,
                addr: "192.0.2.1:2377".parse().unwrap(),
                leader: raft_id == 1,
                reachability: Reachability::Reachable,
            });
        });
    }
    cluster.leader = core::mem::take(&mut cluster.leader).with_hand_over(Some(1));
    cluster.pass(SECOND);
    cluster
}

fn down(cluster: &Cluster) -> Vec<&'static str> {
    let is_down = |name: &&str| cluster.node_state(name) == NodeState::Down;
    NODES.into_iter().filter(is_down).collect()
}

#[test]
fn a_deaf_leader_takes_no_node_down_and_hands_over_once() {
    let mut cluster = with_managers(3);
    cluster.silent = [id("n2"), id("n3"), id("n4")].into();
    cluster.pass(3 * SECOND);
    assert!(!cluster.leader.take_hand_over());
    cluster.pass(2 * SECOND);
    assert_eq!(down(&cluster), [""; 0]);
    assert!(cluster.leader.take_hand_over());

    // The hand-over has failed.
    cluster.pass(SECOND);
    assert_eq!(down(&cluster), NODES[1..]);
    assert!(!cluster.leader.take_hand_over());
}

#[test]
fn silent_nodes_are_down_as_usual_unless_the_leader_is_the_likely_cause() {
    let others = &NODES[1..];
    for (managers, silent, lost) in [
        (3, &NODES[1..3], None),
        (3, &NODES[..], None),
        (3, others, Some("n3")),
        (2, others, None),
    ] {
        let mut cluster = with_managers(managers);
        let lost = lost.map(|name| (id(name), Lost::Silent));
        cluster
            .leader
            .note_lost_managers(lost.into_iter().collect());
        cluster.silent = silent.iter().map(|name| id(name)).collect();
        cluster.pass(3 * SECOND);
        assert_eq!(down(&cluster), silent, "{managers} managers");
        assert!(!cluster.leader.take_hand_over());
    }
}
