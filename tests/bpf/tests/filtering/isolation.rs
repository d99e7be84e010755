//! What a task must not reach, tried with real sockets: networks it is not on, and the nodes
//! themselves.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use swarm_abi::maps::INGRESS_VNI;
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::netns::Netns;
use swarm_tests_bpf::packet::{Body, ip};
use swarm_tests_bpf::world::{
    FAR, FAR_INGRESS, HOST_A, HOST_B, NODE_B, ONE, TWO, TWO_INGRESS, VNI,
};

const DEADLINE: Duration = Duration::from_secs(5);
/// How long a connection that must not open is tried. One that opens takes microseconds.
const REFUSED_AFTER: Duration = Duration::from_millis(300);
/// The port of every listener.
const PORT: u16 = 7000;
/// Port on which nodes accept VXLAN.
const DATA_PATH: u16 = 4789;

fn at(addr: [u8; 4], port: u16) -> SocketAddr {
    (Ipv4Addr::from(addr), port).into()
}

fn datagrams(netns: &Netns, port: u16) -> UdpSocket {
    netns
        .run(move || {
            let socket = UdpSocket::bind(at([0; 4], port))?;
            socket.set_read_timeout(Some(DEADLINE))?;
            Ok(socket)
        })
        .unwrap()
}

fn receive(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut buffer = [0; 256];
    let (length, from) = socket.recv_from(&mut buffer).unwrap();
    (buffer[..length].to_vec(), from)
}

#[test]
fn a_task_cannot_put_packets_into_a_network_by_encapsulating_them_itself() {
    let cluster = Cluster::new("w").unwrap();
    let target = datagrams(&cluster.far, PORT);
    let attacker = datagrams(&cluster.one, 0);
    for (vni, src, dst) in [
        (INGRESS_VNI, TWO_INGRESS, FAR_INGRESS),
        (VNI, ONE, FAR),
        (VNI, TWO, FAR),
    ] {
        let forged = ip(src, dst, Body::Udp(1234, PORT)).in_vxlan(vni);
        attacker.send_to(&forged, at(NODE_B, DATA_PATH)).unwrap();
    }
    // Takes the same path after them, but without encapsulation.
    attacker.send_to(b"honest", at(FAR, PORT)).unwrap();
    let (content, from) = receive(&target);
    assert_eq!((&content[..], from.ip()), (&b"honest"[..], at(ONE, 0).ip()));
}

#[test]
fn a_task_cannot_open_connections_to_a_node() {
    let cluster = Cluster::new("n").unwrap();
    for (node, host) in [(&cluster.a, HOST_A), (&cluster.b, HOST_B)] {
        let tcp = node
            .run(|| Ok(TcpListener::bind(at([0; 4], PORT))?))
            .unwrap();
        let udp = datagrams(node, PORT);
        for (task, name) in [(&cluster.two, "two"), (&cluster.far, "far")] {
            let opened =
                task.run(|| Ok(TcpStream::connect_timeout(&at(host, PORT), REFUSED_AFTER).is_ok()));
            assert!(!opened.unwrap(), "{name} opened a connection to {host:?}");
            datagrams(task, 0)
                .send_to(b"forbidden", at(host, PORT))
                .unwrap();
        }
        let own = datagrams(node, 0);
        let loopback = at([127, 0, 0, 1], PORT);
        own.send_to(b"own", loopback).unwrap();
        assert_eq!(
            receive(&udp).0,
            b"own",
            "a task's datagram reached {host:?}"
        );
        drop(tcp);
    }
}

#[test]
fn a_nodes_own_connections_to_tasks_get_replies() {
    let cluster = Cluster::new("m").unwrap();
    for (task, addr) in [(&cluster.two, TWO_INGRESS), (&cluster.far, FAR_INGRESS)] {
        let listener = task
            .run(|| Ok(TcpListener::bind(at([0; 4], PORT))?))
            .unwrap();
        let server = datagrams(task, PORT);
        for node in [&cluster.a, &cluster.b] {
            let stream =
                node.run(move || Ok(TcpStream::connect_timeout(&at(addr, PORT), DEADLINE)?));
            stream.unwrap();
            listener.accept().unwrap();
            let client = datagrams(node, 0);
            client.connect(at(addr, PORT)).unwrap();
            client.send(b"question").unwrap();
            let (_, from) = receive(&server);
            // Longer than the tunnel: the reply comes in fragments.
            server.send_to(&[7; 4000], from).unwrap();
            let mut buffer = [0; 5000];
            assert_eq!(client.recv(&mut buffer).unwrap(), 4000);
            // A closed port is reported by an ICMP error, which quotes the node's own packet.
            client.connect(at(addr, PORT + 1)).unwrap();
            client.send(b"nobody").unwrap();
            let refused = client.recv(&mut buffer).unwrap_err();
            assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
        }
    }
}
