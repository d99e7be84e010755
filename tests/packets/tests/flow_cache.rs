//! The flow cache over time: from a connection's handshake on, and through its silences.

use swarm_abi::Addr;
use swarm_abi::maps::{ENCRYPTED, EndpointValue, PEER_PORT_SHIFT, PeerKey, PeerValue, names};
use swarm_abi::verdict::Program;
use swarm_ebpf::maps::tables::{ENDPOINTS, INTERFACES};
use swarm_fake_kernel::kernel::{self, Redirect, Socket};
use swarm_fake_kernel::{Frame, Outcome};
use swarm_tests_packets::cluster::{Cluster, Fate, Party, TASKS};
use swarm_tests_packets::dual_stack::DualStack;
use swarm_tests_packets::ipv6;
use swarm_tests_packets::maps::Maps as _;
use swarm_tests_packets::packet::{ACK, Body, Ip, RST, SYN, ethernet, ip};
use swarm_tests_packets::policy::Policies;
use swarm_tests_packets::received::Tuple;
use swarm_tests_packets::world::{
    self, Attachment, CLIENT, FAR, NODE_A, NODE_B, ONE, PUBLISHED, TARGET, TWO, UNDERLAY, VNI,
};

/// The beginning of a table stamp.
const START_NS: u64 = 300 << 32;

/// A client, what it connects to, and the backend of a VIP or a published port.
type Path = (Party, [u8; 4], ([u8; 4], u16), u32);

/// A sender, with the addresses and ports of its segments.
type End = (Party, [u8; 4], [u8; 4], u16, u16);

const PATHS: [Path; 7] = [
    (Party::Task(0), ONE, (world::VIP, TARGET), 1),
    (Party::Task(0), ONE, (world::VIP, TARGET), 2),
    (Party::Task(0), ONE, (TWO, TARGET), 3),
    (Party::Task(0), ONE, (FAR, TARGET), 3),
    (Party::Task(0), ONE, (CLIENT, TARGET), 3),
    (Party::Outside(CLIENT), CLIENT, (NODE_A, PUBLISHED), 3),
    (Party::Outside(CLIENT), CLIENT, (NODE_A, PUBLISHED), 4),
];

/// A connection whose SYN has had its reply.
struct Connection {
    cluster: Cluster,
    is_v6: bool,
    /// The client and the server.
    ends: Vec<End>,
}

impl Connection {
    fn open((client, src, (dst, port), backend): Path, is_v6: bool) -> Self {
        let mut this = Self {
            cluster: Cluster::new(|config| config),
            is_v6,
            ends: vec![(client, src, dst, 40_000, port)],
        };
        this.enforce(Policies::default());
        let service = if dst == world::VIP { 7 } else { 9 };
        this.cluster.set_backends(service, &[backend]);
        this.set_time_ms(0);
        let interfaces = TASKS
            .iter()
            .flat_map(|task| task.attachments.iter().map(|it| (task.node, it.2)));
        for (node, netns) in interfaces {
            for local in
                ["0.0.0.0", "::"].map(|any| std::net::SocketAddr::new(any.parse().unwrap(), TARGET))
            {
                let socket = Socket {
                    proto: 6,
                    netns: Some(netns),
                    local,
                    peer: None,
                };
                this.cluster.nodes[node].enter(|| kernel::open(socket));
            }
        }
        let (server, frame) = this.send(0, SYN).unwrap();
        let seen = Tuple::seen(&frame).unwrap();
        this.ends
            .push((server, seen.dst, seen.src, seen.dport, seen.sport));
        assert_eq!(this.send(1, SYN | ACK).unwrap().0, client);
        this
    }

    fn all() -> impl Iterator<Item = Self> {
        [false, true]
            .into_iter()
            .flat_map(|is_v6| PATHS.into_iter().map(move |path| Self::open(path, is_v6)))
    }

    fn enforce(&mut self, policies: Policies) {
        let setup = DualStack {
            policies,
            has_failover: true,
            ..DualStack::default()
        };
        for (index, node) in self.cluster.nodes.iter_mut().enumerate() {
            setup.fill(index, node).unwrap();
        }
    }

