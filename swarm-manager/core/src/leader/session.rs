//! Agent sessions and failure detection: which nodes are connected, and which have missed their
//! heartbeats.
//!
//! An agent sends a heartbeat every tenth of the cluster's heartbeat period, but not more often
//! than every 500 ms. A node is down after five missed heartbeats: 2.5 s with Docker's default
//! period of 5 s. A large swarm has a longer period ([`HeartbeatTimes`]). There are eight
//! exceptions:
//!
//! - A session that is *closed* shows that the host is alive: its kernel closed the connection, and
//!   its agent probably restarts. Such a node keeps its tasks for three whole periods. They begin
//!   again whenever the next agent says that it is starting.
//! - A silent node whose host replies has the same time: its agent is stalled ([`host_probes`]).
//! - A silent node whose own manager was lost, but whose host refuses connections to it, has the
//!   same time: its host is alive, and both daemons probably restart.
//! - A silent node may have lost its manager: the follower that forwarded its session, or the
//!   previous leader. Its agent opens a session elsewhere, and has twice the usual time for it.
//!   This does not apply to a node whose own manager is silent, too: its host is gone.
//! - After a restore, a worker has [`REJOIN_GRACE`] for its first session.
//! - A node whose release is too old for a session is alive while it asks for one ([`too_old`]).
//! - No node is late while the leader suspects that none can connect to it ([`deafness`]).
//! - Time in which the leader did not listen does not count ([`ActiveClock`]).

mod deafness;
mod flapping;
mod host_probes;
mod too_old;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::{net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};
use swarm_model::{
    error::{Code, ControlError},
    floor,
    id::NodeId,
    requests::REJOIN_GRACE,
    store::{Draft, Store},
    time::Timestamp,
    types::{Condition, Node, NodeState},
};

use super::{
    Leader,
    duplicates::{Claims, Contact, Machine},
};
use crate::dispatch::HeartbeatTimes;

/// Longest interval between two checks of the sessions.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The most time that counts between two checks. Longer than [`CHECK_INTERVAL`], so that a busy CPU
/// does not slow down failure detection.
const MAX_TICK: Duration = Duration::from_secs(1);
/// An agent that has been starting for so long hangs, or dies again and again. Its tasks are better
/// off elsewhere.
const MAX_STARTUP: Duration = Duration::from_mins(2);
/// A connection to a lost host breaks after this silence, when the manager's ping has timed out.
const TRANSPORT_TIMEOUT: Duration = Duration::from_secs(9);
const HEARTBEAT_FAILURE: &str = "heartbeat failure";
/// What `node inspect` says after a change of leader (SwarmKit's text).
const LEADERSHIP_CHANGED: &str =
    "Node moved to \"unknown\" state due to leadership change in cluster";

/// Identifies one session of an agent; chosen by the manager.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub String);

/// A session that begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opening {
    /// The new session.
    pub session: SessionId,
    /// The manager that forwards the session to the leader; `None` if the agent reaches the leader
    /// itself.
    pub relay: Option<NodeId>,
}

/// Measures the time during which the leader can receive heartbeats. A leader that was suspended,
/// or blocked on its disk, has missed those of that time and would mark every node as down.
#[derive(Clone, Copy, Debug, Default)]
struct ActiveClock {
    /// The manager's uptime at the last tick.
    last_tick: Duration,
    /// The time that counts.
    counted: Duration,
}

impl ActiveClock {
    fn new(uptime: Duration) -> Self {
        Self {
            last_tick: uptime,
            counted: uptime,
        }
    }

    fn tick(&mut self, uptime: Duration) -> Duration {
        let passed = uptime.saturating_sub(self.last_tick).min(MAX_TICK);
        self.last_tick = self.last_tick.max(uptime);
        self.counted = self.counted.saturating_add(passed);
        self.counted
    }
}

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    /// The stream broke or the agent stopped; it may come back.
    Closed,
    /// The node left the cluster, or its host shuts down.
    ForGood,
}

