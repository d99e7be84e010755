//! Background probes of the overlay. In each period a node probes one peer, the next in turn. One
//! that does not reply gets a burst of probes, and two bad bursts in a row make a fault, so a peer's
//! agent may restart meanwhile. Probes go between the nodes' addresses on the ingress network, and
//! so through the eBPF programs and VXLAN, as the packets of tasks do. The first probe of a period
//! is followed by one of the full MTU.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{net::Ipv4Addr, time::Duration};

use swarm_model::{
    assignments::Assignments,
    id::NodeId,
    types::{HostFindings, PathFault},
};

const PERIOD: Duration = Duration::from_secs(5);
/// The probes of a burst, which are spread over a period.
const BURST: u32 = 20;
/// The losses in a burst that make it a bad one, and the most that end a fault. The reply to the
/// last probe may come too late.
const BAD_LOSSES: u32 = 4;
const TOLERATED_LOSSES: u32 = 1;
/// A node is cut off when it has lost so many peers or all, and has heard none for as many periods.
const SILENT_PEERS: usize = 3;
/// The periods in a row in which only the full-size probe is lost, from which a path is narrow. The
/// first one may only discover the path MTU.
const NARROW_PERIODS: u32 = 4;

/// A datagram between two monitors. Neither is a list of tasks, as a notification is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    Request,
    Reply,
    /// Spaces fill it up to the MTU.
    FullSizeRequest,
    FullSizeReply,
}

impl Probe {
    pub const fn bytes(self) -> &'static [u8] {
        match self {
            Self::Request => b"?",
            Self::Reply => b"!",
            Self::FullSizeRequest => b"??",
            Self::FullSizeReply => b"!!",
        }
    }

    pub fn parse(datagram: &[u8]) -> Option<Self> {
        let mut all = [
            Self::Request,
            Self::Reply,
            Self::FullSizeRequest,
            Self::FullSizeReply,
        ]
        .into_iter();
        all.find(|probe| probe.bytes() == datagram.trim_ascii_end())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The peer whose turn it is.
    Routine,
    Suspect,
    /// One burst was bad.
    Failing,
    Lossy,
    /// The peer gets one probe in a period, and a burst once that returns.
    Broken,
    /// A broken path gets that burst.
    Recovering,
}

#[derive(Debug)]
struct Path {
    peer: NodeId,
    state: State,
    /// In this period.
    replies: u32,
    /// The periods that have ended since the last reply to a full-size probe; `None` if this one has
    /// had such a reply.
    narrow_periods: Option<u32>,
}

impl Path {
    fn has_burst(&self) -> bool {
        !matches!(self.state, State::Routine | State::Broken)
    }

    /// The state for the next period; `None` if the path is good.
    fn next_state(&self) -> Option<State> {
        let (is_silent, lost) = (self.replies == 0, BURST.saturating_sub(self.replies));
        match self.state {
            State::Routine if is_silent => Some(State::Suspect),
            State::Routine => self.narrow_periods.map(|_| State::Routine),
            State::Suspect => (lost >= BAD_LOSSES).then_some(State::Failing),
            State::Failing | State::Lossy | State::Broken | State::Recovering if is_silent => {
                Some(State::Broken)
            }
            State::Broken => Some(State::Recovering),
            State::Failing | State::Recovering => (lost >= BAD_LOSSES).then_some(State::Lossy),
            State::Lossy => (lost > TOLERATED_LOSSES).then_some(State::Lossy),
        }
    }
}

/// The probes of one node. It counts ticks and no time, so a stalled agent finds no fault.
#[derive(Debug, Default)]
pub struct PathMonitor {
    /// The peers that are probed in this period, by their addresses on the ingress network.
    paths: BTreeMap<Ipv4Addr, Path>,
    /// The last peer that has had its turn.
    cursor: Option<Ipv4Addr>,
    /// The peers of the last period. A newer one may not know this node yet, and would count its
    /// probe as a drop. `None` before the first period, which follows [`Self::FIRST_PAUSE`].
    known: Option<BTreeSet<Ipv4Addr>>,
    ticks_left: u32,
    /// The periods that have begun since the last reply of any peer.
    silent_periods: usize,
    is_cut_off: bool,
}

