//! Random conversations through a cluster, and the rules they follow:
//!
//! - a reply reaches the client, and comes from the address to which the client has sent;
//! - a conversation stays with the server that has replied first, also when its service gets other
//!   backends;
//! - an off-path sender cannot end a confirmed conversation;
//! - a server can tell its conversations apart: no two of them have the same 5-tuple there;
//! - an ICMP error reaches who has sent the packet that it quotes, and quotes it as it was sent;
//! - a conversation begins if the [model](crate::policy) of the policies allows it, and only then;
//! - checksums stay right.
//!
//! A conversation that was not confirmed may end after an idle second: a port is then given to
//! another one.

use fastrand::Rng;
use swarm_abi::Addr;
use swarm_abi::config::Config;

use crate::cluster::{Cluster, Event, Fate, Party};
use crate::dual_stack::DualStack;
use crate::node::Node;
use crate::packet::{ACK, Body, FIN, Ip, RST, SYN, ip, unreachable};
use crate::policy::Policies;
use crate::received::{Tuple, has_right_checksums};
use crate::world::{self, CLIENT, NODE_A, NODE_B, PUBLISHED, TARGET};
use crate::{forged, ipv6};

const SECOND: u64 = 1_000_000_000;
/// Conversations at once.
const MAX_OPEN: usize = 40;
/// Another client outside.
const OTHER_CLIENT: [u8; 4] = [192, 0, 2, 4];
/// First source port. There are few, so that conversations collide.
const PORT: u16 = 40_000;
const PORTS: u16 = 12;
/// First source port of conversations without a translation. A direct one and a translated one of
/// the same task to the same end, from the same port, cannot be told apart ("Source-port
/// collisions" in docs/internals/datapath/limits.md).
const DIRECT_PORT: u16 = 50_000;

/// One 5-tuple's packets and their replies.
#[derive(Clone, Debug)]
struct Conversation {
    client: Party,
    /// As the client sends.
    sent_as: Tuple,
    /// The server, and the 5-tuple of the client's packets there.
    reached: Option<(Party, Tuple)>,
    phase: Phase,
    /// When something was said last.
    last_ns: u64,
}

/// How far a conversation is. Only TCP closes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Sent,
    Replied,
    /// The client has sent a packet after the first reply.
    Confirmed,
    /// One side has sent FIN: the client or the server.
    Closing {
        by_client: bool,
    },
}

/// A cluster full of conversations.
#[derive(Debug)]
pub struct Conversations {
    cluster: Cluster,
    random: Rng,
    now_ns: u64,
    open: Vec<Conversation>,
    /// Whether the ports for connections to the outside may run out.
    has_few_ports: bool,
    setup: DualStack,
}

impl Conversations {
    /// A seed determines every packet. Each fourth cluster has few ports for connections to the
    /// outside.
    pub fn new(seed: u64) -> Self {
        const FIRST_PORT: u16 = 61_000;
        let has_few_ports = seed % 4 == 3;
        let ports = if has_few_ports { 16 } else { 4_000 };
        let mut random = Rng::with_seed(seed);
        let setup = DualStack {
            has_failover: false,
            is_underlay_v6: seed % 3 == 1,
            policies: if seed % 5 < 2 {
                Policies::random(&mut random)
            } else {
                Policies::default()
            },
        };
        let own =
            |config: &Config| setup.node_addr(usize::from(config.node_addr == Addr::v4(NODE_B)));
        let change = |config: Config| Config {
            node_addr: own(&config),
            announced_addr: own(&config),
            masquerade_port_min: FIRST_PORT,
            masquerade_port_max: FIRST_PORT + ports - 1,
            ..config
        };
        let mut cluster = Cluster::new(change);
        for (index, node) in cluster.nodes.iter_mut().enumerate() {
            setup.fill(index, node).expect("maps take the world");
        }
        Self {
            cluster,
            random,
            setup,
            now_ns: 1_000 * SECOND,
            open: Vec::new(),
            has_few_ports,
        }
    }