/// What the leader knows of an unresponsive manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// Nothing arrives from its host.
    Silent,
    /// Its host refuses connections: the host is alive, and the manager has ended.
    Refused,
}

/// The nodes that have a session or are expected to open one.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    clock: ActiveClock,
    /// When this manager began to lead. All times here are by `clock`.
    began: Duration,
    /// When the previous leader was last in contact, if that was shortly before.
    predecessor: Option<Duration>,
    /// Whether the nodes of the previous leader have been checked.
    took_over: bool,
    /// When the last session was opened.
    last_opened: Duration,
    /// Nodes whose managers do not respond the leader.
    lost_managers: BTreeMap<NodeId, Lost>,
    /// Nodes without a session whose hosts have refused a connection to their manager since the
    /// last contact. So they are restarting.
    refused: BTreeSet<NodeId>,
    nodes: BTreeMap<NodeId, Session>,
    /// The hosts that the shell has yet to probe.
    due_probes: BTreeMap<NodeId, IpAddr>,
    deafness: deafness::Deafness,
    losses: flapping::Losses,
    /// The intervals at the last check.
    times: Option<HeartbeatTimes>,
    /// No deadline expires before this time. The leader takes a step after every heartbeat, so
    /// checking all nodes in each would have quadratic cost.
    next_check: Duration,
}

#[derive(Debug, Default)]
struct Session {
    /// `None` while the node has no session.
    id: Option<SessionId>,
    /// See [`Opening::relay`].
    relay: Option<NodeId>,
    /// Whether the node had a session with the previous leader until that was lost.
    is_expected: bool,
    /// Whether the deadline was extended because the node's manager was lost.
    is_extended: bool,
    /// When an agent first said that it is starting, since the last heartbeat.
    starting_since: Option<Duration>,
    /// When the node is marked as down unless a heartbeat arrives.
    deadline: Duration,
    /// See [`Contact::heard`].
    heard: Duration,
    claims: Claims,
    refusal: Option<too_old::Refusal>,
    host: host_probes::Host,
}

impl Session {
    /// Ends the session of a node whose time is over, and returns the node as it has to be stored.
    fn expire(&mut self, node: &Node, times: HeartbeatTimes, at: Duration, now: Timestamp) -> Node {
        let had_session = self.id.take().is_some();
        let mut reason = if self.host.replies(times, at) {
            host_probes::condition()
        } else if had_session {
            Condition::other(HEARTBEAT_FAILURE)
        } else {
            Condition::other("heartbeat failure for node without a session")
        };
        if node.status.state == NodeState::Disconnected {
            reason.since = node.status.since;
        }

        let mut down = moved(node, NodeState::Down, "", now);
        flapping::set_reason(&mut down, Some(reason));
        down
    }

    /// Whether the connection has broken because the host has stopped replying. The heartbeat
    /// period must be far above the default for that to precede the deadline.
    fn has_timed_out(&self, times: HeartbeatTimes, at: Duration) -> bool {
        at.saturating_sub(self.heard) > TRANSPORT_TIMEOUT.max(times.interval)
    }
}

impl Sessions {
    pub(super) fn new(uptime: Duration, predecessor: Option<Duration>) -> Self {
        Self {
            clock: ActiveClock::new(uptime),
            began: uptime,
            predecessor,
            ..Self::default()
        }
    }

    /// A node's session, if it is this one.
    fn current(&mut self, node: &NodeId, session: &SessionId) -> Option<&mut Session> {
        let entry = self.nodes.get_mut(node)?;
        (entry.id.as_ref() == Some(session)).then_some(entry)
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.refused.remove(node);
        self.losses.forget(node);
        self.nodes.remove(node);
    }

