//! Packets that only pass a node take the XDP fast path, and everything else goes on to the tc
//! programs.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};

use aya::programs::{Xdp, XdpMode};
use swarm_abi::maps::{DSR, PublishedKey, PublishedValue, names};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_testkit::connection::{Connection, DEADLINE, at, listen};
use swarm_testkit::netns::offload;
use swarm_testkit::wait;
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::fixture::XDP;
use swarm_tests_bpf::live::per_frame;
use swarm_tests_bpf::packet::{Body, SYN, ip};
use swarm_tests_bpf::world::{CLIENT, NODE_A, PUBLISHED, TARGET, publish};

const MANY: usize = 4 << 20;

/// All backends are on node b. Frames are those of a real wire: the driver gets them with complete
/// checksums.
pub(crate) fn cluster(label: &str) -> Cluster {
    let mut cluster = Cluster::new(label).unwrap();
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        publish(node, 9, &[4]).unwrap();
    }
    for machine in [&cluster.a, &cluster.b, &cluster.client] {
        offload(machine, "under0", "tx off").unwrap();
    }
    cluster.receive_early().unwrap();
    let program: &mut Xdp = cluster.node_a.program(XDP).unwrap().try_into().unwrap();
    // On Linux 6.1, XDP_TX wakes a veth's peer only if that has a program too. This one passes all
    // that the node sends.
    for (netns, interface) in [(&cluster.a, "under0"), (&cluster.bridge, "to-a")] {
        let ifindex = netns.ifindex(interface).unwrap();
        let attach = || Ok(program.attach(ifindex, XdpMode::Driver)?);
        netns.run(attach).unwrap();
    }
    cluster
}

fn packets(cluster: &Cluster, program: Program, verdict: Verdict) -> u64 {
    let counted = cluster.node_a.verdicts().unwrap();
    let found = counted.iter().find(|(key, _)| *key == (program, verdict));
    found.unwrap().1
}

fn transfer(from: &mut TcpStream, to: &mut TcpStream) {
    std::thread::scope(|scope| {
        scope.spawn(|| from.write_all(&vec![0x5a; MANY]).unwrap());
        let mut received = vec![0; MANY];
        to.read_exact(&mut received).unwrap();
        assert!(received.iter().all(|byte| *byte == 0x5a));
    });
}

#[test]
fn most_packets_of_a_forwarded_connection_never_reach_the_kernel() {
    let cluster = cluster("x");
    let listener = listen(&cluster.far, TARGET).unwrap();
    let to = at(NODE_A, PUBLISHED);
    // The same port again: a connection begins where another one has ended.
    for _ in 0..2 {
        let opened = Connection::open(&cluster.client, 40_000, to, &listener);
        let Connection {
            mut client,
            mut server,
        } = opened.unwrap();
        transfer(&mut client, &mut server);
        transfer(&mut server, &mut client);
        // Whoever closes first keeps the port for a minute.
        drop(server);
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
    }
    for verdict in [Verdict::PublishedForward, Verdict::PublishedReply] {
        let early = packets(&cluster, Program::XdpUnderlayIngress, verdict);
        let late = packets(&cluster, Program::UnderlayIngress, verdict);
        assert!(early > 10 * late, "{verdict}: {early} early, {late} late");
    }
}

#[test]
fn the_driver_opens_establishes_and_closes_flows() {
    let mut cluster = cluster("o");
    let listener = listen(&cluster.far, TARGET).unwrap();
    let open = |cluster: &Cluster, port| {
        let opened = Connection::open(&cluster.client, port, at(NODE_A, PUBLISHED), &listener);
        let mut connection = opened.unwrap();
        connection.check(1).unwrap();
        connection
    };
    let established =
        |cluster: &mut Cluster| cluster.node_a.flows(names::PORT_FLOWS).unwrap().len();
    let late = |cluster: &Cluster| {
        [Verdict::PublishedForward, Verdict::PublishedReply]
            .map(|verdict| packets(cluster, Program::UnderlayIngress, verdict))
    };
    // The kernel learns the MAC addresses of the neighbours.
    let _first = open(&cluster, 40_000);
    let before = (late(&cluster), established(&mut cluster));
    let connection = open(&cluster, 40_001);
    assert_eq!(established(&mut cluster), before.1 + 1);
    drop(connection);
    wait::until_true("the flow to close", DEADLINE, || {
        established(&mut cluster) == before.1
    })
    .unwrap();
    assert_eq!(late(&cluster), before.0);
}

