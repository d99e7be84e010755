//! Tests of the real binary, with a module per subject: a second test binary would only take longer
//! to link.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests and their helpers")]

mod agent_calls;
mod autolock;
mod backup;
mod certificates;
mod control_calls;
mod daemon;
mod damaged_files;
mod distant_managers;
mod durability;
mod failover;
mod fake_agent;
mod host;
mod membership;
mod removed_manager;
mod untrusted_peers;
