//! A node that loses its session again and again.

use super::*;
use crate::control::{Observations, findings};

fn flaps(cluster: &Cluster) -> bool {
    let seen = Observations {
        nodes: cluster.store.nodes().cloned().collect(),
        ..Observations::default()
    };
    let mut problems = findings(&cluster.store, &seen, cluster.now)
        .problems
        .into_iter();
    problems.any(|problem| problem.summary == "the node flaps, and new tasks avoid it")
}

/// Whether the problem stands while the node is down, and after its return.
fn lose_session(cluster: &mut Cluster) -> [bool; 2] {
    cluster.silent.push(id("n2"));
    cluster.pass(4 * SECOND);
    let while_down = flaps(cluster);
    cluster.register("n2");
    [while_down, flaps(cluster)]
}

#[test]
fn a_node_flaps_from_its_third_lost_session_until_it_has_been_steady_for_two_minutes() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let seen = [(); 4].map(|()| lose_session(&mut cluster));
    assert_eq!(seen, [[false; 2], [false; 2], [true; 2], [true; 2]]);

    let service = cluster.create(service_spec("web", 2)).unwrap();
    cluster.run();
    let tasks = cluster.running(&service);
    assert!(tasks.len() == 2 && tasks.iter().all(|task| task.node == id::<NodeId>("n1")));

    cluster.change_leader();
    cluster.pass(110 * SECOND);
    assert!(flaps(&cluster));
    cluster.pass(10 * SECOND);
    assert!(!flaps(&cluster));
}

#[test]
fn restarts_of_an_agent_and_rare_losses_are_no_flapping() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    for _ in 0..5 {
        assert!(close(&mut cluster, "n2", "n2"));
        cluster.send_report(&id("n2"), &Report::Left(Left::Closed));
        assert_eq!(lose_session(&mut cluster), [false; 2]);
    }
    for _ in 0..4 {
        assert_eq!(lose_session(&mut cluster), [false; 2]);
        cluster.pass(150 * SECOND);
    }
}
