//! Published ports: allow-lists, affinity, DSR, and the rejection of clients when there is no
//! backend.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::UdpSocket;

use swarm_abi::maps::{
    CLIENT_AFFINITY, DSR, EndpointKey, EndpointValue, INGRESS_FORWARD_VNI, PublishedKey,
    PublishedValue, ServiceKey, ServiceValue, names,
};
use swarm_abi::verdict::{DropReason, Program, Verdict};
use swarm_abi::{Addr, mac};
use swarm_testkit::connection::{Connection, DEADLINE, at, listen};
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::fixture::Fixture;
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::netns::Netns;
use swarm_tests_bpf::packet::{ACK, Body, FIN, Ip, SYN, ethernet, ip};
use swarm_tests_bpf::world::{
    self, CLIENT, FAR, HOST_A, NODE_A, NODE_B, ONE, PUBLISHED, TARGET, TWO_INGRESS, VIP, VIP_EMPTY,
    VNI, publish,
};

const RST: u8 = 4;
/// The published port over TCP.
const PORT: PublishedKey = PublishedKey {
    port_be: PUBLISHED.to_be(),
    proto: 6,
    pad: 0,
};

/// A reset as its receiver gets it.
fn reset(from: [u8; 4], to: [u8; 4], ports: (u16, u16), seq: u32, ack: u32, flags: u8) -> Vec<u8> {
    let mut segment = [ports.0.to_be_bytes(), ports.1.to_be_bytes()].concat();
    segment.extend_from_slice(&seq.to_be_bytes());
    segment.extend_from_slice(&ack.to_be_bytes());
    segment.extend_from_slice(&[5 << 4, flags, 0, 0, 0, 0, 0, 0]);
    let pseudo = [&from[..], &to, &[0, 6, 0, 20], &segment].concat();
    let sum = swarm_abi::csum::checksum(&pseudo);
    segment[16..18].copy_from_slice(&sum.to_ne_bytes());
    let header = Ip {
        payload: segment.len(),
        ..ip(from, to, Body::Other(6))
    };
    let packet = [&header.bytes()[..20], &segment].concat();
    ethernet(mac::of(to), mac::of(from), 0x0800, &packet)
}

/// "Port unreachable" as the sender of this datagram gets it.
fn unreachable(datagram: &Ip) -> Vec<u8> {
    let mut message = vec![3, 3, 0, 0, 0, 0, 0, 0];
    message.extend_from_slice(&datagram.bytes()[..28]);
    let sum = swarm_abi::csum::checksum(&message);
    message[2..4].copy_from_slice(&sum.to_ne_bytes());
    let header = Ip {
        payload: message.len(),
        ..ip(datagram.dst, datagram.src, Body::Other(1))
    };
    let packet = [&header.bytes()[..20], &message].concat();
    let (to, from) = (mac::of(datagram.src), mac::of(datagram.dst));
    ethernet(to, from, 0x0800, &packet)
}

#[test]
fn a_service_without_backends_replies_with_reset_or_port_unreachable() {
    let mut tasks = Bench::new(Program::TaskIngress);
    let mut underlay = Bench::new(Program::UnderlayIngress);
    publish(&mut underlay.fixture, 9, &[]).unwrap();
    for (bench, from, to, port) in [
        (&mut tasks, ONE, VIP_EMPTY, 80),
        (&mut underlay, CLIENT, NODE_A, PUBLISHED),
    ] {
        // The packets carry six bytes, from sequence number 1 on, and acknowledge 2.
        for (name, flags, seq, ack, expected) in [
            ("opens", SYN, 0, 8, RST | ACK),
            ("in the middle", ACK, 2, 0, RST),
            ("closes", FIN | ACK, 2, 0, RST),
        ] {
            let packet = ip(from, to, Body::Tcp(4000, port, flags)).sent();
            let reply = reset(to, from, (port, 4000), seq, ack, expected);
            bench.sends(name, &packet, Verdict::Refused, &reply);
        }
        let datagram = ip(from, to, Body::Udp(4000, port));
        let reply = unreachable(&datagram);
        bench.sends("udp", &datagram.sent(), Verdict::Refused, &reply);
        let reset = ip(from, to, Body::Tcp(4000, port, RST)).sent();
        bench.drops("a reset", &reset, DropReason::NoBackend);
    }
    let ping = ip(ONE, VIP_EMPTY, Body::Icmp(8, 7)).sent();
    tasks.drops("ping", &ping, DropReason::NoBackend);
}

