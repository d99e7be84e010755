//! What standalone containers add to the data path.
//!
//! | file | subject |
//! |---|---|
//! | `lease` | a container's interfaces, from its places on networks |
//! | `names` | what it resolves on its networks |
//! | `maps` | the host's routes to containers and their published ports, in the plan |

mod lease;
mod maps;
mod names;
#[cfg(test)]
mod tests;

pub use lease::{Lease, arrange, connected, has_egress};
pub use maps::gateway_interfaces;
pub(super) use maps::{plan_interfaces, plan_ports};
pub use names::{Named, local_names, swarm_names};
