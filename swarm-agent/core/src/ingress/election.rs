//! One node's decision whether it holds an ingress address. It follows the leader's record, and
//! needs no leader: a successor takes an address for which nothing replies. Time is counted in
//! ticks, so an agent that was stalled does not take its own silence for the holder's.
//!
//! If the holder's claims arrive over another network while probes get no reply, either node may
//! have a dead port. The successor then becomes a backup: both reply, and clients hear only one.

use alloc::vec::Vec;
use core::time::Duration;

use swarm_model::{id::NodeId, types::AddressHolder};

use super::claim::Claim;

/// The time between two [`Event::Tick`].
pub const TICK: Duration = Duration::from_millis(500);
/// The nth successor takes the address after n times so many probes without a reply.
const LOST_PROBES: u32 = 3;
/// Further probes without a reply before a successor becomes a backup.
const BACKUP_PROBES: u32 = 4;
/// Ticks between two announcements. They keep a former holder without an agent silent.
const ANNOUNCEMENT_TICKS: u32 = 20;
/// A first announcement is repeated in so many ticks.
const REPEATS: u32 = 2;
/// The number of times that a holder overrides a rival at once.
const DEFENCES: u32 = 3;
/// Ticks for which a peer's message shows that this node is not cut off.
const CONTACT_TICKS: u32 = 4;
/// Ticks for which a former holder still gets packets after its successor is heard.
const LINGER_TICKS: u32 = 3;

/// The inputs of a step.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    pub record: &'a AddressHolder,
    /// This node.
    pub node: &'a NodeId,
    /// Whether it has a NIC with carrier in the address's subnet.
    pub is_on_link: bool,
    /// Whether the record is from a session that is still open. A saved one may be outdated.
    pub has_session: bool,
    pub is_shutting_down: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The situation may have changed.
    Change,
    Tick,
    /// The node has another NIC or MAC address in the subnet.
    NewMac,
    /// Another MAC address has announced the address.
    Rival,
    /// Another MAC address has replied to a probe.
    Reply,
    /// A message of another agent.
    Peer(NodeId, Option<Claim>),
}

/// The messages to send, once the programs have [`Election::token`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Actions {
    /// The nodes that get this one's claim.
    pub notify: Vec<NodeId>,
    /// A gratuitous ARP, or an unsolicited neighbour advertisement.
    pub announce: bool,
    /// An ARP probe, or a neighbour solicitation.
    pub probe: bool,
}

#[derive(Debug, Default)]
struct Tenure {
    claim: Claim,
    /// Ticks in contact with peers until a claim by silence gets an epoch of its own. Until then it
    /// gives way to any rival, because the node itself may be the one that is cut off.
    tentative: u32,
    /// Ticks since the address was taken or defended.
    age: u32,
    /// Whether a rival was seen since then, to which the programs may have yielded.
    is_contested: bool,
    /// Overrides of a rival in a row.
    defences: u32,
}

/// The state of one node for one address.
#[derive(Debug, Default)]
pub struct Election {
    tenure: Option<Tenure>,
    token: u32,
    /// The last epoch in which the leader's record made this node take the address.
    appointed: u64,
    /// The highest epoch of any record or claim.
    highest: u64,
    /// Ticks since another holder was heard.
    silence: u32,
    /// Probes since another holder was heard on the address's link.
    unanswered: u32,
    has_replies: bool,
    /// The last other node that has claimed the address.
    predecessor: Option<NodeId>,
    /// The predecessor whose silence has made this node the holder, until it is heard again.
    lost: Option<NodeId>,
    /// Counts down from [`CONTACT_TICKS`].
    contact: u32,
    /// Counts down from [`LINGER_TICKS`].
    linger: u32,
}

impl Election {
    /// `held` is the claim of the last agent since the host's start. `token` differs from its tokens.
    pub fn new(held: Option<Claim>, token: u32) -> Self {
        // The node announces nothing before its probes show that the address has not moved.
        let tenure = held.map(|claim| Tenure {
            claim,
            age: REPEATS,
            ..Tenure::default()
        });
        Self {
            tenure,
            token,
            ..Self::default()
        }
    }