/// Such a process is connected to the task itself, and would otherwise learn from silence that the
/// task has ended.
#[test]
fn a_process_of_the_node_is_refused_by_a_task_that_has_ended() {
    let mut bench = Bench::new(Program::TaskIngress);
    world::add_local(&mut bench.fixture, world::host(HOST_A, 1)).unwrap();
    let gone = [HOST_A[0], HOST_A[1], HOST_A[2], 250];
    for (name, flags, seq, ack, expected) in [
        ("opens", SYN, 0, 8, RST | ACK),
        ("in the middle", ACK, 2, 0, RST),
    ] {
        let packet = ip(HOST_A, gone, Body::Tcp(4000, TARGET, flags)).sent();
        let reply = reset(gone, HOST_A, (TARGET, 4000), seq, ack, expected);
        bench.sends(name, &packet, Verdict::Refused, &reply);
    }
}

#[test]
fn only_allowed_sources_reach_a_restricted_port() {
    let mut bench = Bench::new(Program::UnderlayIngress);
    publish(&mut bench.fixture, 9, &[3]).unwrap();
    let inside = [198, 51, 100, 7];
    for (sources, from, allowed) in [
        (&[([198, 51, 100, 0], 24)][..], inside, true),
        (&[([198, 51, 100, 0], 24)], CLIENT, false),
        (
            &[([198, 51, 100, 8], 29), ([198, 51, 100, 7], 32)],
            inside,
            true,
        ),
        (&[([198, 51, 100, 8], 29)], inside, false),
        (&[([0; 4], 0)], CLIENT, true),
        (&[], CLIENT, false),
    ] {
        bench.fixture.allow(PORT, sources).unwrap();
        let packet = ip(from, NODE_A, Body::Tcp(4000, PUBLISHED, SYN));
        let forwarded = packet
            .to(NODE_B)
            .tunnelled(INGRESS_FORWARD_VNI, TWO_INGRESS);
        let name = format!("{from:?} with {sources:?}");
        for (arrives, verdict) in [
            (packet.sent(), Verdict::PublishedLocal),
            (forwarded, Verdict::PublishedDeliver),
        ] {
            if allowed {
                let outcome = bench.run(&arrives);
                let expected = [(Program::UnderlayIngress, verdict)];
                assert_eq!(outcome.verdicts, expected, "{name}");
            } else {
                bench.drops(&name, &arrives, DropReason::NotAllowed);
            }
        }
        let other = packet.with(Body::Udp(4000, PUBLISHED)).sent();
        assert_eq!(
            bench.run(&other).action,
            7,
            "{name}: udp has a list of its own"
        );
    }
}

#[test]
fn a_task_at_a_port_of_its_own_node_is_treated_like_its_node() {
    let mut bench = Bench::new(Program::TaskIngress);
    publish(&mut bench.fixture, 9, &[4]).unwrap();
    let packet = |sport| ip(ONE, NODE_A, Body::Tcp(sport, PUBLISHED, SYN));
    let expected = [(Program::TaskIngress, Verdict::OwnNode)];
    let known = packet(3999).sent();
    assert_eq!(bench.run(&known).verdicts, expected);
    bench.fixture.allow(PORT, &[(ONE, 32)]).unwrap();
    let others = DropReason::NotAllowed;
    bench.drops("a known connection", &known, others);
    bench.drops("only others", &packet(4000).sent(), others);
    bench.fixture.allow(PORT, &[(NODE_A, 32)]).unwrap();
    let outcome = bench.run(&packet(4001).sent());
    assert_eq!(outcome.verdicts, expected);

    publish(&mut bench.fixture, 9, &[]).unwrap();
    let reply = reset(NODE_A, ONE, (PUBLISHED, 4002), 0, 8, RST | ACK);
    bench.sends("no backend", &packet(4002).sent(), Verdict::Refused, &reply);
}

