//! The traffic matrix: known traffic gives exactly its edges, as the sum over both nodes.

use std::net::Ipv4Addr;

use swarm_abi::maps::{
    EdgeKey, EdgeLimits, INGRESS_VNI, InterfaceKey, PARTY_MULTICAST, PARTY_OUTSIDE, PARTY_UNKNOWN,
    names,
};
use swarm_abi::verdict::DropReason;
use swarm_ebpf::maps::{EDGE_FLOWS, EDGES, tables};
use swarm_fake_kernel::kernel::{self, Socket};
use swarm_tests_packets::cluster::{Cluster, Fate, OTHER_VNI, Party};
use swarm_tests_packets::dual_stack::DualStack;
use swarm_tests_packets::edges::{Matrix, counts, edge};
use swarm_tests_packets::ipv6;
use swarm_tests_packets::maps::Maps as _;
use swarm_tests_packets::packet::{ACK, Body, FIN, Ip, RST, SYN, ip, unreachable};
use swarm_tests_packets::policy::Policies;
use swarm_tests_packets::received::Tuple;
use swarm_tests_packets::world::{
    self, BACKEND_PARTY as BACKEND, CLIENT, FAR, FAR_INGRESS, NODE_A, NODE_B, NODE_PARTIES, ONE,
    ONE_PARTY, PUBLISHED, TARGET, TWO, TWO_INGRESS, VIP, VIP_EMPTY, VIP_SELF, VNI,
};

const TCP: u8 = 6;
const UDP: u8 = 17;
const ICMP: u8 = 1;
const TASK: Party = Party::Task(0);
const OUTSIDE: Party = Party::Outside(CLIENT);
/// So many connections reach every backend.
const PORTS: std::ops::Range<u16> = 40_000..40_008;

/// A client, what it sends to, and the parties and the port of its edge.
type Route = (Party, ([u8; 4], u16), [u32; 2], u16);

fn routes() -> [Route; 14] {
    let [a, _] = NODE_PARTIES;
    let other = [FAR, ONE].map(|addr| world::party(OTHER_VNI, addr));
    [
        (TASK, (TWO, TARGET), [ONE_PARTY, BACKEND], TARGET),
        (TASK, (FAR, TARGET), [ONE_PARTY, BACKEND], TARGET),
        (TASK, (FAR, 50_051), [ONE_PARTY, BACKEND], 50_051),
        (Party::Task(3), (ONE, TARGET), other, TARGET),
        (TASK, (VIP, TARGET), [ONE_PARTY, BACKEND], TARGET),
        (TASK, (VIP_SELF, TARGET), [ONE_PARTY; 2], TARGET),
        (TASK, (CLIENT, TARGET), [ONE_PARTY, PARTY_OUTSIDE], TARGET),
        (TASK, (NODE_A, TARGET), [ONE_PARTY, a], TARGET),
        (TASK, (NODE_A, PUBLISHED), [ONE_PARTY, BACKEND], TARGET),
        (TASK, (NODE_B, PUBLISHED), [ONE_PARTY, BACKEND], TARGET),
        (Party::Own(0), (TWO_INGRESS, TARGET), [a, BACKEND], TARGET),
        (Party::Own(0), (FAR_INGRESS, TARGET), [a, BACKEND], TARGET),
        (
            OUTSIDE,
            (NODE_A, PUBLISHED),
            [PARTY_OUTSIDE, BACKEND],
            TARGET,
        ),
        (
            OUTSIDE,
            (NODE_B, PUBLISHED),
            [PARTY_OUTSIDE, BACKEND],
            TARGET,
        ),
    ]
}

struct World {
    cluster: Cluster,
    now_s: u64,
}

/// One end of a conversation, and the 5-tuple of what it sends.
type End = (Party, Tuple);

impl World {
    fn new(setup: &DualStack) -> Self {
        let mut cluster = Cluster::new(|config| config);
        for (index, node) in cluster.nodes.iter_mut().enumerate() {
            setup.fill(index, node).unwrap();
        }
        Self {
            cluster,
            now_s: 1_000,
        }
    }

    fn plain() -> Self {
        Self::new(&DualStack::default())
    }

