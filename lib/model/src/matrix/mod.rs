//! The traffic matrix: who talks to whom.
//!
//! ```text
//!   maps ─► datapath::EdgeReader ─► History ─► EdgeRow, Sample ─► merge, steps
//!           differences, names      an hour    an agent's reply   the sum of all nodes
//! ```
//!
//! A *party* is a service, a standalone container, a node or the outside. An *edge* is the traffic
//! from the party that opens connections to one port of another. Each packet is counted on one node.
//! Replies have ages instead of times, so the nodes' clocks need not agree.

mod counts;
mod edge;
mod history;
mod merge;
mod report;
#[cfg(test)]
mod tests;

use core::time::Duration;

pub use counts::{Counts, DropPackets, VerdictPackets};
pub use edge::{EdgeKey, Party, PartyKind};
pub use history::{Added, History, Totals};
pub use merge::{MergedEdge, merge, steps};
pub use report::{Coverage, EdgeFilter, EdgeRow, MatrixQuery, Sample};
pub use swarm_abi::maps::RTT_BOUNDS_US;

/// The length of a sample.
pub const SAMPLE_PERIOD: Duration = Duration::from_secs(10);
/// How long an agent keeps a sample.
pub const RETENTION: Duration = Duration::from_hours(1);
