//! The blocklist of removed nodes whose certificates may still be valid. An entry is dropped when
//! every certificate of its node has expired, so the list does not grow without bound.

use alloc::collections::BTreeMap;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{id::NodeId, time::Timestamp};

/// How much longer an entry stays than the certificate is valid by the clock of the manager that
/// removes the node. The clocks of two managers may differ by half an hour (see
/// `control::check_clock`). That difference counts twice: the manager that signed may be ahead of
/// the one that removes the node, and the one that checks a certificate behind the one that drops
/// the entry.
pub const CLOCK_SKEW_MARGIN: Duration = Duration::from_hours(1);

/// The removed nodes, each kept until its last certificate has expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemovedNodes {
    nodes: BTreeMap<NodeId, Timestamp>,
    /// When the certificates that were issued under an earlier lifetime setting have expired.
    earlier_end: Timestamp,
}

impl RemovedNodes {
    /// Whether this node was removed.
    pub fn contains(&self, node: &NodeId) -> bool {
        self.nodes.contains_key(node)
    }

    /// The nodes, each with the moment until which it must be remembered.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, Timestamp)> {
        self.nodes.iter().map(|(node, until)| (node, *until))
    }

    /// Notes that a node is removed at `now`. `lifetime` is the present lifetime of new
    /// certificates.
    pub fn add(&mut self, node: NodeId, lifetime: Duration, now: Timestamp) {
        let until = (now + lifetime + CLOCK_SKEW_MARGIN).max(self.earlier_end);
        self.nodes.insert(node, until);
    }

    /// Notes that the lifetime of new certificates changes at `now` from `before`.
    pub fn lifetime_changes(&mut self, before: Duration, now: Timestamp) {
        self.earlier_end = self.earlier_end.max(now + before + CLOCK_SKEW_MARGIN);
    }

    /// Adds the entries of another list. Returns whether this list changed.
    pub fn learn(&mut self, other: &Self) -> bool {
        let mut changed = false;
        for (node, until) in other.iter() {
            let known = self.nodes.entry(node.clone()).or_default();
            changed |= *known < until;
            *known = until.max(*known);
        }
        changed
    }

    /// Drops the nodes whose last certificate has expired. Returns whether there were any.
    pub fn forget_ended(&mut self, now: Timestamp) -> bool {
        let before = self.nodes.len();
        self.nodes.retain(|_node, until| *until > now);
        self.nodes.len() != before
    }

    /// When the next entry can be dropped.
    pub fn next_end(&self) -> Option<Timestamp> {
        self.nodes.values().min().copied()
    }
}

impl FromIterator<(NodeId, Timestamp)> for RemovedNodes {
    fn from_iter<I: IntoIterator<Item = (NodeId, Timestamp)>>(nodes: I) -> Self {
        Self {
            nodes: nodes.into_iter().collect(),
            earlier_end: Timestamp::default(),
        }
    }
}
