//! The agent's decisions, without I/O: the steps of tasks and volumes, the contents of the eBPF
//! maps, and the checks of the host.
//!
//! A decision is a function of (state, event, now) that returns commands. The agent carries them
//! out and reports outcomes as new events. The crate is `no_std`, so the compiler proves that there
//! is no clock, socket, thread or randomly seeded map inside.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod datapath;
pub mod environment_file;
pub mod findings;
#[cfg(test)]
#[path = "../../../lib/model/src/fixtures.rs"]
mod fixtures;
pub mod host_check;
pub mod host_firewall;
pub mod host_ports;
pub mod host_root;
pub mod ingress;
pub mod network_encryption;
pub mod network_test;
pub mod notifications;
pub mod redaction;
pub mod release;
pub mod secret_drivers;
pub mod sleep;
pub mod volumes;
pub mod worker;