impl PathMonitor {
    /// The time before the first tick, in which the peers learn of a new node.
    pub const FIRST_PAUSE: Duration = PERIOD;

    /// Returns the requests to send now, and the time until the next tick.
    pub fn tick(&mut self, own: Ipv4Addr, set: &Assignments) -> (Vec<(Probe, Ipv4Addr)>, Duration) {
        let is_first = self.ticks_left == 0;
        if is_first {
            self.begin_period(own, set);
        }
        let has_burst = self.paths.values().any(Path::has_burst);
        let ticks = if has_burst { BURST } else { 1 };
        self.ticks_left = if is_first { ticks } else { self.ticks_left } - 1;

        let mut due = Vec::new();
        for (address, path) in &self.paths {
            if is_first || path.has_burst() {
                due.push((Probe::Request, *address));
            }
            if is_first && path.state == State::Routine {
                due.push((Probe::FullSizeRequest, *address));
            }
        }
        (due, PERIOD / ticks)
    }

    fn begin_period(&mut self, own: Ipv4Addr, set: &Assignments) {
        let nodes = set.endpoints_of_task(None);
        let nodes = nodes.filter(|endpoint| set.peer(&endpoint.node).is_some());
        let peers: BTreeMap<_, _> = nodes.map(|it| (it.address, &it.node)).collect();
        self.paths.retain(|address, path| {
            let is_peer = peers.get(address) == Some(&&path.peer);
            let next = path.next_state().filter(|_| is_peer);
            (path.state, path.replies) = (next.unwrap_or(path.state), 0);
            path.narrow_periods = path.narrow_periods.map(|periods| periods.saturating_add(1));
            next.is_some()
        });
        let broken = self.paths.values().filter(|it| it.state == State::Broken);
        self.is_cut_off = self.silent_periods >= SILENT_PEERS
            && broken.count() >= peers.len().clamp(1, SILENT_PEERS);
        self.silent_periods = self.silent_periods.saturating_add(1);
        // Each node begins after its own address, so that all are probed equally often.
        let last = self.cursor.unwrap_or(own);
        let turns = peers.range(last..).filter(|(address, _)| **address != last);
        let mut turns = turns.chain(peers.range(..=last));
        let known = self.known.replace(peers.keys().copied().collect());
        let is_known = |address| known.as_ref().is_none_or(|it| it.contains(address));
        let next = turns.find(|(it, _)| is_known(*it) && !self.paths.contains_key(*it));
        if let Some((address, peer)) = next.filter(|_| self.paths.len() <= HostFindings::MAX) {
            let path = Path {
                peer: (*peer).clone(),
                state: State::Routine,
                replies: 0,
                narrow_periods: Some(0),
            };
            self.paths.insert(*address, path);
            self.cursor = Some(*address);
        }
    }

    /// Notes a reply.
    pub fn replied(&mut self, from: Ipv4Addr) {
        if let Some(path) = self.paths.get_mut(&from) {
            path.replies = path.replies.saturating_add(1);
            self.silent_periods = 0;
        }
    }

    /// Notes that a full-size probe has arrived, or that this host knows the path's lower MTU.
    pub fn carries_full_size(&mut self, to: Ipv4Addr) {
        if let Some(path) = self.paths.get_mut(&to) {
            path.narrow_periods = None;
        }
    }

    /// Writes the faults, as of the last whole period.
    pub fn report(&self, found: &mut HostFindings) {
        let fault = |path: &Path| {
            let is_narrow =
                path.state == State::Routine && path.narrow_periods >= Some(NARROW_PERIODS);
            let is_broken = match path.state {
                State::Routine if is_narrow => false,
                State::Routine | State::Suspect | State::Failing => return None,
                State::Lossy => false,
                State::Broken | State::Recovering => true,
            };
            let peer = path.peer.clone();
            Some(PathFault {
                peer,
                is_broken,
                is_narrow,
            })
        };
        found.paths = self.paths.values().filter_map(fault).collect();
        found.is_cut_off = self.is_cut_off;
    }
}