    /// Nodes that can look up the sockets of their tasks, whose backends listen on a port.
    fn with_listeners(port: u16, nodes: &[usize]) -> Self {
        let mut this = Self::new(&DualStack {
            has_failover: true,
            ..DualStack::default()
        });
        for (node, ifindex) in nodes.iter().flat_map(|node| [(*node, 42), (*node, 43)]) {
            for proto in [TCP, UDP] {
                let socket = Socket {
                    proto,
                    netns: Some(ifindex),
                    local: (Ipv4Addr::UNSPECIFIED, port).into(),
                    peer: None,
                };
                this.cluster.nodes[node].enter(|| kernel::open(socket));
            }
        }
        this
    }

    /// Every cache has expired afterwards.
    fn wait(&mut self, seconds: u64) {
        self.now_s += seconds;
        self.cluster.set_time_ns(self.now_s * 1_000_000_000);
    }

    /// Sends an IPv4 packet in the family of an end. Returns the end that gets it.
    fn send_bytes(&mut self, (from, tuple): End, packet: &[u8]) -> Option<End> {
        let fate = if tuple.is_v6 {
            self.cluster.send_as(from, &ipv6::from_ipv4(packet), true)
        } else {
            self.cluster.send(from, packet)
        };
        match fate {
            Fate::Arrived(at, frame) => Some((at, Tuple::seen(&frame)?.reversed())),
            Fate::Dropped => None,
        }
    }

    /// `flags`: those of TCP, or the type of ICMP.
    fn send(&mut self, end: End, flags: u8, payload: usize) -> Option<End> {
        self.send_bytes(end, &packet(end.1, flags, payload).bytes())
    }

    /// Opens a connection, with a retransmission in each direction. Returns the server's end.
    fn connect(&mut self, client: End) -> End {
        self.send(client, SYN, 0).unwrap();
        let server = self.send(client, SYN, 0).unwrap();
        for (end, flags) in [(server, SYN | ACK), (server, SYN | ACK), (client, ACK)] {
            self.send(end, flags, 0).unwrap();
        }
        server
    }

    /// Sends 400 bytes and gets 4,000, with and without the caches. Returns the server's end.
    fn exchange(&mut self, client: End, [request, reply]: [u8; 2]) -> End {
        let mut server = client;
        for round in 0..4 {
            server = self.send(client, request, 100).unwrap();
            self.send(server, reply, 1_000).unwrap();
            if round == 2 {
                self.wait(3);
            }
        }
        server
    }

    /// The programs of another release have taken over, with the conntrack entries of these.
    fn upgrade(&mut self) {
        self.wait(3);
        for node in &mut self.cluster.nodes {
            node.enter(|| {
                (EDGES.entries().iter()).for_each(|(key, _)| EDGES.remove(key).unwrap());
                (EDGE_FLOWS.entries().iter()).for_each(|(key, _)| EDGE_FLOWS.remove(key).unwrap());
            });
        }
    }

    fn matrix(&mut self) -> Matrix {
        Matrix::of(&mut self.cluster)
    }
}

fn client(from: Party, proto: u8, sport: u16, (dst, dport): ([u8; 4], u16)) -> End {
    let tuple = Tuple {
        proto,
        src: from.attachment(dst).map_or(CLIENT, |(_, addr, _)| addr),
        dst,
        sport,
        dport: if proto == ICMP { sport } else { dport },
        is_v6: false,
    };
    (from, tuple)
}

fn packet(tuple: Tuple, flags: u8, payload: usize) -> Ip {
    let body = match tuple.proto {
        ICMP => Body::Icmp(flags, tuple.sport),
        UDP => Body::Udp(tuple.sport, tuple.dport),
        _ => Body::Tcp(tuple.sport, tuple.dport, flags),
    };
    Ip {
        payload,
        ..ip(tuple.src, tuple.dst, body)
    }
}

/// Has the clients of each route talk, in both families, and compares the whole matrix.
fn check_routes(proto: u8, each: [u64; 4], talk: impl Fn(&mut World, End)) {
    for (route, is_v6) in routes()
        .into_iter()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let (from, to, [source, destination], port) = route;
        if proto == ICMP && to.1 == PUBLISHED {
            continue;
        }
        let mut world = World::plain();
        for sport in PORTS {
            let (from, tuple) = client(from, proto, sport, to);
            talk(&mut world, (from, Tuple { is_v6, ..tuple }));
        }
        let [connections, sent, received, resets] = each.map(|it| it * PORTS.len() as u64);
        let key = edge(
            source,
            destination,
            proto,
            if proto == ICMP { 0 } else { port },
        );
        let expected = Matrix::with([(key, counts(connections, [sent, received], resets))]);
        assert_eq!(world.matrix(), expected, "{route:?}, IPv6: {is_v6}");
    }
}