    /// Everything that happens on the first node in so many steps, at one moment: the ports for
    /// connections to the outside must suffice, because random numbers would decide.
    pub fn record(seed: u64, steps: u32) -> (Vec<Event>, Node, DualStack) {
        let mut conversations = Self::new(seed);
        assert!(!conversations.has_few_ports, "seed {seed}");
        conversations.cluster.events = Some(Vec::new());
        for _ in 0..steps {
            conversations.happen();
        }
        let [node, _] = conversations.cluster.nodes;
        (
            conversations.cluster.events.unwrap_or_default(),
            node,
            conversations.setup,
        )
    }

    /// How many packets the programs have handled.
    pub fn handled(&self) -> u64 {
        self.cluster.handled
    }

    /// Something happens.
    ///
    /// # Panics
    /// If a rule is broken.
    pub fn step(&mut self) {
        self.pass_time();
        self.happen();
    }

    fn happen(&mut self) {
        match self.random.u8(..100) {
            0 => self.change_backends(),
            1..=10 => forged::send(&mut self.cluster, &mut self.random),
            11..=30 if self.open.len() < MAX_OPEN => self.begin(),
            _ if self.open.is_empty() => self.begin(),
            31..=35 => self.refuse(),
            36..=40 => self.send_fragments(),
            41..=43 => self.forge_end(),
            _ => self.advance(),
        }
    }

    /// A few milliseconds, and now and then seconds.
    fn pass_time(&mut self) {
        let is_long = self.random.u8(..200) == 0;
        let most = if is_long { 3 * SECOND } else { SECOND / 100 };
        self.now_ns += self.random.u64(..most);
        self.cluster.set_time_ns(self.now_ns);
        let now_ns = self.now_ns;
        self.open.retain(|conv| conv.is_sure(now_ns));
        if self.open.len() == MAX_OPEN {
            // Its peers disappear without closing it.
            let _abandoned = self.open.swap_remove(self.random.usize(..MAX_OPEN));
        }
    }

    /// New conversations may go elsewhere from now on.
    fn change_backends(&mut self) {
        let virtual_backends = self.some_of([1, 2]);
        let published_backends = self.some_of([3, 4]);
        self.cluster.set_backends(7, &virtual_backends);
        self.cluster.set_backends(9, &published_backends);
    }

    fn some_of(&mut self, backends: [u32; 2]) -> Vec<u32> {
        let [one, other] = backends;
        match self.random.u8(..3) {
            0 => vec![one],
            1 => vec![other],
            _ => vec![one, other],
        }
    }

    fn begin(&mut self) {
        let (client, sent_as) = self.random_request();
        let is_known = |conv: &Conversation| conv.client == client && conv.sent_as == sent_as;
        if self.open.iter().any(is_known) {
            return;
        }
        if !self.setup.policies.allow(client, sent_as) {
            let fate = self.send(client, sent_as, &packet(sent_as, SYN, true).bytes());
            return assert_eq!(fate, Fate::Dropped, "forbidden: {client:?} {sent_as:?}");
        }
        let conv = Conversation {
            client,
            sent_as,
            reached: None,
            phase: Phase::Sent,
            last_ns: self.now_ns,
        };
        self.open.push(conv);
        self.send_request(self.open.len() - 1, SYN);
    }

