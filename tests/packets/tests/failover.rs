//! SYNs to a service with one task on each node, of which one refuses or is lost: on every route that
//! translates packets, in both families.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use swarm_abi::Addr;
use swarm_abi::maps::{
    BackendKey, BackendValue, DSR, INGRESS_VNI, InterfaceValue, NET_ADMIN, PublishedValue, names,
};
use swarm_abi::verdict::{Program, Verdict, counter_index};
use swarm_ebpf::maps::EJECTIONS;
use swarm_ebpf::maps::tables::{self, INTERFACES};
use swarm_fake_kernel::kernel::{self, Socket};
use swarm_tests_packets::cluster::{Cluster, Fate, Party, TASKS};
use swarm_tests_packets::dual_stack::DualStack;
use swarm_tests_packets::ipv6;
use swarm_tests_packets::maps::Maps as _;
use swarm_tests_packets::packet::{ACK, Body, Ip, RST, SYN, ip};
use swarm_tests_packets::received::{Tuple, has_right_checksums};
use swarm_tests_packets::world::{CLIENT, NODE_A, ONE, PUBLISHED, TARGET, VIP};

/// The backends, by their index in [`TASKS`]. The clients use the node of the first.
const NEAR: usize = 1;
const FAR: usize = 2;
const NONE: [usize; 0] = [];

/// A client and what it connects to.
#[derive(Clone, Copy, Debug)]
struct Route {
    client: Party,
    src: [u8; 4],
    to: ([u8; 4], u16),
    is_v6: bool,
}

fn routes() -> impl Iterator<Item = Route> {
    let all = [
        (Party::Outside(CLIENT), CLIENT, (NODE_A, PUBLISHED)),
        (Party::Task(0), ONE, (VIP, TARGET)),
        (Party::Task(0), ONE, (NODE_A, PUBLISHED)),
    ];
    all.into_iter().flat_map(|(client, src, to)| {
        [false, true].map(|is_v6| Route {
            client,
            src,
            to,
            is_v6,
        })
    })
}

struct World {
    cluster: Cluster,
    route: Route,
    now_ms: u64,
}

impl World {
    /// Both backends listen.
    fn new(route: Route) -> Self {
        let mut cluster = Cluster::new(|config| config);
        let setup = DualStack {
            has_failover: true,
            ..DualStack::default()
        };
        for (index, node) in cluster.nodes.iter_mut().enumerate() {
            setup.fill(index, node).unwrap();
        }
        let mut this = Self {
            cluster,
            route,
            now_ms: 1_000_000,
        };
        this.listen(NEAR, true);
        this.listen(FAR, true);
        this
    }

    fn listen(&mut self, task: usize, listens: bool) {
        let any = [
            IpAddr::from(Ipv4Addr::UNSPECIFIED),
            Ipv6Addr::UNSPECIFIED.into(),
        ];
        for (&(.., ifindex), addr) in TASKS[task]
            .attachments
            .iter()
            .flat_map(|it| any.map(|any| (it, any)))
        {
            let socket = Socket {
                proto: 6,
                netns: Some(ifindex),
                local: (addr, TARGET).into(),
                peer: None,
            };
            let change = if listens { kernel::open } else { kernel::close };
            self.cluster.nodes[TASKS[task].node].enter(|| change(socket));
        }
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.cluster.set_time_ns(self.now_ms * 1_000_000);
    }

    fn send(&mut self, from: Party, packet: Ip, is_v6: bool) -> Option<(Party, Tuple)> {
        let bytes = packet.bytes();
        let bytes = if is_v6 {
            ipv6::from_ipv4(&bytes)
        } else {
            bytes
        };
        let Fate::Arrived(at, frame) = self.cluster.send_as(from, &bytes, is_v6) else {
            return None;
        };
        assert!(has_right_checksums(&frame), "{:?}", self.route);
        Some((at, Tuple::seen(&frame).unwrap()))
    }

    fn segment(&self, port: u16, flags: u8) -> Ip {
        let Route { src, to, .. } = self.route;
        Ip {
            payload: 0,
            ..ip(src, to.0, Body::Tcp(port, to.1, flags))
        }
    }

    /// Sends a client's packet. Returns the task that gets it, and how.
    fn request(&mut self, packet: Ip) -> Option<(usize, Tuple)> {
        match self.send(self.route.client, packet, self.route.is_v6)? {
            (Party::Task(task @ (NEAR | FAR)), seen) => Some((task, seen)),
            _ => None,
        }
    }

    fn syn(&mut self, port: u16) -> Option<(usize, Tuple)> {
        self.request(self.segment(port, SYN))
    }

    /// Whether a task's SYN+ACK reaches the client, from what that has connected to.
    fn accept(&mut self, port: u16, (task, seen): (usize, Tuple)) -> bool {
        let reply = ip(
            seen.dst,
            seen.src,
            Body::Tcp(seen.dport, seen.sport, SYN | ACK),
        );
        let mut expected = Tuple::of(&self.segment(port, SYN)).reversed();
        expected.is_v6 = self.route.is_v6;
        self.send(Party::Task(task), reply, seen.is_v6) == Some((self.route.client, expected))
    }