    fn set_time_ms(&mut self, ms: u64) {
        self.cluster.set_time_ns(START_NS + ms * 1_000_000);
    }

    fn send(&mut self, end: usize, flags: u8) -> Option<(Party, Vec<u8>)> {
        self.send_data(end, flags, 0)
    }

    fn send_data(&mut self, end: usize, flags: u8, payload: usize) -> Option<(Party, Vec<u8>)> {
        let (from, src, dst, sport, dport) = self.ends[end];
        let bytes = Ip {
            payload,
            ..ip(src, dst, Body::Tcp(sport, dport, flags))
        }
        .bytes();
        let bytes = if self.is_v6 {
            ipv6::from_ipv4(&bytes)
        } else {
            bytes
        };
        match self.cluster.send_as(from, &bytes, self.is_v6) {
            Fate::Arrived(at, frame) => Some((at, frame)),
            Fate::Dropped => None,
        }
    }

    /// The receivers of a segment of each end, and what they get.
    fn exchange(&mut self) -> [(Party, Vec<u8>); 2] {
        [0, 1].map(|end| self.send(end, ACK).unwrap())
    }
}

/// The slow path needs the interfaces and the endpoints, which are removed behind the cache's back.
#[test]
fn a_connection_is_cached_from_its_handshake_on_and_while_it_is_quiet() {
    for (mut cached, mut slow) in Connection::all().zip(Connection::all()) {
        for node in &mut cached.cluster.nodes {
            node.enter(|| {
                for (key, _) in INTERFACES.entries() {
                    INTERFACES.remove(key).unwrap();
                }
                for (key, _) in ENDPOINTS
                    .entries()
                    .iter()
                    .filter(|(_, it)| it.node.is_none())
                {
                    ENDPOINTS.remove(key).unwrap();
                }
            });
        }
        for ms in [0, 1, 300, 2_000, 4_200] {
            cached.set_time_ms(ms);
            slow.set_time_ms(ms);
            slow.cluster.set_backends(7, &[1]); // empties the caches
            assert_eq!(
                cached.exchange(),
                slow.exchange(),
                "{ms} ms, {:?}",
                slow.ends
            );
            for name in [names::VIP_FLOWS, names::PORT_FLOWS, names::NAT_FLOWS] {
                let [one, other] = [&mut cached, &mut slow].map(|it| {
                    let flows = it
                        .cluster
                        .nodes
                        .iter_mut()
                        .flat_map(|node| node.flows(name));
                    flows
                        .map(|flow| (flow.state, flow.seen_s))
                        .collect::<Vec<_>>()
                });
                assert_eq!(one, other, "{ms} ms, {:?}", slow.ends);
            }
        }
        cached.set_time_ms(4_400);
        assert_eq!(cached.send(0, ACK), None, "{:?}", cached.ends);
    }
}

#[test]
fn a_policy_ends_a_quiet_connection_at_once_and_a_stray_reset_does_not_revive_it() {
    for mut connection in Connection::all() {
        connection.set_time_ms(300);
        let [(server, _), _] = connection.exchange();
        connection.enforce(Policies::closed());
        for ms in [600, 900] {
            connection.set_time_ms(ms);
            let receiver = connection.send(0, ACK).map(|(at, _)| at);
            assert_ne!(receiver, Some(server), "{ms} ms, {:?}", connection.ends);
            connection.send(0, RST);
        }
    }
}

#[test]
fn a_forbidden_client_gets_a_probe_in_place_of_its_servers_data() {
    let ports = [(NODE_A, 3), (NODE_A, 4), (NODE_B, 3), (NODE_B, 4)].map(|(node, backend)| {
        Connection::open((Party::Task(0), ONE, (node, PUBLISHED), backend), false)
    });
    for mut connection in Connection::all().chain(ports) {
        let [(server, _), (client, bare)] = connection.exchange();
        let closed = if server == Party::Outside(CLIENT) {
            Policies::closed()
        } else {
            Policies::closed_for(1)
        };
        for (policies, payload) in [(Policies::default(), 100), (closed, 0)] {
            connection.enforce(policies);
            // A bare segment passes, and must leave no entry in the cache.
            connection.send(1, ACK).unwrap();
            let (at, frame) = connection.send_data(1, ACK, 100).unwrap();
            let expected = (client, bare.len() + payload);
            assert_eq!((at, frame.len()), expected, "{:?}", connection.ends);
        }
    }
}