    /// A random client, and a 5-tuple that it may send.
    fn random_request(&mut self) -> (Party, Tuple) {
        const PUBLISHED_AT_A: ([u8; 4], u16) = (NODE_A, PUBLISHED);
        const PUBLISHED_AT_B: ([u8; 4], u16) = (NODE_B, PUBLISHED);
        const OUTSIDE: ([u8; 4], u16) = (CLIENT, TARGET);
        const STACK_OF_A: ([u8; 4], u16) = (NODE_A, TARGET);
        let (client, to): (_, &[([u8; 4], u16)]) = match self.random.u8(..9) {
            0 | 1 => (
                Party::Task(0),
                &[
                    (world::VIP, TARGET),
                    (world::VIP, TARGET),
                    (world::VIP, TARGET + 1),
                    (world::VIP_SELF, TARGET),
                    (world::TWO, TARGET),
                    (world::FAR, TARGET),
                    OUTSIDE,
                    PUBLISHED_AT_A,
                    PUBLISHED_AT_B,
                    STACK_OF_A,
                ],
            ),
            2 => (
                Party::Task(1),
                &[(world::VIP, TARGET), OUTSIDE, PUBLISHED_AT_A, STACK_OF_A],
            ),
            3 => (
                Party::Task(2),
                &[(world::VIP, TARGET), OUTSIDE, PUBLISHED_AT_A],
            ),
            4 => (
                Party::Task(3),
                &[(world::ONE, TARGET), OUTSIDE, PUBLISHED_AT_B],
            ),
            5 => (
                Party::Task(4),
                &[(world::FAR, TARGET), OUTSIDE, PUBLISHED_AT_B],
            ),
            6 => (
                Party::Own(self.random.usize(..2)),
                &[(world::TWO_INGRESS, TARGET), (world::FAR_INGRESS, TARGET)],
            ),
            7 => (Party::Outside(CLIENT), &[PUBLISHED_AT_A, PUBLISHED_AT_B]),
            _ => (
                Party::Outside(OTHER_CLIENT),
                &[PUBLISHED_AT_A, PUBLISHED_AT_B],
            ),
        };
        let (dst, dport) = to[self.random.usize(..to.len())];
        let is_direct = [world::ONE, world::TWO, world::FAR].contains(&dst);
        let first = if is_direct { DIRECT_PORT } else { PORT };
        let sport = first + self.random.u16(..PORTS);
        let proto = match self.random.u8(..8) {
            0 if dport != PUBLISHED => 1,
            0..=3 => 17,
            _ => 6,
        };
        let src = match client {
            Party::Outside(addr) => addr,
            Party::Task(_) | Party::Own(_) | Party::Stack(_) => {
                client.attachment(dst).expect("it is in the cluster").1
            }
        };
        let dport = if proto == 1 { sport } else { dport };
        // The programs know other nodes by the addresses of the underlay.
        let is_between_nodes = matches!(client, Party::Task(_)) && [NODE_A, NODE_B].contains(&dst);
        let is_v6 = if is_between_nodes {
            self.setup.is_underlay_v6
        } else {
            self.random.bool()
        };
        (
            client,
            Tuple {
                proto,
                src,
                dst,
                sport,
                dport,
                is_v6,
            },
        )
    }

    /// Sends an IPv4 packet in the family of a tuple.
    fn send(&mut self, from: Party, tuple: Tuple, packet: &[u8]) -> Fate {
        if tuple.is_v6 {
            self.cluster.send_as(from, &ipv6::from_ipv4(packet), true)
        } else {
            self.cluster.send(from, packet)
        }
    }

    /// The side whose turn it is sends a packet.
    fn advance(&mut self) {
        let index = self.random.usize(..self.open.len());
        let Conversation { sent_as, phase, .. } = self.open[index];
        let is_clients_turn = self.random.bool();
        match (sent_as.proto == 6, phase) {
            (true, Phase::Sent) if is_clients_turn => self.send_request(index, SYN),
            (true, Phase::Sent) => self.send_reply(index, SYN | ACK),
            (true, Phase::Replied) => self.send_request(index, ACK),
            (true, Phase::Confirmed) => {
                let end = if self.random.u8(..10) == 0 { FIN } else { 0 };
                self.send_from(index, is_clients_turn, end | ACK);
            }
            (true, Phase::Closing { by_client }) => {
                let end = if self.random.bool() { FIN } else { 0 };
                self.send_from(index, !by_client, end | ACK);
                if end != 0 {
                    self.finish(index, by_client);
                }
            }
            (false, _) => self.send_from(index, is_clients_turn, 0),
        }
    }