    /// A whole handshake. Returns its task, or `None` if the SYN is lost.
    fn connect(&mut self, port: u16) -> Option<usize> {
        let arrived = self.syn(port)?;
        assert!(self.accept(port, arrived), "{:?}", self.route);
        assert_eq!(
            self.request(self.segment(port, ACK)),
            Some(arrived),
            "{:?}",
            self.route
        );
        Some(arrived.0)
    }

    fn connect_all(&mut self, ports: Range<u16>) -> BTreeSet<Option<usize>> {
        ports.map(|port| self.connect(port)).collect()
    }

    /// The tasks that the clients' node has ejected.
    fn ejected(&mut self) -> Vec<usize> {
        let now_ms = u32::try_from(self.now_ms).unwrap();
        let all = self.cluster.nodes[0].enter(|| EJECTIONS.entries());
        let marks = all.iter().flat_map(|(_, marks)| marks.ejected(now_ms));
        let has = |task: &usize, name_be: u32| {
            (TASKS[*task].attachments.iter()).any(|(_, addr, _)| *addr == name_be.to_ne_bytes())
        };
        let task = |name_be| [NEAR, FAR].into_iter().find(|task| has(task, name_be));
        marks.map(|mark| task(mark.backend_be).unwrap()).collect()
    }

    /// How many SYNs the other node has sent back.
    fn returned(&mut self) -> u64 {
        let index = counter_index(Program::UnderlayIngress, Verdict::SynReturned);
        self.cluster.nodes[1].counted().verdicts[index as usize]
    }
}

#[test]
fn a_task_without_a_listener_costs_no_connection_and_is_ejected_until_it_has_one() {
    for route in routes() {
        for (deaf, other) in [(NEAR, FAR), (FAR, NEAR)] {
            let mut world = World::new(route);
            let both = BTreeSet::from([Some(NEAR), Some(FAR)]);
            assert_eq!(world.connect_all(4000..4020), both, "{route:?}");
            assert_eq!(world.returned(), 0, "{route:?}");

            world.listen(deaf, false);
            assert_eq!(
                world.connect_all(4020..4060),
                [Some(other)].into(),
                "{route:?}"
            );
            assert_eq!(
                (world.ejected(), world.returned()),
                (vec![deaf], 1),
                "{route:?}"
            );
            world.wait(1_000);
            assert_eq!(
                world.connect_all(4060..4100),
                [Some(other)].into(),
                "{route:?}"
            );
            assert_eq!(
                (world.ejected(), world.returned()),
                (vec![deaf], 2),
                "{route:?}"
            );

            world.listen(deaf, true);
            assert_eq!(
                world.connect_all(4100..4120),
                [Some(other)].into(),
                "{route:?}"
            );
            world.wait(1_000);
            assert_eq!(world.connect_all(4120..4140), both, "{route:?}");
            assert_eq!(world.ejected(), NONE, "{route:?}");
        }
    }
}

#[test]
fn a_task_that_may_have_nat_of_its_own_needs_no_listener() {
    for route in routes() {
        let mut world = World::new(route);
        let node = &mut world.cluster.nodes[1];
        for (key, value) in node.enter(|| INTERFACES.entries()) {
            let flags = value.flags | NET_ADMIN;
            (node.put(names::INTERFACES, key, InterfaceValue { flags, ..value })).unwrap();
        }
        world.listen(FAR, false);
        let both = BTreeSet::from([Some(NEAR), Some(FAR)]);
        assert_eq!(world.connect_all(4000..4040), both, "{route:?}");
        assert_eq!(world.ejected(), NONE, "{route:?}");
    }
}

/// The task's kernel then refuses it, or passes it on by NAT of its own.
#[test]
fn without_any_listener_a_syn_reaches_a_task_and_ejects_none() {
    for route in routes() {
        let (mut healthy, mut closed) = (World::new(route), World::new(route));
        closed.listen(NEAR, false);
        closed.listen(FAR, false);
        for port in 4000..4040 {
            let (reached, expected) = (closed.connect(port), healthy.connect(port));
            // A task's SYN returns with its translated ports, which have another hash.
            let is_outside = matches!(route.client, Party::Outside(_));
            assert!(
                reached.is_some() && (reached == expected || !is_outside),
                "{route:?}"
            );
            assert_eq!(closed.ejected(), NONE, "{route:?}");
            closed.wait(100);
        }
        assert!(closed.returned() < 20, "{route:?}");
    }
}

