//! Draws conversations from a seed, and returns their packets tick by tick. The result does not
//! depend on what is delivered.

use std::collections::{BTreeMap, HashSet};

use fastrand::Rng;
use swarm_abi::hdr::tcp::{ACK, FIN, PSH, SYN};

use super::{
    packet::{PAYLOAD, Transport},
    patterns::{self, CHURN, HELD, Pattern, Side, Step},
    site::{LOCAL, LOCAL_TASKS, REMOTE, Route, SERVICES},
};

/// The most held connections between one client and one server: all of Linux's ephemeral ports.
const LARGEST_POOL: u32 = 28_232;
/// The outside has a server for every so many held connections.
const HELD_PER_SERVER: u32 = 6_000;
/// The clients' ports are above the VXLAN port, from which no node accepts a datagram.
const FIRST_PORT: u16 = 5_000;
/// The tick at which held connections wake up.
const END: u32 = u32::MAX / 2;

#[derive(Debug, Clone, Copy)]
pub enum Clients {
    /// Three containers connect to servers outside.
    Containers,
    /// 20,000 addresses connect to published ports. The largest pool is at a task of that host.
    Crowd,
    /// One address connects to published ports. The largest pool goes through the routing mesh.
    Proxy,
}

#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub seed: u64,
    pub clients: Clients,
    /// Connections that stay open until the end.
    pub held: u32,
    /// Other conversations. Most of them begin when all held connections are open.
    pub churn: u32,
    /// New conversations in each tick.
    pub per_tick: u32,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Conversation {
    /// Its number, from zero.
    pub(super) id: usize,
    pub(super) pattern: &'static Pattern,
    pub(super) route: Route,
    pub(super) port: u16,
    /// How many steps it has taken.
    pub(super) steps: usize,
    /// The next sequence number of each [`Side`].
    next: [u32; 2],
    /// The same before [`Step::Restart`].
    old: [u32; 2],
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Packet {
    pub(super) of: Conversation,
    pub(super) from: Side,
    pub(super) transport: Transport,
}

#[derive(Debug)]
pub(super) struct Generator {
    load: Load,
    random: Rng,
    now: u32,
    /// The conversations by the tick of their next step.
    due: BTreeMap<u32, Vec<Conversation>>,
    /// The route and port of each open flow, and whether it is UDP. A host cannot see the end of a
    /// UDP flow, so those stay.
    open: HashSet<(Route, u16, bool)>,
    held: u32,
    churned: u32,
    /// The greatest number of open flows so far.
    pub(super) peak: usize,
}

impl Generator {
    pub(super) fn new(load: Load) -> Self {
        Self {
            load,
            random: Rng::with_seed(load.seed),
            now: 0,
            due: BTreeMap::new(),
            open: HashSet::new(),
            held: 0,
            churned: 0,
            peak: 0,
        }
    }

    /// Whether further conversations will begin.
    pub(super) const fn is_churning(&self) -> bool {
        self.held < self.load.held || self.churned < self.load.churn
    }

    /// The packets of the next tick, at most one of each conversation.
    pub(super) fn tick(&mut self) -> Option<Vec<Packet>> {
        for _ in 0..self.load.per_tick {
            if self.is_churning() {
                self.begin();
            }
        }
        self.peak = self.peak.max(self.open.len());
        let (now, mut due) = self.due.pop_first()?;
        self.now = now;
        self.random.shuffle(&mut due);
        Some(due.into_iter().filter_map(|it| self.advance(it)).collect())
    }

    fn begin(&mut self) {
        let id = (self.held + self.churned) as usize;
        let is_held = self.held < self.load.held && self.random.u8(..3) != 0;
        let pattern = patterns::draw(if is_held { HELD } else { CHURN }, &mut self.random);
        let route = self.route(is_held && self.held < LARGEST_POOL);
        self.held += u32::from(is_held);
        self.churned += u32::from(!is_held);
        let port = loop {
            let port = self.random.u16(FIRST_PORT..);
            if self.open.insert((route, port, pattern.is_udp())) {
                break port;
            }
        };
        let next = self.initial_numbers();
        let conversation = Conversation {
            id,
            pattern,
            route,
            port,
            steps: 0,
            next,
            old: next,
        };
        self.due.entry(self.now + 1).or_default().push(conversation);
    }

    fn initial_numbers(&mut self) -> [u32; 2] {
        [self.random.u32(..), self.random.u32(..)]
    }

    fn route(&mut self, is_of_largest_pool: bool) -> Route {
        let outbound = |task: usize, server| Route::Outbound {
            task: LOCAL_TASKS[task],
            server,
        };
        let published = |client, service| Route::Published { client, service };
        let last_server = u16::try_from(self.load.held / HELD_PER_SERVER).expect("fewer servers");
        let random = &mut self.random;
        match (self.load.clients, is_of_largest_pool) {
            (Clients::Containers, true) => outbound(0, 0),
            (Clients::Containers, false) => outbound(
                random.usize(..LOCAL_TASKS.len()),
                random.u16(..=last_server),
            ),
            (Clients::Crowd, true) => published(0, LOCAL),
            (Clients::Crowd, false) => {
                published(random.u16(..20_000), random.usize(..SERVICES.len()))
            }
            (Clients::Proxy, true) => published(0, REMOTE),
            (Clients::Proxy, false) => published(0, random.usize(..SERVICES.len())),
        }
    }

    /// Takes a conversation's next step.
    fn advance(&mut self, mut of: Conversation) -> Option<Packet> {
        let Some(step) = of.pattern.step(of.steps) else {
            if !of.pattern.is_udp() {
                self.open.remove(&(of.route, of.port, false));
            }
            return None;
        };
        of.steps += 1;
        let (mut due, mut sent) = (self.now + 1, None);
        match step {
            Step::Segment(side, flags) => sent = Some((side, segment(&mut of.next, side, flags))),
            Step::Repeat(side, flags) => {
                of.next[side as usize] = of.next[side as usize].wrapping_sub(1);
                sent = Some((side, segment(&mut of.next, side, flags)));
            }
            Step::Old(side, flags) => sent = Some((side, segment(&mut of.old, side, flags))),
            Step::Datagram(side) => sent = Some((side, Transport::Udp)),
            Step::Restart => (of.old, of.next) = (of.next, self.initial_numbers()),
            Step::Pause(ticks) => due += ticks,
            Step::Idle => due += self.random.u32(..=self.load.churn / self.load.per_tick),
            Step::UntilEnd => due = END,
        }
        self.due.entry(due).or_default().push(of);
        sent.map(|(from, transport)| Packet {
            of,
            from,
            transport,
        })
    }
}

/// Numbers a segment, and advances its sender's sequence number.
fn segment(next: &mut [u32; 2], side: Side, flags: u8) -> Transport {
    let (seq, ack) = (next[side as usize], next[1 - side as usize]);
    let data = if flags & PSH == 0 { 0 } else { PAYLOAD };
    next[side as usize] = seq.wrapping_add(u32::from(data) + u32::from(flags & (SYN | FIN) != 0));
    let ack = if flags & ACK == 0 { 0 } else { ack };
    Transport::Tcp { flags, seq, ack }
}
