//! Tests of the real binary, one program with a module per subject: a second program would only take longer to link.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::large_futures,
    reason = "tests and their helpers"
)]

mod agent_calls;
mod agents;
mod autolock;
mod backup;
mod certificates;
mod daemon;
mod durability;
mod failover;
mod host;
mod members;
mod power_cut;
mod removed;
mod strangers;