    /// Marks late nodes as down. Returns the time until the next check.
    pub(super) fn detect(
        &mut self,
        draft: &mut Draft<'_>,
        times: HeartbeatTimes,
        uptime: Duration,
    ) -> Option<Duration> {
        let at = self.clock.tick(uptime);
        self.follow_period(times, at);
        if at < self.next_check {
            return Some(self.next_check.saturating_sub(at));
        }
        if self.suspect_self(draft, times, at) {
            self.next_check = at.saturating_add(CHECK_INTERVAL);
            return Some(CHECK_INTERVAL);
        }

        let (changed, next) = self.check_all(draft, times, at);
        // Only a step with nothing to write proves that the earlier transaction was applied.
        if changed.is_empty() {
            self.took_over = true;
            // A deadline that is set meanwhile is more than [`CHECK_INTERVAL`] away.
            self.next_check = at.saturating_add(next.unwrap_or_default());
        }
        for node in changed {
            if draft.is_full() {
                break;
            }
            draft.put_node(node);
        }
        next
    }

    /// Fits the deadlines to a changed heartbeat period or number of nodes. Agents adopt a longer
    /// interval at once, so they would miss the old deadlines; after a shorter one, a lost host
    /// would keep its tasks for the old time. A deadline moves only by the difference, or a swarm
    /// that keeps growing would never notice a lost host.
    fn follow_period(&mut self, times: HeartbeatTimes, at: Duration) {
        let Some(before) = self.times.replace(times).filter(|before| *before != times) else {
            return;
        };
        let longer = times.silence.saturating_sub(before.silence);
        for session in self.nodes.values_mut() {
            session.deadline = session.deadline.saturating_add(longer);
            if session.id.is_some() {
                session.deadline = session.deadline.min(at.saturating_add(times.grace));
            }
        }
    }

    /// The nodes whose state has to change, and the time until the next one may be late.
    fn check_all(
        &mut self,
        draft: &Draft<'_>,
        times: HeartbeatTimes,
        at: Duration,
    ) -> (Vec<Node>, Option<Duration>) {
        let now = draft.now();
        let mut next: Option<Duration> = None;
        let mut changed: Vec<Node> = Vec::new();
        for node in draft.nodes() {
            if let Some(steady) = flapping::recovered(node, now) {
                changed.push(steady);
                continue;
            }
            if let Some(refusal) = self.refusal(&node.id, at) {
                changed.extend(refusal.record(node, now));
                next = next.or(Some(CHECK_INTERVAL));
                continue;
            }
            if node.runs_unattended() {
                changed.extend(self.watch_host(node, times, at));
                next = next.or(Some(CHECK_INTERVAL));
            }
            if node.status.state == NodeState::Down {
                continue;
            }
            if !self.nodes.contains_key(&node.id) {
                let missing = self.missing(node, times, at);
                self.nodes.insert(node.id.clone(), missing);
            }
            let extension = self.extension(&node.id, times, at);
            let Some(session) = self.nodes.get_mut(&node.id) else {
                continue;
            };
            if let Some(deadline) = extension {
                session.is_extended = true;
                session.deadline = deadline;
            }
            let had_session = session.id.is_some();
            let may_stall = !self.refused.contains(&node.id);
            let stalled = may_stall.then(|| session.spare_stalled(node, times, at, now));
            let is_over = session.deadline <= at;
            let expired = is_over.then(|| session.expire(node, times, at, now));
            if let Some(mut absent) = expired.or_else(|| stalled.flatten()) {
                if had_session {
                    self.losses.note(&mut absent, at, now);
                }
                changed.push(absent);
            }
            if is_over {
                continue;
            }
            if session.is_late(times, at) {
                self.due_probes.extend(session.host.probe(node, times, at));
            }
            let known = node.status.state != NodeState::Unknown && !floor::is_refused(node);
            let is_new_to_us = !self.took_over && self.predecessor.is_none();
            if is_new_to_us && session.id.is_none() && known {
                changed.push(moved(node, NodeState::Unknown, LEADERSHIP_CHANGED, now));
            }
            let rest = session.deadline.saturating_sub(at).min(CHECK_INTERVAL);
            next = Some(next.map_or(rest, |next| next.min(rest)));
        }
        (changed, next)
    }