/// The automatically assigned ports are among those that SNAT uses.
#[test]
fn a_port_in_the_snat_range_takes_the_fast_path() {
    const ASSIGNED: u16 = 30_000;
    let mut cluster = cluster("s");
    let key = |port: u16| PublishedKey {
        port_be: port.to_be(),
        proto: 6,
        pad: 0,
    };
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        let port: PublishedValue = node
            .map(names::PUBLISHED)
            .unwrap()
            .get(&key(PUBLISHED), 0)
            .unwrap();
        node.put(names::PUBLISHED, key(ASSIGNED), port).unwrap();
    }
    let listener = listen(&cluster.far, TARGET).unwrap();
    let late = |port| {
        let opened = Connection::open(&cluster.client, port, at(NODE_A, ASSIGNED), &listener);
        opened.unwrap().check(1).unwrap();
        packets(
            &cluster,
            Program::UnderlayIngress,
            Verdict::PublishedForward,
        )
    };
    // With the first connection the kernel learns the MAC addresses of the neighbours.
    assert_eq!(late(40_000), late(40_001));
}

#[test]
fn datagrams_and_their_replies_take_the_fast_path() {
    const REQUESTS: usize = 1000;
    let cluster = cluster("y");
    let server = cluster.far.run(|| Ok(UdpSocket::bind(at([0; 4], TARGET))?));
    let server = server.unwrap();
    let client = cluster.client.run(|| Ok(UdpSocket::bind(at(CLIENT, 0))?));
    let client = client.unwrap();
    for socket in [&server, &client] {
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
    }
    let mut buffer = [0; 16];
    for _ in 0..REQUESTS {
        client.send_to(b"question", at(NODE_A, PUBLISHED)).unwrap();
        let (_, from) = server.recv_from(&mut buffer).unwrap();
        assert_eq!(from.ip(), std::net::IpAddr::from(CLIENT));
        server.send_to(b"answer", from).unwrap();
        let (_, from) = client.recv_from(&mut buffer).unwrap();
        assert_eq!(from, at(NODE_A, PUBLISHED).into());
    }
    let early = packets(
        &cluster,
        Program::XdpUnderlayIngress,
        Verdict::PublishedReply,
    );
    assert!(early > REQUESTS as u64 / 2, "{early}");
}

#[test]
fn a_changed_allow_list_counts_on_the_fast_path_too() {
    let mut cluster = cluster("z");
    let listener = listen(&cluster.far, TARGET).unwrap();
    let opened = Connection::open(&cluster.client, 0, at(NODE_A, PUBLISHED), &listener);
    let Connection {
        mut client,
        mut server,
    } = opened.unwrap();
    transfer(&mut client, &mut server);
    let port = PublishedKey {
        port_be: PUBLISHED.to_be(),
        proto: 6,
        pad: 0,
    };
    cluster.node_a.allow(port, &[(NODE_A, 32)]).unwrap();
    let timeout = std::time::Duration::from_millis(300);
    server.set_read_timeout(Some(timeout)).unwrap();
    client.write_all(b"x").unwrap();
    server.read(&mut [0]).unwrap_err();
}