#[test]
fn a_connection_counts_once_on_every_route() {
    check_routes(TCP, [1, 400, 4_000, 1], |world, client| {
        world.connect(client);
        let server = world.exchange(client, [ACK, ACK]);
        world.send(client, FIN | ACK, 0).unwrap();
        world.send(server, RST, 0).unwrap();
    });
}

#[test]
fn datagrams_and_pings_count_once_on_every_route() {
    for (proto, kinds) in [(UDP, [0, 0]), (ICMP, [8, 0])] {
        check_routes(proto, [1, 400, 4_000, 0], |world, client| {
            world.exchange(client, kinds);
        });
    }
}

#[test]
fn a_closed_port_counts_as_a_reset() {
    check_routes(TCP, [0, 0, 0, 1], |world, client| {
        let server = world.send(client, SYN, 0).unwrap();
        let refusal = Ip {
            seq: 0,
            ..packet(server.1, RST | ACK, 0)
        };
        world.send_bytes(server, &refusal.bytes()).unwrap();
    });
    check_routes(UDP, [1, 10, 0, 1], |world, client| {
        // Errors do not pass a change of the family.
        let client = (
            client.0,
            Tuple {
                is_v6: false,
                ..client.1
            },
        );
        let server = world.send(client, 0, 10).unwrap();
        let about = packet(server.1.reversed(), 0, 10).bytes();
        let error = unreachable(server.1.src, server.1.dst, &about);
        world.send_bytes(server, &error).unwrap();
    });
}

#[test]
fn later_fragments_count_for_the_port_of_the_first() {
    const MORE: u16 = 0x2000;
    check_routes(UDP, [1, 16 + 30, 0, 0], |world, (from, tuple)| {
        // Nor do fragments.
        let client = (
            from,
            Tuple {
                is_v6: false,
                ..tuple
            },
        );
        let first = Ip {
            fragment: MORE,
            ..packet(tuple, 0, 16)
        };
        let second = Ip {
            fragment: 3,
            payload: 30,
            ..first.with(Body::Other(UDP))
        };
        for fragment in [first, second] {
            world.send_bytes(client, &fragment.bytes()).unwrap();
        }
    });
}

#[test]
fn a_syn_that_fails_over_is_one_connection() {
    for (from, to, source) in [
        (TASK, (VIP, TARGET), ONE_PARTY),
        (TASK, (NODE_A, PUBLISHED), ONE_PARTY),
        (OUTSIDE, (NODE_A, PUBLISHED), PARTY_OUTSIDE),
    ] {
        for node in [0, 1] {
            let mut world = World::with_listeners(TARGET, &[node]);
            for sport in PORTS {
                let (server, _) = world.connect(client(from, TCP, sport, to));
                assert_eq!(server, Party::Task(1 + node));
            }
            let key = edge(source, BACKEND, TCP, TARGET);
            assert_eq!(world.matrix(), Matrix::with([(key, counts(8, [0, 0], 0))]));
        }
    }
}

#[test]
fn flows_from_before_an_upgrade_keep_their_direction() {
    let to_tasks = [TWO, FAR, VIP].into_iter();
    for (addr, port) in to_tasks.flat_map(|addr| [TARGET, 5_432, 50_051].map(|it| (addr, it))) {
        // Between two high ports, only a TCP listener shows the server.
        for proto in [TCP, UDP]
            .into_iter()
            .filter(|it| *it == TCP || port == TARGET)
        {
            let mut world = World::with_listeners(port, &[0, 1]);
            let clients = PORTS.map(|sport| client(TASK, proto, sport, (addr, port)));
            let open = |client| {
                if proto == TCP {
                    world.connect(client);
                }
                (client, world.exchange(client, [ACK, ACK]))
            };
            let ends: Vec<_> = clients.map(open).collect();
            world.upgrade();
            for (client, server) in ends {
                world.send(server, ACK, 10).unwrap();
                world.send(client, ACK, 1).unwrap();
            }
            let key = edge(ONE_PARTY, BACKEND, proto, port);
            let expected = Matrix::with([(key, counts(0, [8, 80], 0))]);
            assert_eq!(world.matrix(), expected, "{addr:?} {port}");
        }
    }
}

