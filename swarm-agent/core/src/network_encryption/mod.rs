//! A node's WireGuard keys, and which one it uses with each peer. `pairs` says what takes the tunnels.
//!
//! A node with tasks on an encrypted network, or with a peer across a public network, has a WireGuard
//! interface with a key of its own. All nodes change to new keys together. Each set of keys is an
//! *epoch* with an interface of its own on every node, which peers only with the others of the same
//! epoch. A swarm whose tunnels have two ports does that step by step:
//!
//! ```text
//!   this node's key is old, or another node has one of a later epoch ─► an interface for that epoch, beside the present one
//!   a node has a handshake in the later one                           ─► packets to this node take the later interface
//!   no node needs the earlier epoch any more                          ─► the earlier interface is removed
//! ```
//!
//! So no packet reaches a node that lacks its key, and no manager has to lead the change. The next
//! change begins when this one has ended.
//!
//! With one port the new interface replaces the old one, which interrupts the tunnels until the managers
//! have distributed the keys. So that happens only on request. WireGuard renews its session keys anyway.

mod pairs;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{net::Ipv4Addr, time::Duration};

use swarm_abi::maps::is_encrypted;
use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments, Peer},
    id::NodeId,
    types::Attachment,
};

pub use self::pairs::{FirstHandshakes, Transport, Tunnels};

/// After what time a swarm with two ports replaces its keys, unless the operator says otherwise.
const DEFAULT_PERIOD: Duration = Duration::from_hours(12);
/// How long the earlier interface stays at least, if others have one: packets may still be in
/// flight.
const LINGER: Duration = Duration::from_secs(10);
/// How long after a new key the peers' handshakes are polled frequently.
const FAST_POLL_PERIOD: Duration = Duration::from_mins(1);
/// A rotation that takes longer is stalled. It is reported, and an operator can force its end.
const STALL_TIMEOUT: Duration = Duration::from_mins(2);
/// Epochs further ahead of the others are ignored, or a single node could end the counting.
const MAX_EPOCH_LEAD: u64 = 10_000;

/// What a node's assignments say about encryption.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Whether the node is on an encrypted network.
    pub has_network: bool,
    /// The node itself.
    pub own: Peer,
    /// The other nodes.
    pub others: Vec<Peer>,
}

impl Needs {
    /// Reads them from the assignments.
    pub fn of(assignments: &Assignments) -> Self {
        let mut needs = Self::default();
        for assignment in assignments.values() {
            match assignment {
                Assignment::Network(network) => {
                    let vni = network.allocation.map_or(0, |allocation| allocation.vni);
                    needs.has_network |= is_encrypted(vni);
                }
                Assignment::Peer(peer) => needs.others.push(peer.clone()),
                Assignment::ThisNode(own) => needs.own = own.clone(),
                Assignment::Task(_)
                | Assignment::Endpoint(_)
                | Assignment::Service(_)
                | Assignment::IngressAddress(_)
                | Assignment::File(_)
                | Assignment::Container(_)
                | Assignment::Volume(_)
                | Assignment::Holder(_)
                | Assignment::Bans(_) => {}
            }
        }
        needs
    }

    /// Whether the node's containers leave room for a tunnel on every overlay network. Those of a public
    /// node do so before its first peer joins.
    pub fn lowers_mtu(&self) -> bool {
        let own = &self.own.exposure;
        let mut ends = self.others.iter().chain([&self.own]);
        ends.any(|end| own.needs_tunnel(&end.exposure))
    }

    fn is_needed(&self) -> bool {
        let mut others = self.others.iter();
        self.has_network || others.any(|peer| self.own.exposure.needs_tunnel(&peer.exposure))
    }
}

/// The nodes with an endpoint on the encrypted networks among these attachments.
pub fn peers_of(assignments: &Assignments, attachments: &[Attachment]) -> BTreeSet<NodeId> {
    let mut peers = BTreeSet::new();
    for Attachment { network, .. } in attachments {
        let found = assignments.get(&AssignmentKey::Network(network.clone()));
        let Some(Assignment::Network(found)) = found else {
            continue;
        };
        if !found.allocation.is_some_and(|it| is_encrypted(it.vni)) {
            continue;
        }
        let key = |address| AssignmentKey::Endpoint(network.clone(), address);
        for (_, item) in assignments.range(key(Ipv4Addr::UNSPECIFIED)..=key(Ipv4Addr::BROADCAST)) {
            if let Assignment::Endpoint(endpoint) = item {
                peers.insert(endpoint.node.clone());
            }
        }
    }
    peers
}

/// What a node does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Makes an interface for an epoch, with a new key.
    Make(u64),
    /// Removes the interface of an epoch.
    Remove(u64),
    /// Takes both steps at once.
    Replace { old: u64, new: u64 },
}

/// The state from which a node decides.
#[derive(Debug, Default)]
pub struct RotationState {
    /// Its peers.
    pub needs: Needs,
    /// The epochs of its interfaces, with their age.
    pub own: BTreeMap<u64, Duration>,
    /// The peers that have completed a handshake, by epoch.
    pub handshakes: BTreeSet<(u64, NodeId)>,
    /// After what time keys are replaced, if the operator has said so.
    pub period: Option<Duration>,
    /// Whether the node has no session, so that its peers would not learn of a new key.
    pub lacks_session: bool,
    /// Whether an operator wants new keys.
    pub is_requested: bool,
}

/// Which of a node's two interfaces an epoch uses: they alternate.
pub fn turn(epoch: u64) -> u8 {
    u8::from(!epoch.is_multiple_of(2))
}

