//! What a flow costs, and how long it lasts: under floods, and with a policy.

use std::net::Ipv6Addr;

use swarm_abi::conntrack::table::Kind;
use swarm_abi::flow::vip_client_port;
use swarm_abi::maps::{Meta, names};
use swarm_abi::verdict::Program;
use swarm_ebpf::maps::tables::META;
use swarm_fake_kernel::{Frame, kernel};
use swarm_tests_packets::cluster::{Cluster, Fate, Party, TASKS};
use swarm_tests_packets::dual_stack::DualStack;
use swarm_tests_packets::ipv6;
use swarm_tests_packets::packet::{ACK, Body, Ip, SYN, ethernet, ip};
use swarm_tests_packets::policy::Policies;
use swarm_tests_packets::received::Tuple;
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

/// Gives the cluster IPv6 and these policies.
fn enforce(cluster: &mut Cluster, policies: Policies) {
    let setup = DualStack {
        policies,
        has_failover: true,
        ..DualStack::default()
    };
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        setup.fill(index, node).unwrap();
    }
}

#[test]
fn a_udp_stream_to_a_task_with_a_policy_lasts_while_it_is_used() {
    let mut cluster = Cluster::new(|config| config);
    enforce(&mut cluster, Policies::closed_for(0));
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

/// The server's datagrams must not count as the beginning of a flow, neither at once nor after the
/// timeout.
#[test]
fn a_first_policy_stops_a_udp_client_and_the_stream_that_it_has_requested() {
    let shifted = u16::from_be(vip_client_port(40_000_u16.to_be()));
    for (server, backend, address) in [(1, 1, TWO), (2, 2, FAR)] {
        for (dialled, seen_port) in [(address, 40_000), (VIP, shifted)] {
            let mut cluster = Cluster::new(|config| config);
            enforce(&mut cluster, Policies::default());
            cluster.set_backends(7, &[backend]);
            let (client, server) = (Party::Task(0), Party::Task(server));
            let request = ip(ONE, dialled, Body::Udp(40_000, TARGET));
            let stream = ip(address, ONE, Body::Udp(TARGET, seen_port));
            assert_eq!(arrives(&mut cluster, client, request), Some(server));
            enforce(&mut cluster, Policies::closed_for(1));
            for now_s in [1_001, 1_100, 1_200, 1_300] {
                cluster.set_time_ns(now_s * SECOND_NS);
                assert_eq!(arrives(&mut cluster, server, stream), None, "{now_s}");
                assert_eq!(arrives(&mut cluster, client, request), None, "{now_s}");
                let own = ip(address, ONE, Body::Udp(TARGET, 8125));
                assert_eq!(arrives(&mut cluster, server, own), Some(client));
            }
            enforce(&mut cluster, Policies::default());
            assert_eq!(arrives(&mut cluster, client, request), Some(server));
            assert_eq!(arrives(&mut cluster, server, stream), Some(client));
        }
    }
}

#[test]
fn a_udp_stream_outlasts_the_first_policy_of_the_task_that_has_requested_it() {
    for (server, address) in [(1, TWO), (2, FAR)] {
        let mut cluster = Cluster::new(|config| config);
        enforce(&mut cluster, Policies::default());
        let (client, server) = (Party::Task(0), Party::Task(server));
        let request = ip(ONE, address, Body::Udp(40_000, TARGET));
        assert_eq!(arrives(&mut cluster, client, request), Some(server));
        // Only its ports make this one look like a reply.
        let unrequested = ip(address, ONE, Body::Udp(TARGET, 40_001));
        assert_eq!(arrives(&mut cluster, server, unrequested), Some(client));
        enforce(&mut cluster, Policies::closed_for(0));
        let stream = ip(address, ONE, Body::Udp(TARGET, 40_000));
        for (now_s, expected) in [(1_100, Some(client)), (1_200, Some(client)), (1_400, None)] {
            cluster.set_time_ns(now_s * SECOND_NS);
            assert_eq!(arrives(&mut cluster, server, stream), expected, "{now_s}");
            assert_eq!(arrives(&mut cluster, server, unrequested), None);
        }
    }
}

#[test]
fn an_egress_policy_ends_the_udp_streams_that_it_forbids_and_no_other() {
    let mut cluster = Cluster::new(|config| config);
    enforce(&mut cluster, Policies::default());
    let (task, server) = (Party::Task(0), Party::Outside(CLIENT));
    let streams = [(40_000, 5004), (40_001, 5005)].map(|(own, port)| {
        let request = ip(ONE, CLIENT, Body::Udp(own, port));
        let Fate::Arrived(_, frame) = cluster.send(task, &request.bytes()) else {
            panic!("the request to port {port} is dropped");
        };
        let seen = Tuple::seen(&frame).unwrap();
        ip(CLIENT, seen.src, Body::Udp(port, seen.sport))
    });
    let mut arrivals = |policies| {
        enforce(&mut cluster, policies);
        streams.map(|stream| arrives(&mut cluster, server, stream) == Some(task))
    };
    assert_eq!(arrivals(Policies::default()), [true, true]);
    for _ in 0..2 {
        assert_eq!(arrivals(Policies::egress_only_to(0, 5004)), [true, false]);
    }
}

#[test]
fn a_policy_that_forbids_the_client_of_a_published_port_ends_the_udp_stream_to_it() {
    for (task, backend) in [(1, 3), (2, 4)] {
        let mut cluster = Cluster::new(|config| config);
        enforce(&mut cluster, Policies::default());
        cluster.set_backends(9, &[backend]);
        let (client, server) = (Party::Outside(CLIENT), Party::Task(task));
        let request = ip(CLIENT, NODE_A, Body::Udp(5000, PUBLISHED));
        let Fate::Arrived(_, frame) = cluster.send(client, &request.bytes()) else {
            panic!("the request to task {task} is dropped");
        };
        let seen = Tuple::seen(&frame).unwrap();
        let stream = ip(seen.dst, seen.src, Body::Udp(seen.dport, seen.sport));
        for (policies, expected) in [
            (Policies::default(), Some(client)),
            (Policies::closed_for(1), None),
            (Policies::public(1), Some(client)),
        ] {
            enforce(&mut cluster, policies);
            assert_eq!(arrives(&mut cluster, server, stream), expected, "{task}");
        }
    }
}

#[test]
fn a_udp_client_that_has_sent_before_its_server_listens_gets_ipv6_afterwards() {
    for (task, backend) in [(1, 3), (2, 4)] {
        let mut cluster = Cluster::new(|config| config);
        enforce(&mut cluster, Policies::default());
        cluster.set_backends(9, &[backend]);
        let datagram = ipv6::from_ipv4(&ip(CLIENT, NODE_A, Body::Udp(5000, PUBLISHED)).bytes());
        let version = |cluster: &mut Cluster| match cluster.send_as(
            Party::Outside(CLIENT),
            &datagram,
            true,
        ) {
            Fate::Arrived(at, frame) => Some((at, frame[14] >> 4)),
            Fate::Dropped => None,
        };
        assert_eq!(version(&mut cluster), Some((Party::Task(task), 4)));
        let socket = kernel::Socket {
            proto: 17,
            netns: Some(TASKS[task].attachments[0].2),
            local: (Ipv6Addr::UNSPECIFIED, TARGET).into(),
            peer: None,
        };
        cluster.nodes[TASKS[task].node].enter(|| kernel::open(socket));
        assert_eq!(version(&mut cluster), Some((Party::Task(task), 6)));
    }
}