#[test]
fn an_idle_flow_keeps_its_direction_and_counts_again_if_it_is_not_tcp() {
    for (proto, connections) in [(TCP, 1), (UDP, 2)] {
        let mut world = World::plain();
        let client = client(TASK, proto, 40_000, (FAR, 50_051));
        if proto == TCP {
            world.connect(client);
        }
        let server = world.exchange(client, [ACK, ACK]);
        for end in [server, client] {
            world.wait(200_000);
            world.send(end, ACK, 1).unwrap();
        }
        let key = edge(ONE_PARTY, BACKEND, proto, 50_051);
        let expected = [(key, counts(connections, [401, 4_001], 0))];
        assert_eq!(world.matrix(), Matrix::with(expected));
    }
}

#[test]
fn the_next_owner_of_an_address_has_edges_of_its_own() {
    const NEXT: u32 = 777;
    let mut world = World::plain();
    let client = client(TASK, UDP, 40_000, (FAR, TARGET));
    for _ in 0..3 {
        world.send(client, 0, 1).unwrap();
    }
    let (node, key) = (&mut world.cluster.nodes[0], InterfaceKey::v4(41));
    let all = node.enter(|| tables::INTERFACES.entries());
    let (_, mut interface) = all.into_iter().find(|it| it.0 == key).unwrap();
    interface.party = NEXT;
    node.put(names::INTERFACES, key, interface).unwrap();
    world.send(client, 0, 10).unwrap();
    let expected = [(ONE_PARTY, 3), (NEXT, 10)]
        .map(|(source, sent)| (edge(source, BACKEND, UDP, TARGET), counts(1, [sent, 0], 0)));
    assert_eq!(world.matrix(), Matrix::with(expected));
}

#[test]
fn multicast_counts_for_its_sender() {
    let mut world = World::plain();
    world.send(client(TASK, UDP, 40_000, ([239, 1, 1, 1], 5_353)), 0, 10);
    let key = edge(ONE_PARTY, PARTY_MULTICAST, UDP, 5_353);
    assert_eq!(world.matrix(), Matrix::with([(key, counts(1, [10, 0], 0))]));
}

#[test]
fn a_drop_counts_once_for_the_edge_that_it_was_meant_for() {
    let (policy, egress) = (DropReason::Policy, DropReason::EgressPolicy);
    let to_backend = |source, reason| (edge(source, BACKEND, TCP, TARGET), reason);
    let from_task = |to, reason| (edge(ONE_PARTY, to, TCP, TARGET), reason);
    let (unknown, empty) = (DropReason::NoEndpoint, DropReason::NoBackend);
    let rows = [
        (TASK, (TWO, TARGET), to_backend(ONE_PARTY, policy)),
        (TASK, (FAR, TARGET), to_backend(ONE_PARTY, policy)),
        (TASK, (VIP, TARGET), to_backend(ONE_PARTY, policy)),
        (TASK, (NODE_A, PUBLISHED), to_backend(ONE_PARTY, egress)),
        (TASK, (NODE_B, PUBLISHED), to_backend(ONE_PARTY, egress)),
        (
            OUTSIDE,
            (NODE_A, PUBLISHED),
            to_backend(PARTY_OUTSIDE, policy),
        ),
        (TASK, (CLIENT, TARGET), from_task(PARTY_OUTSIDE, egress)),
        (TASK, (NODE_B, TARGET), from_task(NODE_PARTIES[1], egress)),
        (
            TASK,
            ([10, 0, 1, 99], TARGET),
            from_task(PARTY_UNKNOWN, unknown),
        ),
        (
            TASK,
            (VIP_EMPTY, TARGET),
            from_task(world::party(VNI, VIP_EMPTY), empty),
        ),
    ];
    for (from, to, (key, reason)) in rows {
        let mut world = World::new(&DualStack {
            policies: Policies::closed(),
            ..DualStack::default()
        });
        for sport in PORTS {
            world.send(client(from, TCP, sport, to), SYN, 0);
        }
        let resets = if reason == empty { 8 } else { 0 };
        let mut expected = Matrix::with([(key, counts(0, [0, 0], resets))]);
        expected.drops.insert((key, reason), 8);
        assert_eq!(world.matrix(), expected, "{from:?} to {to:?}");
    }
}

