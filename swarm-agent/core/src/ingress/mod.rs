//! Whether clients should be led to this node. `election` decides that for an ingress address, and
//! `readiness` tells keepalived or a load balancer.

mod claim;
mod election;
mod readiness;
#[cfg(test)]
mod tests;

pub use claim::{Claim, ClaimMessage};
pub use election::{Actions, Election, Event, Situation, TICK};
pub use readiness::check_mesh;
