//! A million packets against the rules of [`swarm_tests_packets::conversations`].
//!
//! A broken rule names the seed of its cluster. `SWARM_PACKETS_SEED=17 cargo test -p
//! swarm-tests-packets` sends the same packets again.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "seeds, for whoever wants to repeat them"
)]

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use swarm_abi::maps::{
    DSR, ENDPOINT_DRAINING, EndpointValue, INGRESS_VNI, PublishedKey, PublishedValue, names,
};
use swarm_abi::{Addr, mac, notifications};
use swarm_tests_packets::cluster::{Cluster, Fate, Party};
use swarm_tests_packets::conversations::Conversations;
use swarm_tests_packets::maps::Maps as _;
use swarm_tests_packets::packet::{ACK, Body, FIN, Ip, RST, SYN, ip};
use swarm_tests_packets::received::Tuple;
use swarm_tests_packets::world::{self, CLIENT, NODE_A, PUBLISHED, VIP_EMPTY};

const PACKETS: u64 = 1_000_000;
/// Steps in one cluster: enough for every port to be used several times.
const STEPS: u32 = 2_000;

/// Runs one cluster, and returns how many packets its programs have handled.
fn run(seed: u64) -> u64 {
    let mut talks = Conversations::new(seed);
    for step in 0..STEPS {
        let broken = catch_unwind(AssertUnwindSafe(|| talks.step()));
        if let Err(panic) = broken {
            eprintln!(
                "seed {seed}, step {step}: SWARM_PACKETS_SEED={seed} sends the same packets again"
            );
            resume_unwind(panic);
        }
    }
    talks.handled()
}

#[test]
fn a_million_packets_follow_the_rules() {
    if let Ok(seed) = std::env::var("SWARM_PACKETS_SEED") {
        run(seed.parse().expect("SWARM_PACKETS_SEED is a number"));
        return;
    }
    let (next, handled) = (AtomicU64::new(0), AtomicU64::new(0));
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while handled.load(Ordering::Relaxed) < PACKETS {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    handled.fetch_add(run(seed), Ordering::Relaxed);
                }
            });
        }
    });
    println!(
        "{} packets, seeds 0 to {}",
        handled.into_inner(),
        next.into_inner() - 1
    );
}

const SECOND_NS: u64 = 1_000_000_000;

/// How many of these packets to a service without backends get a reject.
fn refused(cluster: &mut Cluster, from: impl Fn(u16) -> (Party, [u8; 4]), packets: u16) -> u16 {
    let mut replies = 0;
    for number in 0..packets {
        let (party, src) = from(number);
        let (dst, dport) = match party {
            Party::Task(_) => (VIP_EMPTY, 80),
            Party::Own(_) | Party::Stack(_) | Party::Outside(_) => (NODE_A, PUBLISHED),
        };
        let packet = ip(src, dst, Body::Tcp(number, dport, SYN));
        let fate = cluster.send(party, &packet.bytes());
        replies += u16::from(matches!(fate, Fate::Arrived(to, _) if to == party));
    }
    replies
}

/// An attacker who spoofs the address of a victim could otherwise make nodes flood it.
#[test]
fn rejects_are_rate_limited() {
    let mut cluster = Cluster::new(|config| config);
    for node in &mut cluster.nodes {
        world::publish(node, 9, &[]).expect("maps take the port");
    }
    let one = |_| (Party::Outside(CLIENT), CLIENT);
    let other = |_| (Party::Outside([192, 0, 2, 77]), [192, 0, 2, 77]);
    let many = |number: u16| {
        let [high, low] = number.to_be_bytes();
        let addr = [198, 18, high, low];
        (Party::Outside(addr), addr)
    };
    let task = |_| (Party::Task(0), world::ONE);
    for second in [100, 101] {
        cluster.set_time_ns(second * SECOND_NS);
        assert_eq!(refused(&mut cluster, one, 3_000), 1_000);
        assert_eq!(refused(&mut cluster, other, 10), 10, "another client");
        assert_eq!(
            refused(&mut cluster, many, 30_000),
            10_000 - 1_010,
            "all together"
        );
        assert_eq!(refused(&mut cluster, task, 10), 10, "a task is not outside");
    }
}

