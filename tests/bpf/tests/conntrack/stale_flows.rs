//! Stale conntrack entries, whose backend, port or address has changed. Datagrams get a new entry
//! at once, connections are reset.

use swarm_abi::Addr;
use swarm_abi::hdr::tcp::FIN;
use swarm_abi::maps::{
    EndpointKey, EndpointValue, LocalAddressKey, LocalAddressValue, PublishedKey, PublishedValue,
    names,
};
use swarm_abi::verdict::{Program, Verdict};
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, Ip, SYN, ip};
use swarm_tests_bpf::world::{
    self, CLIENT, HOST_A, INGRESS_GATEWAY, NODE_A, ONE, PUBLISHED, TARGET, TWO_INGRESS,
};

/// A task that sends to its own node.
fn to_own_node(body: Body) -> Ip {
    ip(ONE, NODE_A, body)
}

/// Runs a packet and gives its verdict, and the two addresses that it leaves with.
fn run(bench: &mut Bench, packet: Ip) -> (Verdict, [u8; 4], [u8; 4]) {
    let outcome = bench.run(&packet.sent());
    let address = |at: usize| *outcome.packet[at..].first_chunk().expect("an IP header");
    let (_, verdict) = outcome.verdicts[0];
    (verdict, address(26), address(30))
}

fn unpublish(bench: &mut Bench, proto: u8) {
    let key = PublishedKey {
        port_be: PUBLISHED.to_be(),
        proto,
        pad: 0,
    };
    let ports = bench.fixture.map::<_, PublishedValue>(names::PUBLISHED);
    let removed = ports.expect("a map").remove(&key);
    removed.expect("the port was published");
}

#[test]
fn a_port_that_is_published_later_is_reached_from_ports_that_were_used_before() {
    let mut bench = Bench::new(Program::TaskIngress);
    for (proto, body) in [
        (17, Body::Udp(5000, PUBLISHED)),
        (6, Body::Tcp(5000, PUBLISHED, SYN)),
    ] {
        unpublish(&mut bench, proto);
        let to_itself = (Verdict::OwnNode, INGRESS_GATEWAY, NODE_A);
        assert_eq!(run(&mut bench, to_own_node(body)), to_itself, "{proto}");
        world::publish(&mut bench.fixture, 9, &[3]).unwrap();
        let to_backend = (Verdict::OwnNode, HOST_A, TWO_INGRESS);
        assert_eq!(run(&mut bench, to_own_node(body)), to_backend, "{proto}");
    }
}

#[test]
fn a_task_gets_another_backend_of_its_own_nodes_port_when_the_first_is_gone() {
    const OTHER: [u8; 4] = [10, 0, 0, 9];
    let mut bench = Bench::new(Program::TaskIngress);
    world::publish(&mut bench.fixture, 9, &[3]).unwrap();
    let (datagram, opening) = (Body::Udp(5000, PUBLISHED), Body::Tcp(5000, PUBLISHED, SYN));
    for body in [datagram, opening] {
        let to_first = (Verdict::OwnNode, HOST_A, TWO_INGRESS);
        assert_eq!(run(&mut bench, to_own_node(body)), to_first);
    }
    let other = world::Attachment {
        vni: 4096,
        addr: OTHER,
        ifindex: 77,
        flags: 0,
    };
    world::add_local(&mut bench.fixture, other).unwrap();
    world::backend(&mut bench.fixture, 20, 4096, OTHER).unwrap();
    world::table(&mut bench.fixture, 9, &[20]).unwrap();
    let gone = world::endpoint(4096, TWO_INGRESS);
    let mut endpoints = bench
        .fixture
        .map::<EndpointKey, EndpointValue>(names::ENDPOINTS);
    endpoints.as_mut().unwrap().remove(&gone).unwrap();
    let to_other = (Verdict::OwnNode, HOST_A, OTHER);
    assert_eq!(run(&mut bench, to_own_node(datagram)), to_other);
    let middle = to_own_node(Body::Tcp(5000, PUBLISHED, ACK));
    assert_eq!(run(&mut bench, middle).0, Verdict::Refused);
}

