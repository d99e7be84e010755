//! Datagrams longer than the tunnel's MTU arrive whole through every translation.

use std::net::UdpSocket;

use anyhow::Context as _;
use swarm_testkit::connection::{DEADLINE, at};
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::netns::Netns;
use swarm_tests_bpf::world::{CLIENT, NODE_A, NODE_B, PUBLISHED, TARGET, VIP, publish, table};

/// Takes three fragments.
const LONG: usize = 4000;

fn bind(netns: &Netns, port: u16) -> UdpSocket {
    let socket = netns.run(move || Ok(UdpSocket::bind(at([0; 4], port))?));
    let socket = socket.unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket
}

#[test]
fn a_long_datagram_is_translated_whole() {
    let mut cluster = Cluster::new("f").unwrap();
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        table(node, 7, &[2]).unwrap();
        publish(node, 9, &[4]).unwrap();
    }
    let (one, far, client) = (&cluster.one, &cluster.far, &cluster.client);
    let (task, outside) = (bind(far, TARGET), bind(client, TARGET));
    let forwarded = at(NODE_A, PUBLISHED);
    for (name, from, to, server) in [
        ("virtual", one, at(VIP, TARGET), &task),
        ("published", client, at(NODE_B, PUBLISHED), &task),
        ("published at the other node", client, forwarded, &task),
        ("masqueraded", one, at(CLIENT, TARGET), &outside),
    ] {
        let socket = bind(from, 0);
        socket.connect(to).unwrap();
        let mut buffer = [0; LONG + 1];
        for length in [10, LONG] {
            socket.send(&vec![1; length]).unwrap();
            let (received, sender) = server.recv_from(&mut buffer).context(name).unwrap();
            assert_eq!(received, length, "{name}");
            server.send_to(&[2; LONG], sender).unwrap();
            let received = socket.recv(&mut buffer).context(name).unwrap();
            assert_eq!(received, LONG, "{name}");
        }
    }
}