    /// Present while this node holds the address.
    pub fn claim(&self) -> Option<Claim> {
        self.tenure.as_ref().map(|it| it.claim)
    }

    /// Present while the programs are to reply. A new value ends their yielding.
    pub fn token(&self) -> Option<u32> {
        self.tenure.as_ref().map(|_| self.token.max(1))
    }

    /// Whether this node replies beside a holder that it cannot hear on the link.
    pub fn is_backup(&self) -> bool {
        self.claim() == Some(Claim::BACKUP)
    }

    /// Whether a probe has ever got a reply.
    pub const fn has_replies(&self) -> bool {
        self.has_replies
    }

    /// Whether a machine uses the address that does not give way.
    pub fn has_conflict(&self) -> bool {
        (self.tenure.as_ref()).is_some_and(|it| it.defences > DEFENCES)
    }

    /// A former holder that seems lost, long before the managers say so. See [`crate::notifications::avoid`].
    pub const fn lost(&self) -> Option<&NodeId> {
        self.lost.as_ref()
    }

    /// Whether clients may still send to this node.
    pub const fn has_clients(&self) -> bool {
        self.linger > 0
    }

    pub fn step(&mut self, at: Situation<'_>, event: &Event) -> Actions {
        let (mut actions, token) = (Actions::default(), self.token);
        self.follow(at);
        match event {
            Event::Change => {}
            Event::Tick => actions.announce = self.tick(at),
            Event::NewMac => self.announce_again(),
            Event::Rival | Event::Reply => {
                self.has_replies |= *event == Event::Reply;
                self.meet_rival(at);
            }
            Event::Peer(peer, claim) => {
                self.meet_peer(at, peer, *claim);
                if self.tenure.is_some() && at.record.rank(peer).is_none() {
                    actions.notify.push(peer.clone());
                }
            }
        }
        if self.tenure.is_some() {
            self.linger = LINGER_TICKS;
        }
        let has_part = at.record.rank(at.node).is_some() || self.has_clients();
        let (is_due, is_new) = (*event == Event::Tick && has_part, self.token != token);
        if is_due || is_new {
            actions
                .notify
                .extend(at.record.nodes().filter(|it| *it != at.node).cloned());
        }
        actions.announce = (actions.announce || is_new) && self.tenure.is_some() && at.is_on_link;
        actions.probe = is_due && at.is_on_link && !at.record.has_hook;
        actions
    }

    fn follow(&mut self, at: Situation<'_>) {
        let (record, is_named) = (at.record, at.record.node == *at.node);
        self.highest = self.highest.max(record.epoch);
        self.lost.take_if(|it| record.rank(it).is_none());
        let is_unlisted = at.has_session && record.rank(at.node).is_none();
        let is_replaced = |it: Claim| match it {
            Claim::BACKUP => is_unlisted || record.has_hook,
            _ => !is_named && (it.epoch < record.epoch || is_unlisted),
        };
        let is_latest = record.has_hook || record.epoch == self.highest;
        if !can_hold(at) || self.claim().is_some_and(is_replaced) {
            self.release();
        } else if is_named && at.has_session && is_latest && self.appointed != record.epoch {
            self.appointed = record.epoch;
            self.take(
                Claim {
                    epoch: record.epoch,
                    rank: 0,
                },
                0,
            );
        }
    }

    fn take(&mut self, claim: Claim, tentative: u32) {
        self.token = self.token.wrapping_add(1);
        self.tenure = Some(Tenure {
            claim,
            tentative,
            ..Tenure::default()
        });
    }

    fn release(&mut self) {
        if self.tenure.take().is_some() {
            (self.silence, self.unanswered, self.lost) = (1, 0, None);
        }
    }