/// The node that only forwards needs no memory of a flow: its packets lead to the same backend
/// without.
#[test]
fn a_flood_of_new_flows_does_not_displace_those_that_began_before() {
    const REMEMBERED: usize = 10_000;
    let mut cluster = Cluster::new(|config| config);
    for node in &mut cluster.nodes {
        world::publish(node, 9, &[4]).expect("maps take the port");
    }
    cluster.set_time_ns(100 * SECOND_NS);
    let mut connect = |client: [u8; 4], flags| {
        let packet = ip(client, NODE_A, Body::Tcp(5000, PUBLISHED, flags));
        cluster.send(Party::Outside(client), &packet.bytes())
    };
    let is_served = |fate| matches!(fate, Fate::Arrived(Party::Task(2), _));
    for number in 0..20_000_u16 {
        let [high, low] = number.to_be_bytes();
        assert!(is_served(connect([198, 18, high, low], SYN)), "{number}");
    }
    assert!(is_served(connect(CLIENT, SYN)));
    assert!(is_served(connect(CLIENT, ACK)), "without a flow");
    let flows = cluster.nodes[0].flows(names::PORT_UNCONFIRMED).len();
    assert_eq!(flows, REMEMBERED);
}

/// The client's side of a connection to a published port, played from outside. Sequence numbers are
/// those of [`ip`].
struct Outsider {
    cluster: Cluster,
}

impl Outsider {
    fn new(flags: u32) -> Self {
        let mut cluster = Cluster::new(|config| config);
        for node in &mut cluster.nodes {
            world::publish(node, 9, &[4]).expect("maps take the port");
            let key = PublishedKey {
                port_be: PUBLISHED.to_be(),
                proto: 6,
                pad: 0,
            };
            let value = PublishedValue {
                service: 9,
                target_port_be: world::TARGET.to_be(),
                backend_count: 1,
                flags,
                ..PublishedValue::default()
            };
            node.put(names::PUBLISHED, key, value)
                .expect("maps take the port");
        }
        cluster.set_time_ns(100 * SECOND_NS);
        Self { cluster }
    }

    /// Whether the client's segment reaches the backend on the other node.
    fn reaches_backend(&mut self, flags: u8) -> bool {
        self.sends(flags, 1)
    }

    fn sends(&mut self, flags: u8, seq: u32) -> bool {
        let packet = Ip {
            seq,
            ..ip(CLIENT, NODE_A, Body::Tcp(5000, PUBLISHED, flags))
        };
        let fate = self.cluster.send(Party::Outside(CLIENT), &packet.bytes());
        matches!(fate, Fate::Arrived(Party::Task(2), _))
    }

    fn gets_reply(&mut self, flags: u8, seq: u32) {
        let body = Body::Tcp(world::TARGET, 5000, flags);
        let packet = Ip {
            seq,
            ..ip(world::FAR_INGRESS, CLIENT, body)
        };
        let fate = self.cluster.send(Party::Task(2), &packet.bytes());
        assert!(matches!(fate, Fate::Arrived(Party::Outside(CLIENT), _)));
    }

    fn established(&mut self) -> usize {
        self.cluster.nodes[0].flows(names::PORT_FLOWS).len()
    }
}

#[test]
fn only_a_client_that_has_seen_the_reply_establishes_a_connection() {
    for (seq, expected) in [(1, 1), (1 << 30, 0)] {
        let mut outsider = Outsider::new(0);
        assert!(outsider.reaches_backend(SYN));
        outsider.gets_reply(SYN | ACK, seq);
        assert!(outsider.reaches_backend(ACK));
        assert_eq!(outsider.established(), expected, "the reply had {seq}");
    }
}

/// With direct replies, the node that forwards never sees one.
#[test]
fn an_idle_dsr_connection_keeps_its_backend() {
    let mut outsider = Outsider::new(DSR);
    assert!(outsider.reaches_backend(SYN) && outsider.reaches_backend(ACK));
    assert_eq!(outsider.established(), 1, "no flood displaces it");
    outsider.cluster.set_time_ns(400 * SECOND_NS);
    // Another task takes its place in the table.
    outsider.cluster.set_backends(9, &[3]);
    assert!(outsider.reaches_backend(ACK));
    // Spoofed, or the client would not continue.
    outsider.sends(RST, 77);
    outsider.sends(SYN, 77);
    assert!(outsider.reaches_backend(ACK));
}

