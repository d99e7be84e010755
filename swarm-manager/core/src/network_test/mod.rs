//! The decisions of `swarm-manager network test`, which sends probes through the data path between
//! pairs of nodes. `docs/internals/network-test.md` describes the whole.
//!
//! The leader chooses the `pairs` and makes the `diagnosis`. The probes are in the agent's core.

mod diagnosis;
mod pairs;
#[cfg(test)]
mod tests;

pub(crate) use diagnosis::Coverage;
pub use diagnosis::{NODE_FAILED, OFFLOAD, Outcome, PACKET_LOSS, report};
pub use pairs::{Member, NetworkTest};
