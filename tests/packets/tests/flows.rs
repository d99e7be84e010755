//! What a flow costs, and how long it lasts: under floods, and with a policy.

use swarm_abi::conntrack::table::Kind;
use swarm_abi::maps::{Meta, names};
use swarm_abi::verdict::Program;
use swarm_ebpf::maps::tables::META;
use swarm_fake_kernel::{Frame, kernel};
use swarm_tests_packets::cluster::{Cluster, Fate, Party};
use swarm_tests_packets::dual_stack::DualStack;
use swarm_tests_packets::packet::{ACK, Body, Ip, SYN, ethernet, ip};
use swarm_tests_packets::policy::Policies;
use swarm_tests_packets::world::{
    CLIENT, FAR, FAR_INGRESS, NODE_A, ONE, PUBLISHED, TARGET, TWO, UNDERLAY, VIP,
};

const SECOND_NS: u64 = 1_000_000_000;

/// The published port's only backend is on the other node.
fn with_remote_backend() -> Cluster {
    let mut cluster = Cluster::new(|config| config);
    cluster.set_backends(9, &[4]);
    cluster
}

fn from_client(port: u16, flags: u8) -> Ip {
    Ip {
        payload: 0,
        ..ip(CLIENT, NODE_A, Body::Tcp(port, PUBLISHED, flags))
    }
}

fn arrives(cluster: &mut Cluster, from: Party, packet: Ip) -> Option<Party> {
    match cluster.send(from, &packet.bytes()) {
        Fate::Arrived(at, _) => Some(at),
        Fate::Dropped => None,
    }
}

fn connect(cluster: &mut Cluster, port: u16) {
    let (client, task) = (Party::Outside(CLIENT), Party::Task(2));
    let accepted = ip(FAR_INGRESS, CLIENT, Body::Tcp(TARGET, port, SYN | ACK));
    assert_eq!(arrives(cluster, client, from_client(port, SYN)), Some(task));
    assert_eq!(arrives(cluster, task, accepted), Some(client));
    assert_eq!(arrives(cluster, client, from_client(port, ACK)), Some(task));
}

/// The operations on hash maps and tries that the ingress node makes for a packet.
fn hash_operations(cluster: &mut Cluster, packet: Ip) -> u64 {
    let bytes = ethernet(Frame::RECEIVER, [0; 6], 0x0800, &packet.bytes());
    let node = &mut cluster.nodes[0];
    let before = node.enter(kernel::hash_operations);
    let outcome = node.run(Program::UnderlayIngress, Frame::new(bytes, UNDERLAY));
    assert!(outcome.redirect.is_some());
    node.enter(kernel::hash_operations) - before
}

/// The Maglev table and the service's counters are hash maps.
#[test]
fn a_forwarded_syn_costs_two_hash_operations_and_a_later_segment_one() {
    let mut cluster = with_remote_backend();
    cluster.nodes[0].enter(|| {
        let meta = *META.get(0).unwrap();
        META.set(
            0,
            Meta {
                flags: Meta::NO_IPSEC,
                ..meta
            },
            0,
        )
        .unwrap();
    });
    connect(&mut cluster, 4000);
    assert_eq!(hash_operations(&mut cluster, from_client(4001, SYN)), 2);
    assert_eq!(hash_operations(&mut cluster, from_client(4000, ACK)), 1);
}

#[test]
fn a_flood_evicts_no_established_flow_and_none_of_another_kind() {
    let mut cluster = Cluster::new(|mut config| {
        config.flows.sets = 64;
        config
    });
    cluster.set_backends(9, &[4]);
    (4000..4050).for_each(|port| connect(&mut cluster, port));
    for to in [VIP, CLIENT] {
        let unanswered = ip(ONE, to, Body::Udp(5000, TARGET));
        assert!(arrives(&mut cluster, Party::Task(0), unanswered).is_some());
    }
    for port in 5000..10_000 {
        arrives(&mut cluster, Party::Outside(CLIENT), from_client(port, SYN));
    }
    let node = &mut cluster.nodes[0];
    assert!(node.counted().evicted[Kind::Port as usize] > 4_000);
    let left = [
        names::PORT_FLOWS,
        names::VIP_UNCONFIRMED,
        names::NAT_UNCONFIRMED,
    ];
    assert_eq!(left.map(|name| node.flows(name).len()), [50, 1, 1]);
    connect(&mut cluster, 3000);
}

#[test]
fn a_udp_stream_to_a_task_with_a_policy_lasts_while_it_is_used() {
    let mut cluster = Cluster::new(|config| config);
    let setup = DualStack {
        policies: Policies::closed_for(0),
        ..DualStack::default()
    };
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        setup.fill(index, node).unwrap();
    }
    let mut now_s = 1_000;
    for (server, address) in [(1, TWO), (2, FAR)] {
        let (request, stream) = (
            ip(ONE, address, Body::Udp(5000, TARGET)),
            ip(address, ONE, Body::Udp(TARGET, 5000)),
        );
        assert_eq!(arrives(&mut cluster, Party::Task(server), stream), None);
        assert_eq!(
            arrives(&mut cluster, Party::Task(0), request),
            Some(Party::Task(server))
        );
        for (pause_s, expected) in [(100, true), (100, true), (100, true), (200, false)] {
            now_s += pause_s;
            cluster.set_time_ns(now_s * SECOND_NS);
            let receiver = arrives(&mut cluster, Party::Task(server), stream);
            assert_eq!(receiver.is_some(), expected, "{now_s}");
        }
    }
}
