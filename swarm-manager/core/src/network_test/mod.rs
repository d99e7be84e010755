//! The decisions of `swarm-manager network test`, which sends probes through the data path between
//! pairs of nodes. `docs/internals/network-test.md` describes the whole.
//!
//! | module | decides | runs on |
//! |---|---|---|
//! | `pairs` | which nodes probe each other | the leader |
//! | `fixture` | the interfaces and map entries that a node has during a test | each agent |
//! | `prober` | which probes are sent, and when a node gives up | each agent |
//! | `diagnosis` | the likely cause of each failure | the leader |

mod diagnosis;
mod pairs;
#[cfg(test)]
mod tests;

pub use diagnosis::{NODE_FAILED, Outcome, report};
pub use pairs::{Member, NetworkTest};
