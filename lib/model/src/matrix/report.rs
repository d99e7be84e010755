//! A manager's request for the traffic matrix, and the items of an agent's reply.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Counts, EdgeKey};

/// What a manager wants of a node's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MatrixQuery {
    /// How far back, in seconds.
    pub since_s: u32,
    /// The [`Sample`]s of these edges, instead of an [`EdgeRow`] for each edge.
    pub samples_of: Option<EdgeFilter>,
}

/// Selects edges. An empty field selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EdgeFilter {
    /// A party's [key](super::Party::key).
    pub source: String,
    /// The same.
    pub destination: String,
    /// A [protocol's name](EdgeKey::protocol_name).
    pub protocol: String,
    /// The destination's port.
    pub port: Option<u16>,
}

impl EdgeFilter {
    pub(super) fn selects(&self, edge: &EdgeKey) -> bool {
        self.port.is_none_or(|port| port == edge.port)
            && (self.source.is_empty() || self.source == edge.source.key())
            && (self.destination.is_empty() || self.destination == edge.destination.key())
            && (self.protocol.is_empty() || self.protocol == edge.protocol_name())
    }
}

/// The spans of time that the other items of a reply cover. Both end at the moment of the reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// That of [`EdgeRow::counts`].
    pub window_ms: u64,
    /// That of [`EdgeRow::recent`].
    pub recent_ms: u64,
    /// The packets in the window for which there was no room in any edge.
    pub overflow: u64,
}

/// What a node has counted for an edge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeRow {
    /// The edge.
    pub key: EdgeKey,
    /// In the whole window.
    pub counts: Counts,
    /// In the last whole sample and since then.
    pub recent: Counts,
}

/// What a node has counted for some edges in one sample.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// How long before the reply it began.
    pub start_age_ms: u64,
    /// How long before the reply it ended.
    pub end_age_ms: u64,
    /// The sum of the edges.
    pub counts: Counts,
}
