//! Which probes a node sends, and what it notes of those that arrive.
//!
//! A probe is a UDP datagram: its kind in one byte, the sender's time in eight, and padding. The
//! reply is the same datagram with another kind, so a full-size probe tests both directions.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec,
    vec::Vec,
};
use core::{net::SocketAddrV4, time::Duration};

use swarm_model::{
    agent_call::{PROBE_PORT, ProbeLink, ProbePath},
    id::NodeId,
};

use super::fixture::{Fixture, Role};

/// Time between two calls of [`Prober::round`].
pub const ROUND: Duration = Duration::from_millis(100);
/// Rounds until a node gives up on the first reply, and again on a full-size one. They are counted,
/// not timed, so that a node that was stalled does not give up at once.
const ROUNDS: u32 = 60;
/// The same for the first encrypted reply. Keys pass through the managers, and WireGuard repeats a
/// lost handshake only after 5 s.
const HANDSHAKE_ROUNDS: u32 = 150;
/// Rounds without a full-size reply, after which the longest length that passes is searched for.
const SEARCH_AFTER: u32 = 3;
/// Replies from which the round-trip time is taken. The first ones warm the caches up.
const SAMPLES: u32 = 5;
/// Length of a small probe, and of the IPv4 and UDP headers in it.
const SMALL: u16 = 64;
const HEADERS: u16 = 28;
/// Length and number of the probes by which the loss of a path is counted. Each follows the reply
/// to the one before, or else a round, so that they fill no queue.
const COUNTED: u16 = SMALL + 1;
const COUNTED_PROBES: u16 = 20;
/// Rounds after the last of those until the missing ones count as lost.
const LINGER_ROUNDS: u32 = 20;
/// Length and number of the probes that are sent in one call with `UDP_SEGMENT`, as QUIC does. They
/// follow the counted ones on the overlay, once in a round.
const BURST: u16 = 512;
const BURST_PROBES: u16 = 4;
const REQUEST: u8 = 1;
const REPLY: u8 = 2;

/// A probe that is to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The interface whose socket sends it.
    pub from: Role,
    pub to: SocketAddrV4,
    pub payload: Vec<u8>,
    /// How many copies are sent, as one GSO packet.
    pub copies: u16,
}

/// The probes to one partner on one path.
#[derive(Debug)]
struct Link {
    seen: ProbeLink,
    node: NodeId,
    from: Role,
    to: SocketAddrV4,
    may_encrypt: bool,
    replies: u32,
    /// Rounds since the start, or since the first reply.
    rounds: u32,
    /// The bisection's last length, and the shortest one that was lost.
    tried: u16,
    too_long: u16,
    /// The counted probes that were sent and that have returned, and the rounds since the last one.
    counted: u16,
    returned: u16,
    lingered: u32,
    /// The bursts that were sent, and the probes of the last one that have returned.
    bursts: u32,
    burst_replies: u16,
}

impl Link {
    const fn has_passed(&self) -> bool {
        self.seen.longest_reply >= self.seen.full_size
    }

    fn is_finished(&self) -> bool {
        let awaits_handshake = self.may_encrypt && self.replies == 0;
        let limit = if awaits_handshake {
            HANDSHAKE_ROUNDS
        } else {
            ROUNDS
        };
        if self.has_passed() {
            return if self.awaits_burst() {
                self.bursts > LINGER_ROUNDS
            } else {
                self.returned >= COUNTED_PROBES || self.lingered > LINGER_ROUNDS
            };
        }
        self.rounds > limit
    }

    /// Whether a burst has yet to return whole. Only a path that loses nothing else gets any.
    fn awaits_burst(&self) -> bool {
        self.from == Role::Overlay
            && self.returned >= COUNTED_PROBES
            && self.burst_replies < BURST_PROBES
    }

    fn burst(&mut self, now: Duration) -> Datagram {
        self.bursts += 1;
        self.burst_replies = 0;
        Datagram {
            copies: BURST_PROBES,
            ..self.request(BURST, now)
        }
    }

    /// The length of the next counted probe, unless all were sent.
    fn count(&mut self) -> Option<u16> {
        let is_due = self.counted < COUNTED_PROBES;
        self.counted += u16::from(is_due);
        is_due.then_some(COUNTED)
    }

    fn request(&mut self, length: u16, now: Duration) -> Datagram {
        self.seen.has_sent = true;
        let mut payload = vec![REQUEST];
        let micros = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        payload.extend(micros.to_be_bytes());
        payload.resize(length.saturating_sub(HEADERS).into(), 0);
        Datagram {
            from: self.from,
            to: self.to,
            payload,
            copies: 1,
        }
    }

    /// The lengths to send in this round.
    fn lengths(&mut self) -> Vec<u16> {
        let (passed, full) = (self.seen.longest_reply, self.seen.full_size);
        if self.replies == 0 {
            return vec![SMALL];
        }
        if self.has_passed() {
            self.lingered += u32::from(self.counted == COUNTED_PROBES);
            return Vec::from_iter(self.count());
        }
        if self.rounds <= SEARCH_AFTER {
            return vec![full];
        }
        if self.tried > passed {
            self.too_long = self.tried;
        } else if self.too_long <= passed {
            self.too_long = full; // a late reply has passed for a loss
        }
        self.tried = passed + (self.too_long - passed).div_ceil(2);
        vec![full, self.tried]
    }

