//! Whole clusters in one thread, on virtual time, with faults by seed: the managers' own consensus
//! (`swarm_manager_replica`), core and its worker steps, on simulated hosts, disks and networks.
//!
//! ```text
//!   clients ─► requests ─► manager (node, drive, write) ─► transport ─► other managers
//!                              │  log, state machine ─► disk (loses what was not synced)
//!   nemesis breaks all of it   └─► session ─► worker and volumes on each host
//!                       history (what really happened) ─► invariants, one per file
//! ```
//!
//! The same seed gives the same run, event by event. [`run`] is one run: set-up, faults, healing,
//! rest.
//!
//! The layers, each of which imports only those after it: `scenarios`, `cluster`, `invariants`,
//! `storage` and `network`, `env` and `raft_types`, `runtime`.

mod cluster;
mod env;
mod invariants;
mod network;
pub(crate) mod raft_types;
mod runtime;
mod scenarios;
mod storage;

pub use env::{Feature, Sabotage};
pub use invariants::moves_end::Moves;
pub use scenarios::large_service::a_small_service_beside_a_huge_one;

pub use scenarios::concurrent_membership::{
    a_demotion_during_a_join, a_leave_during_writes_to_its_node,
};
pub use scenarios::run::{Options, Outcome, has_volumes, run};
pub use scenarios::scheduling::stacks::ordinary_stacks;
pub use scenarios::settings::changing_settings;
pub use scenarios::slow_disks::{failover_with_round_trips_of, failover_with_syncs_of};
pub use scenarios::suspended_managers::suspended_managers;