    fn send_from(&mut self, index: usize, is_client: bool, flags: u8) {
        if is_client {
            self.send_request(index, flags);
        } else {
            self.send_reply(index, flags);
        }
        if flags & FIN != 0 {
            let by_client = is_client;
            if let Some(conv) = self.open.get_mut(index) {
                conv.phase = Phase::Closing { by_client };
            }
        }
    }

    /// The last packet of a connection. Its port may belong to another one already.
    fn finish(&mut self, index: usize, by_client: bool) {
        let conv = self.open.swap_remove(index);
        let Some((server, seen)) = conv.reached else {
            return;
        };
        let (from, tuple) = if by_client {
            (conv.client, conv.sent_as)
        } else {
            (server, seen.reversed())
        };
        let _either = self.send(from, tuple, &packet(tuple, ACK, true).bytes());
    }

    /// The client sends, and the packet arrives where its conversation is.
    fn send_request(&mut self, index: usize, flags: u8) {
        let conv = self.open[index].clone();
        let sent = packet(conv.sent_as, flags, true).bytes();
        let fate = self.send(conv.client, conv.sent_as, &sent);
        let Fate::Arrived(party, frame) = fate else {
            let is_new = conv.reached.is_none();
            assert!(is_new && self.has_few_ports, "lost: {conv:?}");
            let _not_begun = self.open.swap_remove(index);
            return;
        };
        assert!(has_right_checksums(&frame), "checksums: {conv:?}");
        let tuple = Tuple::seen(&frame).expect("what arrives is whole");
        let reached = (party, tuple);
        let is_retransmitted = flags == SYN
            && conv.sent_as.proto == 6
            && conv.last_ns / SECOND != self.now_ns / SECOND;
        if let Some(former) = conv.reached.filter(|_| !is_retransmitted) {
            assert_eq!(reached, former, "{conv:?} has gone elsewhere");
        }
        let alike =
            |(at, other): &(usize, &Conversation)| *at != index && other.reached == Some(reached);
        let displaced = self.open.iter().enumerate().find(alike);
        let displaced = displaced.map(|(at, other)| {
            let is_begun = matches!(other.phase, Phase::Sent | Phase::Replied);
            // Where ports are few, a new connection takes that of one that is not established.
            let is_allowed = self.has_few_ports && is_begun && conv.reached.is_none();
            assert!(is_allowed, "{conv:?} looks like {other:?}");
            at
        });
        let conv = &mut self.open[index];
        conv.reached = Some(reached);
        conv.last_ns = self.now_ns;
        if conv.phase == Phase::Replied {
            conv.phase = Phase::Confirmed;
        }
        if let Some(at) = displaced {
            let _displaced = self.open.swap_remove(at);
        }
    }

    /// The server replies, and the client receives that as a reply.
    fn send_reply(&mut self, index: usize, flags: u8) {
        let conv = self.open[index].clone();
        let Some((server, seen)) = conv.reached else {
            return;
        };
        let sent = packet(seen.reversed(), flags, false).bytes();
        let fate = self.send(server, seen, &sent);
        let Fate::Arrived(party, frame) = fate else {
            panic!("no reply: {conv:?}");
        };
        assert!(has_right_checksums(&frame), "checksums: {conv:?}");
        let arrived = (party, Tuple::seen(&frame));
        assert_eq!(
            arrived,
            (conv.client, Some(conv.sent_as.reversed())),
            "{conv:?}"
        );
        let conv = &mut self.open[index];
        conv.last_ns = self.now_ns;
        if conv.phase == Phase::Sent {
            conv.phase = Phase::Replied;
        }
    }