impl RotationState {
    /// The next step; `None` if everything is as it should be.
    pub fn next(&self) -> Option<Step> {
        let oldest = self.own.keys().next().copied();
        if !self.needs.is_needed() {
            return oldest.map(Step::Remove);
        }
        let Some((newest, age)) = self.own.last_key_value() else {
            return Some(Step::Make(self.peer_epochs().last().copied().unwrap_or(1)));
        };
        let earlier = oldest.filter(|oldest| oldest != newest);
        if self.needs.own.tunnel_port.is_some() {
            return (earlier.map(Step::Remove)).or_else(|| self.replacement(*newest, *age));
        }
        if let Some(earlier) = earlier {
            let peer_epochs = self.peer_epochs();
            // Peers may have left the earlier epoch without learning of this node's newest.
            let is_alone = !peer_epochs.contains(newest) && peer_epochs.last() > Some(newest);
            let over = self.is_over(earlier, *age).then_some(earlier);
            let over = over.or_else(|| is_alone.then_some(*newest));
            return over.map(Step::Remove);
        }
        let is_due = self.is_requested || *age >= self.period.unwrap_or(DEFAULT_PERIOD);
        let peer_epochs = self.peer_epochs().into_iter().find(|epoch| epoch > newest);
        let wanted = peer_epochs.or_else(|| is_due.then(|| newest.saturating_add(1)))?;
        // A node that has missed a change has its only interface where the next one belongs.
        let is_free = turn(wanted) != turn(*newest);
        Some(if is_free {
            Step::Make(wanted)
        } else {
            Step::Remove(*newest)
        })
    }

    /// The step of a node whose tunnels have one port.
    fn replacement(&self, old: u64, age: Duration) -> Option<Step> {
        let is_due = self.is_requested || self.period.is_some_and(|period| age >= period);
        let later = self.peer_epochs().pop_last().filter(|epoch| *epoch > old);
        let new = later.or_else(|| is_due.then(|| old.saturating_add(1)))?;
        (!self.lacks_session).then_some(Step::Replace { old, new })
    }

    /// Whether a peer has completed a handshake in any epoch.
    pub fn has_handshake(&self, node: &NodeId) -> bool {
        (self.own.keys()).any(|epoch| self.handshakes.contains(&(*epoch, node.clone())))
    }

    /// Whether frequent polling can stop.
    pub fn is_settled(&self) -> bool {
        let Some((newest, age)) = self.own.last_key_value() else {
            return true;
        };
        *age >= FAST_POLL_PERIOD || (self.own.len() == 1 && self.all_live_in(*newest))
    }

    /// The epochs that other nodes have.
    fn peer_epochs(&self) -> BTreeSet<u64> {
        let others = self.needs.others.iter();
        let keys = others.flat_map(|other| &other.tunnel_keys);
        let mut peer_epochs: BTreeSet<u64> = keys.map(|key| key.epoch).collect();
        if let Some(lowest) = peer_epochs.iter().chain(self.own.keys()).min().copied() {
            peer_epochs.retain(|epoch| epoch - lowest <= MAX_EPOCH_LEAD);
        }
        peer_epochs
    }

    fn all_live_in(&self, epoch: u64) -> bool {
        let mut others = self.needs.others.iter();
        others.all(|other| {
            other.tunnel_keys.is_empty() || self.handshakes.contains(&(epoch, other.node.clone()))
        })
    }

    /// Whether the interface of the earlier epoch can go. `age` is that of the later one.
    fn is_over(&self, earlier: u64, age: Duration) -> bool {
        let has_handshake =
            |epoch: u64, node: &NodeId| self.handshakes.contains(&(epoch, node.clone()));
        let stays = |node: &NodeId| {
            let later = self.own.keys().filter(|epoch| **epoch > earlier);
            has_handshake(earlier, node)
                && !later.into_iter().any(|epoch| has_handshake(*epoch, node))
        };
        let is_used = || self.needs.others.iter().any(|other| stays(&other.node));
        // The epoch after the next one has the earlier one's port, and so replaces a tunnel that works.
        let peer_epochs = self.peer_epochs();
        let is_forced = self.is_requested || peer_epochs.last() > self.own.keys().next_back();
        !peer_epochs.contains(&earlier)
            || (age >= STALL_TIMEOUT && is_forced)
            || (age >= LINGER && !is_used())
    }

    /// The epoch in which some peers complete no handshake, while they do in the one before.
    pub fn stalled_epoch(&self) -> Option<u64> {
        let (newest, age) = self.own.last_key_value()?;
        (self.own.len() > 1 && *age >= STALL_TIMEOUT).then_some(*newest)
    }

    /// The epoch that the node uses with each peer that has a key: the latest one with a completed
    /// handshake, or at first the latest one that both have.
    pub fn epoch_by_peer(&self) -> BTreeMap<NodeId, u64> {
        let epoch_with = |other: &Peer| {
            let keys = other.tunnel_keys.iter().map(|key| key.epoch);
            let common: BTreeSet<u64> = keys.filter(|epoch| self.own.contains_key(epoch)).collect();
            let handshakes =
                |epoch: &&u64| self.handshakes.contains(&(**epoch, other.node.clone()));
            let epoch = common
                .iter()
                .rev()
                .find(handshakes)
                .or_else(|| common.last())?;
            Some((other.node.clone(), *epoch))
        };
        self.needs.others.iter().filter_map(epoch_with).collect()
    }
}

#[cfg(test)]
mod tests;
