//! Ordinary traffic from a seed, through netfilter's NAT and through a swarm. Each packet that
//! netfilter delivers is sent through the swarm, and must reach the same socket there.
//!
//! The packets come from raw sockets. So no retransmission hides a loss, and a million connections
//! need no file descriptors.

mod generator;
mod packet;
mod patterns;
mod site;
mod wire;

use std::{
    collections::BTreeMap,
    fmt, thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use swarm_abi::hdr::tcp::SYN;
use swarm_testkit::connection::DEADLINE;

pub use self::{
    generator::{Clients, Load},
    patterns::{PUSHES, SLOW_UDP_REPLY},
    site::Site,
};
use self::{
    generator::{Generator, Packet},
    packet::Transport,
    patterns::{Side, TICK},
    wire::{BATCH, View},
};

/// The timeout of a packet whose delay cannot fail the run: netfilter's, and ours after a fault.
const SHORT_TIMEOUT: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A SYN or a first datagram has not arrived.
    Refused,
    /// A later packet has not arrived.
    Lost,
    /// A packet has reached another socket.
    Misdelivered,
}

/// The conversations of one pattern.
#[derive(Debug, Default)]
pub struct Tally {
    pub completed: u32,
    /// Those that have ended at a packet that netfilter has not delivered.
    pub excused: u32,
    /// Those that have ended at a fault of ours, with the first of them.
    pub faults: BTreeMap<Fault, (u32, String)>,
}

#[derive(Debug, Default)]
pub struct Report {
    pub patterns: BTreeMap<&'static str, Tally>,
    /// The greatest number of open connections, with all UDP flows until then.
    pub peak: usize,
}

impl Report {
    pub fn is_faultless(&self) -> bool {
        self.patterns.values().all(|it| it.faults.is_empty())
    }

    pub fn count(&self, fault: Fault) -> u32 {
        let tallies = self.patterns.values();
        tallies
            .filter_map(|it| Some(it.faults.get(&fault)?.0))
            .sum()
    }

    fn tally(&mut self, packet: &Packet) -> &mut Tally {
        self.patterns.entry(packet.of.pattern.name).or_default()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, tally) in &self.patterns {
            let (completed, excused) = (tally.completed, tally.excused);
            writeln!(f, "{name}: {completed} completed, {excused} excused")?;
            for (fault, (count, first)) in &tally.faults {
                writeln!(f, "    {count} {fault:?}, first {first}")?;
            }
        }
        writeln!(f, "at most {} flows", self.peak)
    }
}

/// Sends a load, to its end or until the report `is_enough`. Without `netfilter`, every packet must
/// arrive.
pub fn run(
    load: Load,
    ours: Site,
    netfilter: Option<Site>,
    is_enough: impl Fn(&Report) -> bool,
) -> Result<Report> {
    let (mut ours, mut netfilter) = (Judge::new(ours), netfilter.map(Judge::new));
    let (mut generator, mut report) = (Generator::new(load), Report::default());
    let mut next_tick = Instant::now() + TICK;
    while !is_enough(&report)
        && let Some(packets) = generator.tick()
    {
        for batch in packets.chunks(BATCH) {
            let mut batch: Vec<&Packet> = batch.iter().collect();
            if let Some(netfilter) = &mut netfilter {
                batch = netfilter.deliver(batch, SHORT_TIMEOUT, |packet, _, _| {
                    report.tally(packet).excused += 1;
                })?;
            }
            let timeout = if report.is_faultless() {
                DEADLINE
            } else {
                SHORT_TIMEOUT
            };
            let delivered = ours.deliver(batch, timeout, |packet, fault, text| {
                let faults = &mut report.tally(packet).faults;
                faults.entry(fault).or_insert((0, text)).0 += 1;
            })?;
            for packet in delivered {
                if packet.of.pattern.step(packet.of.steps).is_none() {
                    report.tally(packet).completed += 1;
                }
            }
        }
        if generator.is_churning() {
            thread::park_timeout(next_tick.saturating_duration_since(Instant::now()));
            next_tick = Instant::now() + TICK;
        }
    }
    report.peak = generator.peak;
    Ok(report)
}

#[derive(Debug, Clone, Copy)]
enum State {
    New,
    /// The server has this view.
    Open(View),
    /// A packet was not delivered, so the others are not sent.
    Broken,
}

/// Checks where the packets of one site arrive.
#[derive(Debug)]
struct Judge {
    site: Site,
    /// The state of each conversation, by its number.
    states: Vec<State>,
}

impl Judge {
    const fn new(site: Site) -> Self {
        Self {
            site,
            states: Vec::new(),
        }
    }

    /// Sends packets, and returns those that have reached their receiver.
    fn deliver<'a>(
        &mut self,
        batch: Vec<&'a Packet>,
        timeout: Duration,
        mut on_fault: impl FnMut(&Packet, Fault, String),
    ) -> Result<Vec<&'a Packet>> {
        let with_sender = |it: &'a Packet| Some((it, (self.sender(it)?, it.transport)));
        let (batch, sent): (Vec<&Packet>, Vec<_>) =
            batch.into_iter().filter_map(with_sender).unzip();
        let arrivals = self.site.wire.exchange(&sent, timeout)?;
        let mut delivered = Vec::with_capacity(batch.len());
        for ((packet, sent), arrival) in batch.into_iter().zip(sent).zip(arrivals) {
            let (id, step, route) = (packet.of.id, packet.of.steps, packet.of.route);
            if let Err(fault) = self.check(packet, arrival) {
                let text = format!("step {step} of {id}, {route:?}: {sent:?} became {arrival:?}");
                on_fault(packet, fault, text);
                self.states[id] = State::Broken;
            } else {
                delivered.push(packet);
            }
        }
        Ok(delivered)
    }

    fn sender(&mut self, Packet { of, from, .. }: &Packet) -> Option<View> {
        if self.states.len() <= of.id {
            self.states.resize(of.id + 1, State::New);
        }
        match (self.states[of.id], from) {
            (State::Broken, _) => None,
            (State::Open(server), Side::Server) => Some(server),
            _ => Some(self.site.client(of.route, of.port)),
        }
    }

    fn check(&mut self, packet: &Packet, arrival: Option<View>) -> Result<(), Fault> {
        let (of, state) = (&packet.of, &mut self.states[packet.of.id]);
        let opens = of.steps == 1 || matches!(packet.transport, Transport::Tcp { flags: SYN, .. });
        let arrival = arrival.ok_or(if opens { Fault::Refused } else { Fault::Lost })?;
        let is_right = if opens {
            *state = State::Open(arrival);
            self.site.is_server(of.route, arrival)
        } else if packet.from == Side::Client {
            matches!(state, State::Open(server) if *server == arrival)
        } else {
            arrival == self.site.client(of.route, of.port)
        };
        is_right.then_some(()).ok_or(Fault::Misdelivered)
    }
}