    /// Notes a reply. Returns the length of the request that follows it at once.
    fn replied(&mut self, length: u16, rtt: Duration) -> Option<u16> {
        if length == COUNTED && self.returned < self.counted {
            self.returned += 1;
            return self.count();
        }
        if length == BURST && self.bursts > 0 {
            self.burst_replies = self.burst_replies.saturating_add(1);
            return None;
        }
        if self.replies == 0 {
            self.rounds = 0;
        }
        self.replies = self.replies.saturating_add(1);
        self.seen.longest_reply = self.seen.longest_reply.max(length);
        self.seen.rtt = Some(self.seen.rtt.map_or(rtt, |best| best.min(rtt)));
        match self.replies {
            ..SAMPLES => Some(SMALL),
            SAMPLES => Some(self.seen.full_size),
            _ => None,
        }
    }
}

/// A node's probes in one test. `now` is the time since any fixed moment.
#[derive(Debug)]
pub struct Prober {
    links: BTreeMap<(u16, ProbePath), Link>,
}

impl Prober {
    /// One that has sent nothing yet.
    pub fn new(fixture: &Fixture) -> Self {
        let mut links = BTreeMap::new();
        for partner in &fixture.request.partners {
            for &from in fixture.interfaces.keys() {
                let port = match from {
                    Role::Overlay => Some(PROBE_PORT),
                    Role::Encrypted => partner.encrypts.then_some(PROBE_PORT),
                    Role::Client => fixture.request.mesh_port,
                    Role::Backend | Role::Frontend => None,
                };
                let Some(port) = port else { continue };
                let seen = ProbeLink {
                    partner: partner.number,
                    path: from.path(),
                    full_size: u16::try_from(fixture.mtu_of(from)).unwrap_or(u16::MAX),
                    ..ProbeLink::default()
                };
                let link = Link {
                    seen,
                    node: partner.node.clone(),
                    from,
                    to: SocketAddrV4::new(from.counterpart().address(partner.number), port),
                    may_encrypt: fixture.may_encrypt(from),
                    replies: 0,
                    rounds: 0,
                    tried: 0,
                    too_long: 0,
                    counted: 0,
                    returned: 0,
                    lingered: 0,
                    bursts: 0,
                    burst_replies: 0,
                };
                links.insert((partner.number, from.path()), link);
            }
        }
        Self { links }
    }

    /// Leaves out the partners with these numbers, which could not prepare.
    pub fn skip(&mut self, absent: &[u16]) {
        (self.links).retain(|(partner, _), _| !absent.contains(partner));
    }

    /// Takes the numbers of the partners that have replied to a ping on the overlay.
    pub fn note_pings(&mut self, partners: &[u16]) {
        for partner in partners {
            if let Some(link) = self.links.get_mut(&(*partner, ProbePath::Overlay)) {
                link.seen.has_pinged = true;
            }
        }
    }

    /// The requests of the next round. `tunnels` has the nodes to which this one can encrypt.
    pub fn round(&mut self, now: Duration, tunnels: &BTreeSet<NodeId>) -> Vec<Datagram> {
        let mut requests = Vec::new();
        for link in self.links.values_mut().filter(|it| !it.is_finished()) {
            link.rounds += 1;
            let has_route = link.from != Role::Encrypted || tunnels.contains(&link.node);
            if link.awaits_burst() {
                requests.push(link.burst(now));
            } else if has_route && !link.is_finished() {
                let lengths = link.lengths().into_iter();
                requests.extend(lengths.map(|length| link.request(length, now)));
            }
        }
        requests
    }

    /// Notes a datagram that has arrived at an interface, and returns what to send for it. Those of
    /// other senders than a partner are ignored.
    pub fn receive(
        &mut self,
        at: Role,
        source: SocketAddrV4,
        payload: &[u8],
        now: Duration,
    ) -> Option<Datagram> {
        let [.., high, low] = source.ip().octets();
        let partner = u16::from_be_bytes([high, low]);
        let is_partner = at.counterpart().address(partner) == *source.ip();
        let link = self.links.get_mut(&(partner, at.path()));
        let link = link.filter(|_| is_partner)?;
        let length = u16::try_from(payload.len()).ok()?.checked_add(HEADERS)?;
        let (&kind, rest) = payload.split_first()?;
        let sent = Duration::from_micros(u64::from_be_bytes(*rest.first_chunk()?));
        match kind {
            REQUEST if at != Role::Client => {
                link.seen.longest_request = link.seen.longest_request.max(length);
                Some(Datagram {
                    from: at,
                    to: source,
                    payload: [&[REPLY], rest].concat(),
                    copies: 1,
                })
            }
            REPLY if at == link.from => {
                let next = link.replied(length, now.saturating_sub(sent))?;
                Some(link.request(next, now))
            }
            _ => None,
        }
    }

    /// Whether the node has nothing more to send. It still replies to its partners.
    pub fn is_finished(&self) -> bool {
        self.links.values().all(Link::is_finished)
    }

    /// What it has seen.
    pub fn into_links(self) -> Vec<ProbeLink> {
        let seen = |link: Link| ProbeLink {
            loss_percent: (link.counted - link.returned) * 100 / COUNTED_PROBES,
            loses_bursts: link.is_finished() && link.awaits_burst(),
            ..link.seen
        };
        self.links.into_values().map(seen).collect()
    }
}
