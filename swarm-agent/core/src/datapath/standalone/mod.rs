//! What standalone containers add to the data path.
//!
//! | file | subject |
//! |---|---|
//! | `lease` | a container's interfaces, from its places on networks |
//! | `names` | what it resolves on its networks |

mod lease;
mod names;
#[cfg(test)]
mod tests;

pub use lease::{Lease, arrange, connected, has_egress, isolate_gateway, needs_gateway};
pub use names::{Named, local_names, swarm_names};

pub use super::standalone_plan::gateway_interfaces;