    /// What to expect of a node that has no session with this leader yet.
    fn missing(&self, node: &Node, times: HeartbeatTimes, at: Duration) -> Session {
        let predecessor = self.predecessor.filter(|_| !self.took_over);
        let had_session = node.status.state == NodeState::Ready;
        if let Some(last_contact) = predecessor.filter(|_| had_session) {
            return Session {
                is_expected: true,
                deadline: last_contact.saturating_add(times.silence),
                ..Session::default()
            };
        }
        let known_since = if self.took_over { at } else { self.began };
        let grace = if node.is_awaited() {
            times.grace.max(REJOIN_GRACE)
        } else if floor::is_refused(node) {
            too_old::grace(times)
        } else {
            times.grace
        };
        Session {
            deadline: known_since.saturating_add(grace),
            ..Session::default()
        }
    }

    /// The new deadline of a late node whose silence may have another cause than its own end;
    /// `None` if there is none.
    fn extension(&self, node: &NodeId, times: HeartbeatTimes, at: Duration) -> Option<Duration> {
        let session = self.nodes.get(node).filter(|late| late.deadline <= at)?;
        match self.lost_managers.get(node) {
            Some(Lost::Silent) => return None, // the whole host is silent
            Some(Lost::Refused) | None => {}
        }
        if self.refused.contains(node) && !session.is_extended {
            let last_contact = session.deadline.saturating_sub(times.silence);
            return Some(last_contact.saturating_add(times.grace));
        }
        let lost_manager = session.is_expected || self.has_lost_relay(node);
        if lost_manager && !session.is_extended {
            return Some(session.deadline.saturating_add(times.silence));
        }
        // Many agents that return at the same time are served one after the other.
        let others_return = self.last_opened.saturating_add(times.interval * 2);
        let give_up = self.began.saturating_add(times.grace);
        (session.is_expected && at < others_return.min(give_up)).then_some(others_return)
    }

    /// Whether the manager that forwards the node's session does not respond the leader.
    fn has_lost_relay(&self, node: &NodeId) -> bool {
        let session = self.nodes.get(node);
        let relay = session.and_then(|session| session.relay.as_ref());
        relay.is_some_and(|relay| self.lost_managers.contains_key(relay))
    }
}

pub(super) fn moved(node: &Node, state: NodeState, message: &str, now: Timestamp) -> Node {
    let mut node = node.clone();
    if node.status.state != state {
        node.status.since = now;
    }
    node.status.state = state;
    let reason = (!message.is_empty()).then(|| Condition::other(message));
    flapping::set_reason(&mut node, reason);
    node
}

/// A node whose agent opened a session from these addresses.
pub(super) fn registered(
    node: &Node,
    addr: Option<IpAddr>,
    data_path_addr: Option<IpAddr>,
    now: Timestamp,
) -> Node {
    let mut next = moved(node, NodeState::Ready, "", now);
    next.status.addr = addr.or(next.status.addr);
    next.status.data_path_addr = data_path_addr.or(next.status.data_path_addr);
    next
}

impl Leader {
    /// Decides whether a machine may register for a node's session, after [`Self::check_release`].
    pub fn admit(
        &mut self,
        store: &Store,
        node: &NodeId,
        machine: Machine<'_>,
        uptime: Duration,
    ) -> Result<(), ControlError> {
        let (times, at) = (HeartbeatTimes::of(store), self.sessions.clock.tick(uptime));
        let mut unknown = Session::default();
        let session = self.sessions.nodes.get_mut(node).unwrap_or(&mut unknown);
        let contact = Contact {
            is_open: session.id.is_some(),
            heard: session.heard.max(self.sessions.began),
        };
        let stored = find(store.node(node), node)?;
        session.claims.decide(stored, machine, contact, times, at)
    }

    /// Makes this the node's session.
    pub(super) fn open_session(
        &mut self,
        store: &Store,
        node: &NodeId,
        opening: Opening,
        uptime: Duration,
    ) {
        let times = HeartbeatTimes::of(store);
        let at = self.sessions.clock.tick(uptime);
        self.sessions.last_opened = at;
        self.sessions.refused.remove(node);
        let entry = self.sessions.nodes.entry(node.clone()).or_default();
        *entry = Session {
            id: Some(opening.session),
            relay: opening.relay,
            heard: at,
            deadline: at.saturating_add(times.silence),
            ..Session::default()
        };
    }

