//! The flow table under ordinary load: its capacity, source ports, and resets.

mod capacity;
mod ports;
mod resets;

use swarm_abi::config::Config;
use swarm_abi::conntrack::table::FlowLayout;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::names;
use swarm_abi::verdict::DropReason;
use swarm_tests_packets::cluster::{Cluster, Fate, Party};
use swarm_tests_packets::packet::{ACK, Body, FIN, Ip, SYN, ip};
use swarm_tests_packets::received::Tuple;
use swarm_tests_packets::world::{CLIENT, FAR, NODE_A, NODE_B, ONE, PUBLISHED};

const CAPACITY: u16 = 1_024;
const QUOTA: u16 = CAPACITY / 16;
/// The number that every packet of [`ip`] acknowledges.
const NEXT: u32 = 2;

/// A cluster with a small table. The published port's backend is on the first node.
fn small_cluster() -> Cluster {
    let mut cluster = Cluster::new(|config| Config {
        flows: FlowLayout::seeded(FlowLayout::sets_for(CAPACITY.into()), 0),
        flows_per_client: QUOTA.into(),
        ..config
    });
    cluster.set_backends(9, &[3]);
    cluster
}

/// Sets the clocks to so many seconds after the start.
fn set_time(cluster: &mut Cluster, seconds: u64) {
    cluster.set_time_ns((1_000 + seconds) * 1_000_000_000);
}

fn drops(cluster: &mut Cluster, reason: DropReason) -> u64 {
    cluster.nodes[0].counted().drops[reason.index() as usize]
}

/// The established flows of a node, outbound and at published ports.
fn established(cluster: &mut Cluster, node: usize) -> usize {
    let node = &mut cluster.nodes[node];
    node.flows(names::NAT_FLOWS).len() + node.flows(names::PORT_FLOWS).len()
}

/// A client and its destination.
#[derive(Clone, Copy, Debug)]
struct Path {
    client: Party,
    src: [u8; 4],
    dst: [u8; 4],
}

const OUTBOUND: Path = Path {
    client: Party::Task(0),
    src: ONE,
    dst: CLIENT,
};
/// From a task of another network on the same node.
const OTHER_OUTBOUND: Path = Path {
    client: Party::Task(3),
    src: FAR,
    dst: CLIENT,
};
const INBOUND: Path = Path::outside(CLIENT, NODE_A);
const OTHER_INBOUND: Path = Path::outside([192, 0, 2, 77], NODE_A);
const FORWARDED: Path = Path::outside(CLIENT, NODE_B);

impl Path {
    const fn outside(src: [u8; 4], dst: [u8; 4]) -> Self {
        Self {
            client: Party::Outside(src),
            src,
            dst,
        }
    }

    fn begin(self, cluster: &mut Cluster, body: Body) -> Option<Session> {
        let sent = Tuple::of(&ip(self.src, self.dst, body));
        let (server, seen) = pass(cluster, self.client, sent, SYN, 1)?;
        Some(Session {
            client: self.client,
            server,
            sent,
            seen,
        })
    }

    fn datagram(self, cluster: &mut Cluster, port: u16) -> Session {
        self.begin(cluster, Body::Udp(port, PUBLISHED)).unwrap()
    }

    fn syn(self, cluster: &mut Cluster, port: u16) -> Option<Session> {
        self.begin(cluster, Body::Tcp(port, PUBLISHED, SYN))
    }

    fn connect(self, cluster: &mut Cluster, port: u16) -> Option<Session> {
        self.syn(cluster, port).filter(|it| it.completes(cluster))
    }

    fn pool(self, cluster: &mut Cluster, ports: std::ops::Range<u16>) -> Vec<Session> {
        ports
            .map(|port| self.connect(cluster, port).unwrap())
            .collect()
    }
}

/// A flow as its two ends see it.
#[derive(Clone, Copy, Debug)]
struct Session {
    client: Party,
    server: Party,
    sent: Tuple,
    seen: Tuple,
}

impl Session {
    /// Whether a packet reaches the right socket at the other end.
    fn carries(&self, cluster: &mut Cluster, is_reply: bool, flags: u8, seq: u32) -> bool {
        if is_reply {
            let arrival = pass(cluster, self.server, self.seen.reversed(), flags, seq);
            arrival == Some((self.client, self.sent.reversed()))
        } else {
            pass(cluster, self.client, self.sent, flags, seq) == Some((self.server, self.seen))
        }
    }

    fn sends(&self, cluster: &mut Cluster, flags: u8) -> bool {
        self.carries(cluster, false, flags, 1)
    }

    fn gets(&self, cluster: &mut Cluster, flags: u8) -> bool {
        self.carries(cluster, true, flags, 1)
    }

    /// Sends the second and the third packet.
    fn completes(&self, cluster: &mut Cluster) -> bool {
        self.gets(cluster, SYN | ACK) && self.sends(cluster, ACK)
    }

    fn close(&self, cluster: &mut Cluster) {
        assert!(self.sends(cluster, FIN | ACK) && self.gets(cluster, FIN | ACK));
        assert!(self.sends(cluster, ACK));
    }
}

/// Sends a packet without data, and returns its receiver and what that sees.
fn pass(
    cluster: &mut Cluster,
    from: Party,
    tuple: Tuple,
    flags: u8,
    seq: u32,
) -> Option<(Party, Tuple)> {
    let body = if tuple.proto == ipproto::TCP {
        Body::Tcp(tuple.sport, tuple.dport, flags)
    } else {
        Body::Udp(tuple.sport, tuple.dport)
    };
    let packet = Ip {
        payload: 0,
        seq,
        ..ip(tuple.src, tuple.dst, body)
    };
    match cluster.send(from, &packet.bytes()) {
        Fate::Arrived(to, frame) => Some((to, Tuple::seen(&frame)?)),
        Fate::Dropped => None,
    }
}