/// Runs a program of the first node, and counts its operations on hash maps.
fn run(cluster: &mut Cluster, program: Program, ifindex: u32, packet: Ip) -> (Outcome, u64) {
    let bytes = ethernet(Frame::RECEIVER, [0; 6], 0x0800, &packet.bytes());
    let node = &mut cluster.nodes[0];
    let before = node.enter(kernel::hash_operations);
    let outcome = node.run(program, Frame::new(bytes, ifindex));
    (outcome, node.enter(kernel::hash_operations) - before)
}

fn set_tunnel(cluster: &mut Cluster, secure_ifindex: u32) {
    let (node, flags) = (Addr::v4(NODE_B), 7946 << PEER_PORT_SHIFT);
    cluster.nodes[0]
        .put(
            names::PEERS,
            PeerKey { node },
            PeerValue {
                secure_ifindex,
                flags,
            },
        )
        .unwrap();
}

#[test]
fn a_cached_flow_of_an_encrypted_network_stays_in_its_tunnel_and_within_its_mtu() {
    let (mut cluster, vni, ifindex) = (Cluster::new(|config| config), VNI | ENCRYPTED, 50);
    world::add_local(
        &mut cluster.nodes[0],
        Attachment {
            vni,
            addr: ONE,
            ifindex,
            flags: 0,
        },
    )
    .unwrap();
    let far = EndpointValue {
        node: Addr::v4(NODE_B),
        ..EndpointValue::default()
    };
    cluster.nodes[0]
        .put(names::ENDPOINTS, world::endpoint(vni, FAR), far)
        .unwrap();
    let send = |cluster: &mut Cluster, payload| {
        let segment = Ip {
            payload,
            ..ip(ONE, FAR, Body::Tcp(40_000, TARGET, ACK))
        };
        run(cluster, Program::TaskIngress, ifindex, segment)
    };
    let (fits, mut now_ns) = (1500 - 80 - 50 - 40, START_NS);
    cluster.set_time_ns(now_ns);
    for tunnel in [60, 61] {
        set_tunnel(&mut cluster, tunnel);
        let (first, _) = send(&mut cluster, fits);
        assert_eq!(
            first.redirect,
            Some(Redirect::Neighbour(tunnel, Some(NODE_B.into())))
        );
        for _ in 0..2 {
            let [(next, _), (_, lookups)] = [(); 2].map(|()| send(&mut cluster, fits));
            assert_eq!((next.redirect, &next.bytes), (first.redirect, &first.bytes));
            assert!(lookups <= 1, "only the edge is looked up");
            assert_eq!(
                send(&mut cluster, fits + 1).0.redirect,
                Some(Redirect::Interface(ifindex))
            );
            now_ns += 300_000_000;
            cluster.set_time_ns(now_ns);
        }
    }
    set_tunnel(&mut cluster, 0);
    assert_eq!(send(&mut cluster, fits).0.redirect, None);
}

#[test]
fn a_datagram_of_the_tunnel_costs_one_lookup_and_others_between_its_ports_are_translated() {
    let mut cluster = Cluster::new(|mut config| {
        config.kept_ports_end = 32_768;
        config
    });
    set_tunnel(&mut cluster, 60);
    let from = |src| ip(src, NODE_A, Body::Udp(7946, 7946));
    let (outcome, lookups) = run(
        &mut cluster,
        Program::UnderlayIngress,
        UNDERLAY,
        from(NODE_B),
    );
    assert_eq!((outcome.action, lookups), (-1, 1));
    cluster.send(
        Party::Task(0),
        &ip(ONE, CLIENT, Body::Udp(7946, 7946)).bytes(),
    );
    let reply = cluster.send(Party::Outside(CLIENT), &from(CLIENT).bytes());
    assert!(
        matches!(reply, Fate::Arrived(Party::Task(0), _)),
        "{reply:?}"
    );
}