    /// The server reports that its port is closed.
    fn refuse(&mut self) {
        let index = self.random.usize(..self.open.len());
        let conv = self.open[index].clone();
        let Some((server, seen)) = conv.untranslated() else {
            return;
        };
        let about = packet(seen, ACK, true).bytes();
        let sent = unreachable(seen.dst, seen.src, &about);
        let Fate::Arrived(party, frame) = self.send(server, seen, &sent) else {
            panic!("no error: {conv:?}");
        };
        assert!(
            has_right_checksums(&frame),
            "checksums of an error: {conv:?}"
        );
        let tuple = Tuple::seen(&frame).expect("what arrives is whole");
        let arrived = (party, tuple.src, tuple.dst, Tuple::quoted(&frame));
        let expected = (
            conv.client,
            conv.sent_as.dst,
            conv.sent_as.src,
            Some(conv.sent_as),
        );
        assert_eq!(arrived, expected, "{conv:?}");
    }

    /// An off-path sender spoofs a RST or a FIN of a peer outside. It knows everything but the
    /// sequence numbers.
    fn forge_end(&mut self) {
        let conv = &self.open[self.random.usize(..self.open.len())];
        let is_confirmed = !matches!(conv.phase, Phase::Sent | Phase::Replied);
        let Some((server, seen)) = conv
            .reached
            .filter(|_| is_confirmed && conv.sent_as.proto == 6)
        else {
            return;
        };
        let tuple = match (conv.client, server) {
            (Party::Outside(_), _) => conv.sent_as,
            (_, Party::Outside(_)) => seen.reversed(),
            _ => return,
        };
        let flags = [RST, RST | ACK, FIN | ACK][self.random.usize(..3)];
        let forged = Ip {
            seq: 1 << 30,
            ..packet(tuple, flags, true)
        };
        let _either = self.send(Party::Outside(tuple.src), tuple, &forged.bytes());
    }

    /// The client sends a datagram in two fragments, and both arrive where its conversation is.
    fn send_fragments(&mut self) {
        const MORE: u16 = 0x2000;
        let index = self.random.usize(..self.open.len());
        let conv = self.open[index].clone();
        let Some((server, seen)) = conv.untranslated().filter(|_| conv.sent_as.proto == 17) else {
            return;
        };
        let first = Ip {
            fragment: MORE,
            ..packet(conv.sent_as, 0, true)
        };
        let second = Ip {
            fragment: 1,
            ..first.with(Body::Other(17))
        };
        for (fragment, sport, dport) in [(first, seen.sport, seen.dport), (second, 0, 0)] {
            let Fate::Arrived(party, frame) =
                self.send(conv.client, conv.sent_as, &fragment.bytes())
            else {
                panic!("a fragment is lost: {conv:?}");
            };
            let expected = Tuple {
                sport,
                dport,
                ..seen
            };
            assert_eq!(
                (party, Tuple::seen(&frame)),
                (server, Some(expected)),
                "{conv:?}"
            );
        }
        let conv = &mut self.open[index];
        conv.last_ns = self.now_ns;
        if conv.phase == Phase::Replied {
            conv.phase = Phase::Confirmed;
        }
    }
}

impl Conversation {
    /// Its server and what that sees, unless the family changes on the way: fragments and errors do
    /// not pass there.
    fn untranslated(&self) -> Option<(Party, Tuple)> {
        self.reached
            .filter(|(_, seen)| seen.is_v6 == self.sent_as.is_v6)
    }
    /// Whether it cannot have been evicted: it was confirmed, or has sent a packet just now. An
    /// echo is never confirmed.
    fn is_sure(&self, now_ns: u64) -> bool {
        let is_confirmed = !matches!(self.phase, Phase::Sent | Phase::Replied);
        (is_confirmed && self.sent_as.proto != 1) || now_ns - self.last_ns < SECOND
    }
}

/// A packet with this 5-tuple. For ICMP, `is_request` selects an echo request or reply.
fn packet(tuple: Tuple, flags: u8, is_request: bool) -> Ip {
    let body = match tuple.proto {
        1 => Body::Icmp(if is_request { 8 } else { 0 }, tuple.sport),
        17 => Body::Udp(tuple.sport, tuple.dport),
        _ => Body::Tcp(tuple.sport, tuple.dport, flags),
    };
    ip(tuple.src, tuple.dst, body)
}
