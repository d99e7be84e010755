//! Every decision of the orchestrator, without I/O.
//!
//! ```text
//!   events (commands of users, reports of agents, time)  ─►  swarm-core  ─►  changes (Raft), assignments, map contents
//! ```
//!
//! A decision is a function of (state, event, now) that returns changes or commands; the shells in
//! `swarm-manager` and `swarm-agent` carry them out and report outcomes as new events. The crate is
//! `no_std`: there is no clock, socket, thread or randomly seeded map inside, and the compiler
//! proves it.
//!
//! Modules import only from their own row and the rows below it:
//!
//! | layer | modules |
//! |---|---|
//! | leader's loop, agent | `leader`, `worker`, `datapath`, `network_encryption`, `network_plugins`, `network_test`, `host_check`, `host_firewall`, `local_images`, `secret_drivers` |
//! | requests and sessions | `author`, `control`, `dispatch`, `agent_call` |
//! | controllers | `orchestrator`, `volume_moves`, `scheduler`, `volumes`, `allocator`, `ca`, `log_compaction` |
//! | rules of specs | `devices`, `drivers`, `feature_level`, `constraint`, `labels`, `logs`, `spec_templates` |
//! | helpers | `bans`, `matrix`, `standalone`, `template`, `limits`, `network_options`, `sub_interface`, `image_reference`, `byte_size`, `go_duration`, `spelling`, `error` |
//! | replicated state | `store`, `model`, `autolock`, `id`, `time`, `hash` |
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod agent_call;
pub mod allocator;
pub mod author;
pub mod autolock;
pub mod backoff;
pub mod bans;
pub mod byte_size;
pub mod ca;
pub mod constraint;
pub mod control;
pub mod datapath;
pub mod devices;
pub mod dispatch;
pub mod drivers;
mod error;
pub mod feature_level;
pub mod go_duration;
mod hash;
pub mod host_check;
pub mod host_firewall;
pub mod id;
pub mod image_reference;
pub mod import;
pub mod labels;
pub mod leader;
pub mod limits;
pub mod local_images;
pub mod log_compaction;
pub mod logs;
pub mod matrix;
pub mod model;
pub mod network_encryption;
pub mod network_options;
pub mod network_plugins;
pub mod network_test;
pub mod orchestrator;
pub mod scheduler;
pub mod secret_drivers;
pub mod spec_templates;
pub mod spelling;
pub mod standalone;
pub mod store;
pub mod sub_interface;
pub mod template;
#[cfg(test)]
mod testing;
pub mod time;
mod volume_moves;
pub mod volumes;
pub mod worker;