#[test]
fn a_connection_that_a_new_policy_ends_has_a_drop_and_a_reset() {
    for (to, destination, reason) in [
        (FAR, BACKEND, DropReason::Policy),
        (CLIENT, PARTY_OUTSIDE, DropReason::EgressPolicy),
    ] {
        let mut world = World::plain();
        let client = client(TASK, TCP, 40_000, (to, TARGET));
        world.connect(client);
        let closed = DualStack {
            policies: Policies::closed(),
            ..DualStack::default()
        };
        for (index, node) in world.cluster.nodes.iter_mut().enumerate() {
            closed.fill(index, node).unwrap();
        }
        assert_eq!(world.send(client, ACK, 0), Some(client));
        let key = edge(ONE_PARTY, destination, TCP, TARGET);
        let mut expected = Matrix::with([(key, counts(1, [0, 0], 1))]);
        expected.drops.insert((key, reason), 1);
        assert_eq!(world.matrix(), expected);
    }
}

#[test]
fn a_port_scan_leaves_room_for_real_edges_and_loses_no_count() {
    const SCANNED: u16 = 2_000;
    let mut world = World::plain();
    for port in 1_000..1_000 + SCANNED {
        world
            .send(client(TASK, UDP, 40_000, (FAR, port)), 0, 1)
            .unwrap();
        // The programs leave other ports of the node to its kernel.
        world
            .send(client(OUTSIDE, TCP, 40_000, (NODE_A, port)), SYN, 0)
            .unwrap();
    }
    world.connect(client(TASK, TCP, 40_000, (FAR, TARGET)));
    let kept = u16::try_from(EdgeLimits::UNANSWERED.0[0]).unwrap();
    let of_port = |port| edge(ONE_PARTY, BACKEND, UDP, port);
    let rest = u64::from(SCANNED - kept);
    let own = (1_000..1_000 + kept).map(|port| (of_port(port), counts(1, [1, 0], 0)));
    let expected = own.chain([
        (of_port(0).other_ports(), counts(rest, [rest, 0], 0)),
        (edge(ONE_PARTY, BACKEND, TCP, TARGET), counts(1, [0, 0], 0)),
    ]);
    assert_eq!(world.matrix(), Matrix::with(expected));
}

#[test]
fn a_scan_of_many_services_takes_no_room_from_other_sources() {
    let mut world = World::plain();
    let key = world::endpoint(INGRESS_VNI, FAR_INGRESS);
    let all = world.cluster.nodes[0].enter(|| tables::ENDPOINTS.entries());
    let (_, mut endpoint) = all.into_iter().find(|it| it.0 == key).unwrap();
    for party in 1_000..4_000 {
        endpoint.party = party;
        (world.cluster.nodes[0].put(names::ENDPOINTS, key, endpoint)).unwrap();
        let scan = client(Party::Task(1), UDP, 40_000, (FAR_INGRESS, 53));
        world.send(scan, 0, 1).unwrap();
    }
    world
        .send(client(TASK, UDP, 40_000, (FAR, 8_125)), 0, 1)
        .unwrap();
    let matrix = world.matrix();
    let of_kind = |is_other| {
        let is_of_kind = |key: &&EdgeKey| key.source == BACKEND && key.is_other_ports == is_other;
        matrix.edges.keys().filter(is_of_kind).count()
    };
    assert_eq!(
        (of_kind(0), of_kind(1), matrix.overflow),
        (1_024, 1_024, 952)
    );
    let real = edge(ONE_PARTY, BACKEND, UDP, 8_125);
    assert_eq!(matrix.edges[&real], counts(1, [1, 0], 0));
}

#[test]
fn a_full_map_changes_no_packet_and_counts_each_as_overflow() {
    let mut world = World::plain();
    for node in &mut world.cluster.nodes {
        node.enter(|| EDGES.set_capacity(0));
    }
    world.exchange(client(TASK, UDP, 40_000, (FAR, TARGET)), [0, 0]);
    let expected = Matrix {
        overflow: 8,
        ..Matrix::default()
    };
    assert_eq!(world.matrix(), expected);
}
