//! A node's own sockets and published ports: what a process of the node has is never taken from it.

use std::io::Read as _;

use swarm_testkit::connection::{Connection, at, listen};
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::world::{CLIENT, NODE_A, PUBLISHED, TARGET, publish};

/// Number of the published service and of its backend on node a.
const SERVICE: (u32, u32) = (9, 3);

#[test]
fn a_port_that_a_process_of_the_node_has_stays_with_it() {
    let mut cluster = Cluster::new("s").unwrap();
    publish(&mut cluster.node_a, SERVICE.0, &[SERVICE.1]).unwrap();
    let task = listen(&cluster.two, TARGET).unwrap();
    let to = at(NODE_A, PUBLISHED);
    let mut earlier = Connection::open(&cluster.client, 0, to, &task).unwrap();

    let own = listen(&cluster.a, PUBLISHED).unwrap();
    Connection::open(&cluster.client, 0, to, &own)
        .unwrap()
        .check(1)
        .unwrap();
    earlier.check(2).unwrap();

    drop(own);
    let mut later = Connection::open(&cluster.client, 0, to, &task).unwrap();
    later.check(3).unwrap();
}

#[test]
fn a_node_connects_from_a_port_that_is_published() {
    let cluster = Cluster::new("v").unwrap();
    let outside = listen(&cluster.client, TARGET).unwrap();
    let to = at(CLIENT, TARGET);
    let mut connection = Connection::open(&cluster.a, PUBLISHED, to, &outside).unwrap();
    connection.check(1).unwrap();
}

#[test]
fn a_client_reaches_a_process_of_the_node_from_a_port_that_it_has_used_for_the_mesh() {
    let mut cluster = Cluster::new("w").unwrap();
    publish(&mut cluster.node_a, SERVICE.0, &[SERVICE.1]).unwrap();
    let to = at(NODE_A, PUBLISHED);
    for (server, port) in [(&cluster.two, TARGET), (&cluster.a, PUBLISHED)] {
        let listener = listen(server, port).unwrap();
        let mut connection = Connection::open(&cluster.client, 40_000, to, &listener).unwrap();
        connection.check(1).unwrap();
        // Whoever closes first keeps the port for a minute.
        drop(connection.server);
        assert_eq!(connection.client.read(&mut [0]).unwrap(), 0);
    }
}