/// The former one may be stopping, and refuse.
#[test]
fn a_new_connection_from_a_port_used_before_gets_a_backend_of_now() {
    let mut bench = Bench::new(Program::TaskIngress);
    let opens = to_own_node(Body::Tcp(5000, PUBLISHED, SYN));
    world::publish(&mut bench.fixture, 9, &[3]).unwrap();
    let to_first = (Verdict::OwnNode, HOST_A, TWO_INGRESS);
    assert_eq!(run(&mut bench, opens), to_first);
    world::publish(&mut bench.fixture, 9, &[4]).unwrap();
    assert_eq!(run(&mut bench, opens), to_first, "the same connection");
    run(
        &mut bench,
        to_own_node(Body::Tcp(5000, PUBLISHED, FIN | ACK)),
    );
    let outcome = bench.run(&opens.sent());
    assert!(
        outcome.packet.len() > opens.sent().len(),
        "to the other node"
    );
}

/// A container of another engine gets the node's address and keeps its port, which may have the
/// number of a published one.
#[test]
fn replies_to_machines_behind_the_node_do_not_go_to_a_published_port() {
    let mut bench = Bench::new(Program::UnderlayIngress);
    world::publish(&mut bench.fixture, 9, &[3]).unwrap();
    let packet = |flags| ip(CLIENT, NODE_A, Body::Tcp(443, PUBLISHED, flags));
    for (flags, verdict) in [
        (SYN | ACK, Verdict::Pass),
        (ACK, Verdict::Pass),
        (FIN | ACK, Verdict::Pass),
        (ACK, Verdict::Pass),
        (SYN | ACK, Verdict::Pass),
        // A client, whose address and port another sender may have used for the packet before.
        (SYN, Verdict::PublishedLocal),
        (ACK, Verdict::PublishedLocal),
    ] {
        assert_eq!(run(&mut bench, packet(flags)).0, verdict, "{flags}");
    }
}

#[test]
fn datagrams_follow_an_address_that_moves() {
    let mut bench = Bench::new(Program::TaskIngress);
    let datagram = ip(ONE, CLIENT, Body::Udp(5000, PUBLISHED));
    let sport = |bench: &mut Bench| {
        let sent = bench.run(&datagram.sent()).packet;
        [sent[34], sent[35]]
    };
    let first = sport(&mut bench);
    assert_eq!(sport(&mut bench), first);
    // The flow's source was this node's address, and is no longer.
    let own = LocalAddressKey {
        addr: Addr::v4(NODE_A),
    };
    let addresses = bench
        .fixture
        .map::<_, LocalAddressValue>(names::LOCAL_ADDRESSES);
    addresses.unwrap().remove(&own).unwrap();
    assert_ne!(sport(&mut bench), first);
    // The destination comes to this node.
    world::add_address(&mut bench.fixture, CLIENT, 1).unwrap();
    world::publish(&mut bench.fixture, 9, &[3]).unwrap();
    let to_backend = (Verdict::OwnNode, HOST_A, TWO_INGRESS);
    assert_eq!(run(&mut bench, datagram), to_backend);
}

/// Senders number their packets with 16 bits.
#[test]
fn later_fragments_follow_the_latest_first_one_with_their_number() {
    let mut bench = Bench::new(Program::UnderlayIngress);
    world::publish(&mut bench.fixture, 9, &[3]).unwrap();
    let first = |port| Ip {
        fragment: 0x2000,
        ..ip(CLIENT, NODE_A, Body::Udp(4000, port))
    };
    let later = Ip {
        fragment: 100,
        ..ip(CLIENT, NODE_A, Body::Other(17))
    };
    for (port, verdict) in [
        (PUBLISHED, Verdict::PublishedLocal),
        (TARGET, Verdict::Pass),
        (PUBLISHED, Verdict::PublishedLocal),
    ] {
        for packet in [first(port), later] {
            assert_eq!(run(&mut bench, packet).0, verdict, "{port} {packet:?}");
        }
    }
}