    /// Takes the nodes whose managers do not respond this leader at present.
    pub fn note_lost_managers(&mut self, lost: BTreeMap<NodeId, Lost>) {
        let refused = lost.iter().filter(|(_, lost)| **lost == Lost::Refused);
        let refused = refused.map(|(node, _)| node.clone());
        self.sessions.refused.extend(refused);
        self.sessions.lost_managers = lost;
    }

    /// Notes a heartbeat. Returns whether the session is the current one; if not, the agent must
    /// open a new one. The same is true for a node that is not ready: it may have been taken for
    /// dead while its registration was being written.
    pub fn heartbeat(
        &mut self,
        store: &Store,
        node: &NodeId,
        session: &SessionId,
        uptime: Duration,
    ) -> bool {
        let times = HeartbeatTimes::of(store);
        let at = self.sessions.clock.tick(uptime);
        let stored = store.node(node);
        if stored.is_none_or(|node| node.status.state != NodeState::Ready) {
            return false;
        }
        let Some(entry) = self.sessions.current(node, session) else {
            return false;
        };
        entry.heard = at;
        entry.is_extended = false;
        entry.starting_since = None;
        entry.deadline = at.saturating_add(times.silence);
        self.sessions.refused.remove(node);
        true
    }

    /// Gives a node whose agent is starting a new grace period. The first heartbeat of its session
    /// ends that.
    pub fn starting(&mut self, store: &Store, node: &NodeId, uptime: Duration) {
        let at = self.sessions.clock.tick(uptime);
        if let Some(entry) = self.sessions.nodes.get_mut(node) {
            if entry.id.is_none() {
                entry.heard = at;
                too_old::note_start(entry, store, node, at);
            }
            let since = *entry.starting_since.get_or_insert(at);
            let counted = at.min(since.saturating_add(MAX_STARTUP));
            entry.deadline = entry
                .deadline
                .max(counted.saturating_add(HeartbeatTimes::of(store).grace));
        }
    }

    /// Ends a session and starts the node's grace period. Returns whether it was the current
    /// session; then the caller must add a [`Report::Left`](super::Report::Left).
    pub fn close_session(
        &mut self,
        store: &Store,
        node: &NodeId,
        session: &SessionId,
        uptime: Duration,
    ) -> bool {
        let times = HeartbeatTimes::of(store);
        let at = self.sessions.clock.tick(uptime);
        let lost = self.sessions.has_lost_relay(node);
        let current = self.sessions.current(node, session);
        // The connection to a lost relay or host breaks some time later. That says nothing about the
        // agent.
        let Some(entry) = current.filter(|entry| !lost && !entry.has_timed_out(times, at)) else {
            return false;
        };
        entry.id = None;
        entry.heard = at;
        entry.deadline = at.saturating_add(times.grace);
        true
    }

    /// The current session of a node.
    pub fn session(&self, node: &NodeId) -> Option<&SessionId> {
        self.sessions.nodes.get(node)?.id.as_ref()
    }
}

/// The node after its session has ended.
pub(super) fn left(node: &Node, why: Left, now: Timestamp) -> Node {
    let mut node = match why {
        Left::Closed => moved(
            node,
            NodeState::Disconnected,
            "the agent closed its session",
            now,
        ),
        Left::ForGood if node.is_shutting_down() => {
            moved(node, NodeState::Down, "the host was shut down", now)
        }
        Left::ForGood => moved(node, NodeState::Down, "the node left the swarm", now),
    };
    if why == Left::ForGood {
        node.containers.clear();
    }
    node
}

pub(super) fn find<'a>(stored: Option<&'a Node>, node: &NodeId) -> Result<&'a Node, ControlError> {
    stored.ok_or_else(|| ControlError::new(Code::NotFound, format!("node {node} not found")))
}