#[test]
fn a_changed_list_counts_for_connections_that_exist() {
    let mut cluster = Cluster::new("l").unwrap();
    publish(&mut cluster.node_a, 9, &[4]).unwrap();
    let server = listen(&cluster.far, TARGET).unwrap();
    let to = at(NODE_A, PUBLISHED);
    let mut connection = Connection::open(&cluster.client, 0, to, &server).unwrap();
    connection.check(1).unwrap();
    // The ingress node forwards; the list is only on the backend's node.
    cluster.node_b.allow(PORT, &[(ONE, 32)]).unwrap();
    connection.client.write_all(&[2]).unwrap();
    let short = std::time::Duration::from_millis(300);
    connection.server.set_read_timeout(Some(short)).unwrap();
    let heard = connection.server.read(&mut [0]).unwrap_err();
    assert_eq!(heard.kind(), ErrorKind::WouldBlock, "{heard}");
    cluster.node_b.allow(PORT, &[(CLIENT, 32)]).unwrap();
    connection.server.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut heard = [0];
    connection.server.read_exact(&mut heard).unwrap();
    assert_eq!(heard, [2], "the client has repeated it");
}

/// Verdicts of packets from many ports.
fn backends(bench: &mut Bench, packet: impl Fn(u16) -> Ip) -> BTreeSet<Verdict> {
    let verdicts = (4000..4064).map(|sport| {
        let outcome = bench.run(&packet(sport).sent());
        outcome.verdicts[0].1
    });
    verdicts.collect()
}

#[test]
fn a_client_stays_with_one_backend_where_the_service_wants_it() {
    let mut tasks = Bench::new(Program::TaskIngress);
    let mut underlay = Bench::new(Program::UnderlayIngress);
    let to_vip = |sport| ip(ONE, VIP, Body::Tcp(sport, 80, SYN));
    let to_port = |sport| ip(CLIENT, NODE_A, Body::Tcp(sport, PUBLISHED, SYN));
    assert_eq!(backends(&mut tasks, to_vip).len(), 2);
    assert_eq!(backends(&mut underlay, to_port).len(), 2);

    let vip = ServiceKey {
        vni: VNI,
        addr: Addr::v4(VIP),
        ..ServiceKey::default()
    };
    let mut services = tasks.fixture.map(names::SERVICES).unwrap();
    let service: ServiceValue = services.get(&vip, 0).unwrap();
    let flags = CLIENT_AFFINITY;
    services
        .insert(&vip, &ServiceValue { flags, ..service }, 0)
        .unwrap();
    let mut published = underlay.fixture.map(names::PUBLISHED).unwrap();
    let port: PublishedValue = published.get(&PORT, 0).unwrap();
    published
        .insert(&PORT, &PublishedValue { flags, ..port }, 0)
        .unwrap();
    // Other ports than before: those flows keep their backends.
    let later = |packet: &dyn Fn(u16) -> Ip, bench: &mut Bench| {
        backends(bench, |sport| packet(sport + 1000)).len()
    };
    assert_eq!(later(&to_vip, &mut tasks), 1);
    assert_eq!(later(&to_port, &mut underlay), 1);
    let clients: BTreeSet<Verdict> = (1..64)
        .flat_map(|last| {
            let from = [198, 51, 100, last];
            backends(&mut underlay, |sport| to_port(sport).from(from))
        })
        .collect();
    assert_eq!(clients.len(), 2, "all clients have the same backend");
}

fn refused(netns: &Netns, addr: [u8; 4], port: u16) {
    let error = netns.run(move || {
        let stream = std::net::TcpStream::connect_timeout(&at(addr, port).into(), DEADLINE);
        Ok(stream.unwrap_err().kind())
    });
    assert_eq!(error.unwrap(), ErrorKind::ConnectionRefused);
    let error = netns.run(move || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(DEADLINE))?;
        socket.connect(at(addr, port))?;
        socket.send(b"anybody?")?;
        Ok(socket.recv(&mut [0]).unwrap_err().kind())
    });
    assert_eq!(error.unwrap(), ErrorKind::ConnectionRefused);
}