    /// Returns whether an announcement is due.
    fn tick(&mut self, at: Situation<'_>) -> bool {
        let silence = self.silence;
        self.silence = if can_hold(at) {
            silence.saturating_add(1)
        } else {
            1
        };
        self.contact = self.contact.saturating_sub(1);
        let Some(tenure) = &mut self.tenure else {
            self.await_silence(at, silence);
            return false;
        };
        tenure.age = tenure.age.wrapping_add(1);
        if tenure.tentative > 0 && self.contact > 0 {
            tenure.tentative -= 1;
            self.highest = self
                .highest
                .saturating_add(u64::from(tenure.tentative == 0));
            tenure.claim.epoch = self.highest;
        }
        let is_periodic = tenure.age.is_multiple_of(ANNOUNCEMENT_TICKS);
        let is_due = is_periodic || tenure.age <= REPEATS;
        if tenure.is_contested && (tenure.defences < DEFENCES || silence > 0 || is_periodic) {
            self.defend();
        } else if silence >= CONTACT_TICKS {
            tenure.defences = 0;
        }
        is_due
    }

    fn await_silence(&mut self, at: Situation<'_>, silence: u32) {
        self.linger = self.linger.saturating_sub(u32::from(silence == 0));
        let rank = at.record.rank(at.node);
        match rank.filter(|_| can_hold(at) && !at.record.has_hook) {
            Some(rank) if silence >= (LOST_PROBES * rank).max(LOST_PROBES - 1) => {
                let epoch = self.highest;
                self.take(Claim { epoch, rank }, REPEATS);
                self.lost = self.predecessor.take();
            }
            Some(rank) if self.unanswered >= LOST_PROBES * rank + BACKUP_PROBES => {
                self.take(Claim::BACKUP, 0);
            }
            Some(_) => self.unanswered += u32::from(self.has_replies || at.record.has_replies),
            // A node that does not probe knows of no silence.
            None => (self.silence, self.unanswered) = (1, 0),
        }
    }

    fn meet_rival(&mut self, at: Situation<'_>) {
        (self.silence, self.unanswered) = (0, 0);
        let Some(tenure) = &mut self.tenure else {
            return;
        };
        let has_backing = at.has_session || (self.contact > 0 && tenure.defences < DEFENCES);
        tenure.is_contested = true;
        let gives_way = tenure.tentative > 0 || tenure.claim == Claim::BACKUP;
        if !at.record.has_hook && (gives_way || !has_backing) {
            self.release();
        } else if tenure.defences == 0 {
            self.defend();
        }
    }

    fn defend(&mut self) {
        if let Some(tenure) = &mut self.tenure {
            tenure.defences = tenure.defences.saturating_add(1);
        }
        self.announce_again();
    }

    fn announce_again(&mut self) {
        if let Some(tenure) = &mut self.tenure {
            (tenure.age, tenure.is_contested) = (0, false);
            self.token = self.token.wrapping_add(1);
        }
    }

    fn meet_peer(&mut self, at: Situation<'_>, peer: &NodeId, claim: Option<Claim>) {
        self.contact = CONTACT_TICKS;
        self.lost.take_if(|it| it == peer);
        // The leader's list counts, if this node has it.
        let is_candidate = !at.has_session || at.record.rank(peer).is_some();
        let Some(claim) = claim.filter(|it| is_candidate && *it != Claim::BACKUP) else {
            return;
        };
        self.predecessor = Some(peer.clone());
        let is_weaker = |own: &Tenure| own.claim.strength(at.node) < claim.strength(peer);
        if self.tenure.as_ref().is_some_and(is_weaker) && !self.is_backup() {
            self.release();
        }
        (self.highest, self.silence) = (self.highest.max(claim.epoch), 0);
    }
}

/// A host that shuts down falls silent, so that a successor takes over while it still forwards.
fn can_hold(at: Situation<'_>) -> bool {
    let resigns = at.is_shutting_down && at.record.nodes().any(|it| it != at.node);
    at.record.has_hook || (at.is_on_link && !resigns)
}
