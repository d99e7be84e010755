//! The agent's part of the eBPF data plane. It loads the programs, pins programs and maps, attaches
//! the programs to interfaces and the cgroup, and writes the contents that the planner in
//! `swarm-agent-core` has computed into the maps.
//!
//! ```text
//! planner -> DesiredMaps -> reconcile -> MapStore -> kernel maps (pinned)
//!                                                      ^
//!                                                    programs (attached by pinned links)
//! ```
//!
//! Pinned programs and maps stay in the kernel when this process ends. Traffic continues without an
//! agent, and the next agent takes over without losing a packet.
//!
//! A module imports only from the layers below it:
//!
//! | layer | subject |
//! |---|---|
//! | `datapath`, `trial` | [`DataPath`]: open, apply a plan, sweep, destroy; a trial load |
//! | `inspect` | connections, map dumps, drops and traces, for the `datapath` commands |
//! | `reconcile` | applies a plan to the maps and verifies them |
//! | `conntrack` | expiry and quotas of flows, and their migration to a new table |
//! | `maps`, `programs`, `host` | map access; loading and attaching; features, NICs, SNAT ports |
//! | `bpf` | the BPF file system, bpf(2) and mapped arrays |
//! | `error` | the errors |

mod bpf;
pub mod btf;
mod conntrack;
mod datapath;
mod error;
mod host;
pub mod inspect;
pub mod maps;
mod programs;
pub mod reconcile;
mod trial;

pub use swarm_agent_core::datapath::DesiredMaps;

pub use bpf::bpffs::check_pins;
pub use datapath::{DataPath, DataPathConfig};
pub use error::{DataPathError, StoreError};
pub use host::ethtool::ignores_udp_ports;
pub use host::feature_probe::{Probe, probe};
pub use host::fib_lookup::enable_fib_lookup;
pub use host::lro::{has_large_receive_offload, restore_large_receive_offload};
pub use host::offloads::{disable_tunnel_segmentation, gso_max_size};
pub use host::snat_ports::SnatRange;
pub use host::xdp::{IngressHook, xdp_nics};
pub use inspect::drops::{DroppedPacket, Drops};
pub use inspect::dump::Dump;
pub use inspect::observer::Observer;
pub use maps::bans::BanMaps;
pub use maps::counters::Counters;
pub use maps::flow_table::FlowTable;
pub use maps::grants::{GrantError, GrantMaps, open_servers};
pub use maps::pressure::MapPressure;
pub use maps::ring::Ring;
pub use maps::store::MapStore;
pub use programs::links::{AttachMode, interface_name};
pub use programs::loader::OBJECT;
pub use programs::sizes::CONNTRACK_MAX_RANGE;
pub use programs::tables::link_tables;
pub use reconcile::Reconciler;
pub use reconcile::report::{ApplyReport, Difference, DifferenceKind, VerifyReport};
pub use trial::try_programs;