#[test]
fn clients_of_a_service_without_backends_are_refused_at_once() {
    let mut cluster = Cluster::new("r").unwrap();
    publish(&mut cluster.node_a, 9, &[]).unwrap();
    refused(&cluster.one, VIP_EMPTY, TARGET);
    refused(&cluster.client, NODE_A, PUBLISHED);
}

/// Removes a backend as the agent does: the table first, then the endpoint, then its flows.
fn remove_far(cluster: &mut Cluster) {
    let node = &mut cluster.node_a;
    world::table(node, 7, &[1]).unwrap();
    let mut endpoints = node
        .map::<EndpointKey, EndpointValue>(names::ENDPOINTS)
        .unwrap();
    endpoints.remove(&world::endpoint(VNI, FAR)).unwrap();
    for name in [names::VIP_FLOWS, names::VIP_UNCONFIRMED] {
        node.remove_flows(name).unwrap();
    }
}

#[test]
fn connections_to_a_removed_backend_are_reset_and_datagrams_move() {
    let mut cluster = Cluster::new("g").unwrap();
    world::table(&mut cluster.node_a, 7, &[2]).unwrap();
    let far = listen(&cluster.far, TARGET).unwrap();
    let _two = listen(&cluster.two, TARGET).unwrap();
    let datagrams = |netns: &Netns| {
        netns
            .run(|| {
                let socket = UdpSocket::bind(at([0; 4], TARGET))?;
                socket.set_read_timeout(Some(DEADLINE))?;
                Ok(socket)
            })
            .unwrap()
    };
    let (at_far, at_two) = (datagrams(&cluster.far), datagrams(&cluster.two));
    let request = cluster.one.run(|| {
        let socket = UdpSocket::bind(at([0; 4], 0))?;
        socket.connect(at(VIP, TARGET))?;
        Ok(socket)
    });
    let request = request.unwrap();
    let mut connection = Connection::open(&cluster.one, 0, at(VIP, TARGET), &far).unwrap();
    connection.check(1).unwrap();
    request.send(b"1").unwrap();
    at_far.recv(&mut [0]).unwrap();

    remove_far(&mut cluster);
    request.send(b"2").unwrap();
    at_two.recv(&mut [0]).unwrap();
    connection.client.write_all(&[2]).unwrap();
    let heard = connection.client.read(&mut [0]).unwrap_err();
    assert_eq!(heard.kind(), ErrorKind::ConnectionReset, "{heard}");
}

/// The client connects to node a, and the task on node b replies directly.
#[test]
fn with_dsr_the_backend_node_replies_to_clients_directly() {
    let mut cluster = Cluster::new("w").unwrap();
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        publish(node, 9, &[4]).unwrap();
        let mut published = node.map::<PublishedKey, PublishedValue>(names::PUBLISHED);
        let published = published.as_mut().unwrap();
        let value = published.get(&PORT, 0).unwrap();
        let flags = DSR;
        published
            .insert(&PORT, &PublishedValue { flags, ..value }, 0)
            .unwrap();
    }
    let server = listen(&cluster.far, TARGET).unwrap();
    let to = at(NODE_A, PUBLISHED);
    let mut connection = Connection::open(&cluster.client, 0, to, &server).unwrap();
    connection.check(1).unwrap();
    let replies = |node: &Fixture| {
        let counted = node.verdicts().unwrap();
        let of = |verdict| {
            let counted = counted.iter().filter(|((_, found), _)| *found == verdict);
            counted.map(|(_, packets)| packets).sum::<u64>()
        };
        (of(Verdict::PublishedReply), of(Verdict::PublishedReturn))
    };
    assert_eq!(replies(&cluster.node_a), (0, 0));
    let (direct, returned) = replies(&cluster.node_b);
    assert!(direct > 0 && returned == 0);
    // Node b connects to node a, and the task on node b replies.
    let mut connection = Connection::open(&cluster.b, 0, to, &server).unwrap();
    connection.check(2).unwrap();
}