#[test]
fn a_ban_stops_a_connection_on_the_fast_path_until_it_is_removed() {
    let mut cluster = cluster("xb");
    let listener = listen(&cluster.far, TARGET).unwrap();
    let opened = Connection::open(&cluster.client, 0, at(NODE_A, PUBLISHED), &listener);
    let Connection {
        mut client,
        mut server,
    } = opened.unwrap();
    transfer(&mut client, &mut server);
    cluster
        .node_a
        .ban(&crate::filtering::bans::bans("192.0.2.3"))
        .unwrap();
    client.write_all(b"x").unwrap();
    wait::until_true("the segment to be dropped", DEADLINE, || {
        let drops = cluster.node_a.drops().unwrap();
        drops
            .iter()
            .any(|it| it.0 == DropReason::Banned && it.1 > 0)
    })
    .unwrap();
    server.set_nonblocking(true).unwrap();
    server.read(&mut [0]).unwrap_err();
    server.set_nonblocking(false).unwrap();
    cluster.node_a.ban(&[]).unwrap();
    server.read_exact(&mut [0]).unwrap();
}

/// Sends more SYNs than a node remembers in a second, each from another port of an unused address.
fn flood(cluster: &Cluster, unknown_peer: u8) {
    let syn = |port| {
        ip(
            [198, 51, 100, unknown_peer],
            NODE_A,
            Body::Tcp(port, PUBLISHED, SYN),
        )
        .sent()
    };
    let frames: Vec<_> = (1024..=u16::MAX).map(syn).collect();
    per_frame(&cluster.bridge, "to-a", &frames, 64_000).unwrap();
}

#[test]
fn a_flood_of_new_flows_is_balanced_in_the_driver() {
    let cluster = cluster("f");
    let early = || {
        packets(
            &cluster,
            Program::XdpUnderlayIngress,
            Verdict::PublishedForward,
        )
    };
    let mut unknown_peers = 1..=u8::MAX;
    wait::until_true("a SYN to take the fast path", 6 * DEADLINE, || {
        flood(&cluster, unknown_peers.next().unwrap());
        early() > 0
    })
    .unwrap();
    let listener = listen(&cluster.far, TARGET).unwrap();
    let opened = Connection::open(&cluster.client, 0, at(NODE_A, PUBLISHED), &listener);
    let mut connection = opened.unwrap();
    connection.check(1).unwrap();
}

#[test]
fn dsr_works_after_the_fast_path_too() {
    let mut cluster = cluster("d");
    let port = PublishedKey {
        port_be: PUBLISHED.to_be(),
        proto: 6,
        pad: 0,
    };
    let mut ports = (cluster.node_a.map::<_, PublishedValue>(names::PUBLISHED)).unwrap();
    let mut value = ports.get(&port, 0).unwrap();
    value.flags |= DSR;
    ports.insert(&port, &value, 0).unwrap();
    let listener = listen(&cluster.far, TARGET).unwrap();
    let opened = Connection::open(&cluster.client, 0, at(NODE_A, PUBLISHED), &listener);
    let mut connection = opened.unwrap();
    transfer(&mut connection.client, &mut connection.server);
    transfer(&mut connection.server, &mut connection.client);
    let count = |program, verdict| packets(&cluster, program, verdict);
    assert!(count(Program::XdpUnderlayIngress, Verdict::PublishedForward) > 1000);
    for program in [Program::XdpUnderlayIngress, Program::UnderlayIngress] {
        assert_eq!(count(program, Verdict::PublishedReply), 0, "{program:?}");
    }
}

#[test]
fn fragments_of_a_known_flow_are_left_to_tc() {
    let cluster = cluster("g");
    let server = cluster.far.run(|| Ok(UdpSocket::bind(at([0; 4], TARGET))?));
    let client = cluster.client.run(|| Ok(UdpSocket::bind(at(CLIENT, 0))?));
    let (server, client) = (server.unwrap(), client.unwrap());
    server.set_read_timeout(Some(DEADLINE)).unwrap();
    for length in [1, 1, 4000] {
        let sent = client.send_to(&vec![7; length], at(NODE_A, PUBLISHED));
        assert_eq!(server.recv(&mut [0; 8000]).unwrap(), sent.unwrap());
    }
    let early = packets(
        &cluster,
        Program::XdpUnderlayIngress,
        Verdict::PublishedForward,
    );
    assert_eq!(early, 1, "the second datagram");
}
