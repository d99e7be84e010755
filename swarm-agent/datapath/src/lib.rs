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

mod bpf;
mod conntrack;
mod datapath;
mod error;
pub mod host;
pub mod inspect;
pub mod maps;
mod programs;
pub mod reconcile;
mod upgrade;

pub use datapath::{DataPath, DataPathConfig, Observer};
pub use error::DataPathError;
pub use host::feature_probe::{Probe, probe};
pub use host::fib_lookup::allow_questions;
pub use host::snat_ports::SnatRange;
pub use host::xdp::{IngressHook, cards, has_large_receive_offload, longest_send};
pub use inspect::drops::{DroppedPacket, Drops};
pub use inspect::dump::Tables;
pub use maps::counters::Counters;
pub use maps::store::{MapStore, StoreError};
pub use programs::links::AttachMode;
pub use reconcile::Reconciler;
pub use reconcile::report::{ApplyReport, Crowded, Difference, VerifyReport};
pub use swarm_core::datapath::DesiredMaps;
