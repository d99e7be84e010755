//! Failure detection in a swarm whose size sets the heartbeat.

use alloc::{format, vec::Vec};
use core::time::Duration;

use swarm_model::{
    assignments::Assignment,
    store::{Change, Object, ObjectId, Transaction},
    types::{NodeState, Version},
};

use super::{SECOND, session};
use crate::{
    dispatch::{Feed, HeartbeatTimes},
    fixtures::{id, node},
    leader::Leader,
    testing::Cluster,
};

const TICK: Duration = Duration::from_millis(100);

/// Adds or removes nodes, which are down so that they need no agents.
fn resize(cluster: &mut Cluster, nodes: usize) {
    let filler = |number| {
        let mut node = node(&format!("f{number}x"));
        node.status.state = NodeState::Down;
        node
    };
    let present = cluster.store.nodes().len();
    let added = (present..nodes).map(|number| Change::Put {
        object: Object::Node(filler(number)),
        expect: Some(Version(0)),
    });
    let removed = (nodes..present).map(|number| Change::Remove {
        id: ObjectId::Node(filler(number).id),
        expect: None,
    });
    let changes = added.chain(removed).collect();
    let now = cluster.now;
    cluster.commit(Transaction {
        changes,
        ..Transaction::new(now)
    });
}

fn tick(cluster: &mut Cluster, time: Duration) {
    cluster.uptime += time;
    cluster.settle();
}

/// n1 adopts each interval at once and n2 only after its next heartbeat. n3 is silent from the
/// beginning.
#[test]
fn no_node_is_down_when_the_size_of_the_swarm_changes_the_interval() {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    let mut feed = Feed::new(Assignment::clone);
    let mut agents = ["n1", "n2"].map(|name| (name, Duration::ZERO, SECOND / 2));
    let mut states = Vec::new();
    for (nodes, interval) in [(1200, 600), (1400, 700), (6000, 3000), (1200, 600)] {
        feed.sync(&cluster.store);
        let since = cluster.store.index();
        resize(&mut cluster, nodes);
        feed.sync(&cluster.store);
        assert!(feed.has_new_settings(since), "{nodes} nodes");
        let interval = Duration::from_millis(interval);
        assert_eq!(HeartbeatTimes::of(&cluster.store).interval, interval);
        agents[0].2 = interval;
        for _ in 0..if nodes < 6000 { 20 } else { 40 } {
            tick(&mut cluster, TICK);
            let (store, now) = (&cluster.store, cluster.uptime);
            for (name, sent, known) in &mut agents {
                if now >= *sent + *known {
                    let leader = &mut cluster.leader;
                    assert!(leader.heartbeat(store, &id(name), &session(name), now));
                    (*sent, *known) = (now, interval);
                }
            }
        }
        states.push(["n1", "n2", "n3"].map(|name| cluster.node_state(name)));
    }
    let (ready, down) = (NodeState::Ready, NodeState::Down);
    let lost = [ready, ready, down];
    assert_eq!(states, [[ready; 3], lost, lost, lost]);
}

#[test]
fn a_new_leader_of_five_thousand_nodes_waits_longer_for_their_sessions() {
    let mut cluster = Cluster::new(&["n1"]);
    resize(&mut cluster, 5000);
    cluster.leader = Leader::new(cluster.uptime, Some(cluster.uptime));
    for (seconds, state) in [(24, NodeState::Ready), (2, NodeState::Down)] {
        for _ in 0..seconds {
            tick(&mut cluster, SECOND);
        }
        assert_eq!(cluster.node_state("n1"), state);
    }
}
