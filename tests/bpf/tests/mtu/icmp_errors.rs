//! ICMP errors about translated packets reach the sender of those packets.

use std::io::ErrorKind;
use std::net::UdpSocket;

use swarm_testkit::connection::{DEADLINE, at};
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::world::{CLIENT, NODE_A, NODE_B, PUBLISHED, VIP, VIP_SELF};

/// A port without a socket.
const CLOSED: u16 = 9;

#[test]
fn a_closed_port_is_reported_through_every_translation() {
    let cluster = Cluster::new("e").unwrap();
    let (one, client) = (&cluster.one, &cluster.client);
    for (name, from, to) in [
        ("virtual", one, at(VIP, CLOSED)),
        ("virtual, itself", one, at(VIP_SELF, CLOSED)),
        ("published at a", client, at(NODE_A, PUBLISHED)),
        ("published at b", client, at(NODE_B, PUBLISHED)),
        ("masqueraded", one, at(CLIENT, CLOSED)),
    ] {
        // Several ports, so that the backends of both nodes have their turn.
        for sport in 5000..5003 {
            let refused = from.run(|| {
                let socket = UdpSocket::bind(at([0; 4], sport))?;
                socket.set_read_timeout(Some(DEADLINE))?;
                socket.connect(to)?;
                socket.send(b"anybody?")?;
                Ok(socket.recv(&mut [0]).unwrap_err().kind())
            });
            let refused = refused.unwrap();
            assert_eq!(refused, ErrorKind::ConnectionRefused, "{name} {sport}");
        }
    }
}