#[test]
fn a_forged_syn_does_not_move_a_connection_to_another_task() {
    let mut outsider = Outsider::new(0);
    assert!(outsider.reaches_backend(SYN));
    outsider.gets_reply(SYN | ACK, 1);
    assert!(outsider.reaches_backend(ACK) && outsider.reaches_backend(FIN | ACK));
    outsider.cluster.set_backends(9, &[3]);
    // The client waits for the rest of the reply.
    outsider.reaches_backend(SYN);
    assert!(outsider.reaches_backend(ACK));
    // If its task is draining, it is more likely that the client has opened a new connection.
    assert!(outsider.reaches_backend(FIN | ACK));
    drain(&mut outsider.cluster, INGRESS_VNI, world::FAR_INGRESS);
    assert!(
        !outsider.reaches_backend(SYN),
        "it was sent to a task that stops"
    );
}

/// Marks a task of the second node as draining, on the first node.
fn drain(cluster: &mut Cluster, vni: u32, addr: [u8; 4]) {
    let value = EndpointValue {
        node: Addr::v4(world::NODE_B),
        flags: ENDPOINT_DRAINING,
        mac: mac::of(addr),
        ..EndpointValue::default()
    };
    let drained = cluster.nodes[0].put(names::ENDPOINTS, world::endpoint(vni, addr), value);
    drained.expect("maps take the endpoint");
}

fn datagram(cluster: &mut Cluster, from: Party, tuple: Tuple) -> Option<(Party, Tuple)> {
    let packet = ip(tuple.src, tuple.dst, Body::Udp(tuple.sport, tuple.dport));
    arrival(cluster, from, packet)
}

/// Who gets a packet, and what it sees of it.
fn arrival(cluster: &mut Cluster, from: Party, packet: Ip) -> Option<(Party, Tuple)> {
    match cluster.send(from, &packet.bytes()) {
        Fate::Arrived(to, frame) => Some((to, Tuple::seen(&frame)?)),
        Fate::Dropped => None,
    }
}

/// The task that is draining, and the one that takes its place.
const OLD_AND_NEW: (Party, Party) = (Party::Task(2), Party::Task(1));
/// Clients with their address, and the address and port to which they connect: a VIP, a published
/// port, and that port on a task's own node.
const PATHS: [(Party, [u8; 4], [u8; 4], u16); 3] = [
    (Party::Task(0), world::ONE, world::VIP, world::TARGET),
    (Party::Outside(CLIENT), CLIENT, NODE_A, PUBLISHED),
    (Party::Task(0), world::ONE, NODE_A, PUBLISHED),
];

/// The new task takes the place of the old one.
fn replace_task(cluster: &mut Cluster) {
    cluster.set_backends(7, &[1]);
    cluster.set_backends(9, &[3]);
    drain(cluster, world::VNI, world::FAR);
    drain(cluster, INGRESS_VNI, world::FAR_INGRESS);
}

/// Who gets a SYN after the task of its flow has begun to drain. The flow has seen one segment of
/// the client, and perhaps a reply.
fn gets_syn(path: usize, first: u8, reply: Option<u8>, seq: u32) -> Option<Party> {
    let (client, src, dst, dport) = PATHS[path];
    let cluster = &mut Cluster::new(|config| config);
    cluster.set_backends(7, &[2]);
    cluster.set_backends(9, &[4]);
    let segment = |flags| Ip {
        payload: 0,
        ..ip(src, dst, Body::Tcp(5000, dport, flags))
    };
    let (task, seen) = arrival(cluster, client, segment(first))?;
    assert_eq!(task, OLD_AND_NEW.0);
    if let Some(flags) = reply {
        let reply = ip(seen.dst, seen.src, Body::Tcp(seen.dport, seen.sport, flags));
        assert_eq!(arrival(cluster, task, reply)?.0, client);
    }
    replace_task(cluster);
    let syn = segment(SYN);
    Some(arrival(cluster, client, Ip { seq, ..syn })?.0)
}

