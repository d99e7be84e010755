//! The managers' decisions, without I/O.
//!
//! ```text
//!   requests of users, reports of agents, time  ─►  this crate  ─►  changes (Raft), assignments
//! ```
//!
//! A decision is a function of (state, event, now) that returns changes or commands. The manager
//! carries them out and reports outcomes as new events. The crate is `no_std`, so the compiler
//! proves that there is no clock, socket, thread or randomly seeded map inside.
//!
//! Modules import only from their own row and the rows below it:
//!
//! | layer | modules |
//! |---|---|
//! | the leader on a copy of the store | `dry_run` |
//! | leader's loop and calls | `leader`, `local_images`, `network_plugins`, `network_test`, `secret_drivers` |
//! | requests and sessions | `control`, `dispatch` |
//! | controllers | `orchestrator`, `ingress_address`, `scheduler`, `volumes`, `allocator`, `ca`, `log_compaction` |
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod allocator;
pub mod ca;
pub mod control;
pub mod dispatch;
pub mod dry_run;
#[cfg(test)]
#[path = "../../../lib/model/src/fixtures.rs"]
mod fixtures;
mod ingress_address;
pub mod leader;
pub mod local_images;
pub mod log_compaction;
pub mod network_plugins;
pub mod network_test;
pub mod orchestrator;
pub mod scheduler;
pub mod secret_drivers;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod volumes;