#[test]
fn a_lost_host_costs_a_retransmission_until_its_task_is_ejected() {
    for route in routes() {
        let mut world = World::new(route);
        world.cluster.lost = Some(1);
        let mut ports = 4000..;
        // Returns how many of 40 new connections had to repeat their SYN.
        let mut second = |world: &mut World| {
            let mut waiting = Vec::new();
            for port in ports.by_ref().take(40) {
                waiting.extend(world.connect(port).is_none().then_some(port));
            }
            world.wait(1_000);
            for port in &waiting {
                assert_eq!(world.connect(*port), Some(NEAR), "{route:?}");
            }
            waiting.len()
        };
        assert!(
            second(&mut world) > 5 && world.ejected().is_empty(),
            "{route:?}"
        );
        assert!(second(&mut world) > 5, "{route:?}");
        assert!(second(&mut world) <= 1, "{route:?}");
        assert_eq!(
            (second(&mut world), world.ejected()),
            (1, vec![FAR]),
            "{route:?}"
        );
        world.cluster.lost = None;
        assert_eq!(
            (second(&mut world), world.ejected()),
            (0, vec![]),
            "{route:?}"
        );
    }
}

/// A backend without an endpoint is marked first. Silent ones are ejected beyond half of all.
#[test]
fn with_dsr_syns_leave_a_silent_backend_also_if_two_of_three_are_dead() {
    let mut world = World::new(routes().next().unwrap());
    let gone = BackendValue {
        vni: INGRESS_VNI,
        addr: Addr::v4([10, 0, 0, 99]),
        flags: 0,
    };
    let node = &mut world.cluster.nodes[0];
    (node.put(names::BACKENDS, BackendKey { backend: 99 }, gone)).unwrap();
    for (key, port) in node.enter(|| tables::PUBLISHED.entries()) {
        let value = PublishedValue {
            backend_count: 3,
            flags: DSR,
            ..port
        };
        node.put(names::PUBLISHED, key, value).unwrap();
    }
    world.cluster.set_backends(9, &[3, 4, 99]);
    world.cluster.lost = Some(1);
    let mut waiting = Vec::new();
    for second in 0..4 {
        waiting.extend(4000 + 40 * second..4040 + 40 * second);
        waiting.retain(|port| world.syn(*port).is_none());
        assert!(second > 0 || !waiting.is_empty());
        world.wait(1_000);
    }
    waiting.retain(|port| world.syn(*port).is_none());
    assert_eq!(waiting, [0; 0]);
    // One SYN a second tries an ejected backend.
    assert!(
        (5000..5040)
            .filter(|port| world.syn(*port).is_none())
            .count()
            <= 1
    );
}

#[test]
fn a_late_reply_of_the_backend_that_a_syn_has_left_does_not_reach_the_connection() {
    for route in routes() {
        let mut world = World::new(route);
        for port in 4000..4010 {
            let first = world.syn(port).unwrap();
            world.wait(1_000);
            let second = world.syn(port).unwrap();
            assert_ne!(first.0, second.0, "{route:?}");
            assert!(!world.accept(port, first), "{route:?}");
            assert!(world.accept(port, second), "{route:?}");
        }
    }
}

/// With TCP Fast Open the first task may have read the request, and only its reply is lost.
#[test]
fn a_syn_with_data_stays_with_its_task() {
    for route in routes() {
        let mut world = World::new(route);
        for port in 4000..4010 {
            let with_data = Ip {
                payload: 6,
                ..world.segment(port, SYN)
            };
            let first = world.request(with_data).unwrap();
            world.wait(1_000);
            // Linux leaves the data out when it retransmits.
            assert_eq!(world.syn(port), Some(first), "{route:?}");
            assert!(world.accept(port, first), "{route:?}");
        }
    }
}

/// No task replies to any of these, and the client picks the ports that lead to one of them.
#[test]
fn no_packets_of_a_client_get_a_backend_ejected() {
    for route in routes() {
        let mut twin = World::new(route);
        let is_far = |port: &u16| twin.connect(*port) == Some(FAR);
        let ports: Vec<u16> = (4000..4060).filter(is_far).collect();
        let mut world = World::new(route);
        for round in 0..12 {
            for (port, kind) in ports.iter().zip((0..5).cycle()) {
                let (syn, seq) = (world.segment(*port, SYN), round / 3);
                let odd = match kind {
                    0 => syn,
                    1 => Ip { ttl: 1, ..syn },
                    2 => Ip {
                        payload: 1440,
                        ..syn
                    },
                    3 => Ip {
                        fragment: 0x2000,
                        payload: 12,
                        ..syn
                    },
                    _ => world.segment(*port, SYN | RST),
                };
                world.request(Ip { seq, ..odd });
                assert_eq!(world.ejected(), NONE, "{route:?}");
            }
            world.wait(700);
        }
    }
}

#[test]
fn a_forwarded_connection_has_a_flow_without_a_translation_on_the_ingress_node() {
    let mut world = World::new(routes().next().unwrap());
    let far = (4000..4020)
        .filter(|port| world.connect(*port) == Some(FAR))
        .count();
    let flows = world.cluster.nodes[0].flows(names::PORT_FLOWS);
    let forwarded = flows.iter().filter(|flow| flow.is_forwarded());
    assert_eq!((forwarded.count(), flows.len()), (far, 20));
    assert_eq!(world.cluster.nodes[0].flows(names::PORT_UNCONFIRMED), []);
}