#[test]
fn a_repeated_syn_leaves_a_draining_task_unless_the_task_has_replied() {
    let (old, new) = OLD_AND_NEW;
    for path in 0..PATHS.len() {
        assert_eq!(gets_syn(path, SYN, None, 1), Some(new), "path {path}");
        assert_eq!(
            gets_syn(path, SYN, Some(SYN | ACK), 1),
            Some(old),
            "path {path}"
        );
    }
}

/// The client would acknowledge it to the new task.
#[test]
fn the_reply_of_a_task_that_a_syn_has_left_is_not_translated() {
    for (client, src, dst, dport) in [PATHS[0], PATHS[2]] {
        let cluster = &mut Cluster::new(|config| config);
        cluster.set_backends(7, &[2]);
        cluster.set_backends(9, &[4]);
        let syn = Ip {
            payload: 0,
            ..ip(src, dst, Body::Tcp(5000, dport, SYN))
        };
        let (old, seen) = arrival(cluster, client, syn).unwrap();
        replace_task(cluster);
        assert_eq!(arrival(cluster, client, syn).unwrap().0, OLD_AND_NEW.1);
        let late = ip(
            seen.dst,
            seen.src,
            Body::Tcp(seen.dport, seen.sport, SYN | ACK),
        );
        let translated = Some((client, Tuple::of(&syn).reversed()));
        assert_ne!(arrival(cluster, old, late), translated, "{dst:?}");
    }
}

/// The last ACK of a connection may come when its flow is gone. It then opens a flow that no FIN
/// ever closes.
#[test]
fn a_flow_that_a_stray_segment_has_left_leads_no_new_connection_to_a_draining_task() {
    // A task's own node refuses a stray segment.
    for path in [0, 1] {
        for reply in [None, Some(RST), Some(ACK)] {
            let task = gets_syn(path, ACK, reply, 1 << 24);
            assert_eq!(task, Some(OLD_AND_NEW.1), "path {path}, reply {reply:?}");
        }
    }
}

#[test]
fn datagrams_leave_a_draining_task() {
    let (old, new) = OLD_AND_NEW;
    for (client, src, dst, dport) in PATHS {
        let cluster = &mut Cluster::new(|config| config);
        cluster.set_backends(7, &[2]);
        cluster.set_backends(9, &[4]);
        let request = Tuple::of(&ip(src, dst, Body::Udp(5000, dport)));
        let replied = Some((client, request.reversed()));
        let (_, seen) = datagram(cluster, client, request).unwrap();
        assert_eq!(datagram(cluster, old, seen.reversed()), replied);
        cluster.set_backends(7, &[1]);
        cluster.set_backends(9, &[3]);
        assert_eq!(datagram(cluster, client, request), Some((old, seen)));

        drain(cluster, world::VNI, world::FAR);
        drain(cluster, INGRESS_VNI, world::FAR_INGRESS);
        let (task, moved) = datagram(cluster, client, request).unwrap();
        assert_eq!(task, new, "{request:?}");
        assert_eq!(datagram(cluster, old, seen.reversed()), replied, "late");
        assert_eq!(datagram(cluster, new, moved.reversed()), replied);
    }
}

#[test]
fn only_the_agents_of_other_nodes_can_send_notifications() {
    const PORT: u16 = notifications::PORT;
    for (from, src, sport, dport, arrives) in [
        (Party::Own(1), world::HOST_B, PORT, PORT, true),
        (Party::Own(1), world::HOST_B, 5000, PORT, false),
        (Party::Own(1), world::HOST_B, PORT, 53, false),
        (Party::Task(1), world::TWO_INGRESS, PORT, PORT, false),
        (Party::Task(2), world::FAR_INGRESS, PORT, PORT, false),
        (Party::Task(2), world::HOST_B, PORT, PORT, false),
    ] {
        let tuple = Tuple::of(&ip(src, world::HOST_A, Body::Udp(sport, dport)));
        let found = datagram(&mut Cluster::new(|config| config), from, tuple);
        assert_eq!(
            found,
            arrives.then_some((Party::Own(0), tuple)),
            "{from:?} {tuple:?}"
        );
    }
}
