//! The agent's part of the eBPF data plane. It loads the programs, pins programs and maps, attaches the programs to interfaces and the
//! cgroup, and writes the contents that the planner in `swarm-core` has computed into the maps.
//!
//! ```text
//! planner -> DesiredMaps -> reconcile -> MapStore -> kernel maps (pinned)
//!                                          ^             ^
//!                              memory, failing (tests)   programs (attached by pinned links)
//! ```
//!
//! Pinned programs and maps stay in the kernel when this process ends. Traffic continues without an agent, and the next agent takes over
//! without losing a packet.

mod bpffs;
pub mod btf;
mod census;
pub mod connections;
pub mod counters;
mod datapath;
mod drivers;
mod error;
pub mod fill;
mod first_release;
mod flows;
pub mod kernel;
mod links;
mod loader;
pub mod memory;
mod orphans;
mod ports;
pub mod probe;
pub mod reasons;
pub mod reconcile;
pub mod report;
mod routes;
pub mod steps;
pub mod store;
mod sys;
pub mod tables;
mod text;
mod turnover;
mod vip_clients;
mod watch;

pub use counters::Counters;
pub use datapath::{DataPath, DataPathConfig, Observer};
pub use drivers::{IngressHook, cards, has_large_receive_offload, longest_send};
pub use error::DataPathError;
pub use links::AttachMode;
pub use ports::SnatRange;
pub use probe::{Probe, probe};
pub use reconcile::Reconciler;
pub use report::{ApplyReport, Crowded, Difference, VerifyReport};
pub use routes::allow_questions;
pub use store::{MapStore, StoreError};
pub use swarm_core::datapath::DesiredMaps;
pub use text::Tables;
pub use watch::{DroppedPacket, Drops};
