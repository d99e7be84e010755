//! The Raft part of a manager: it applies entries to the store, leads, writes, joins and leaves.
//! The manager binary runs this code with an encrypted disk and gRPC. The simulator in `tests/sim`
//! runs the same code with simulated disks, networks and time.
//!
//! ```text
//!   calls ─► write ─► node ─► openraft ─► log ─► LogDisk
//!              ▲       ▲         └─► state_machine ─► Snapshots
//!            drive ────┘ the leader's loop; decides with swarm_manager_core::leader
//! ```
//!
//! Time, sleeps and random numbers come from the [`Platform`]. Where code waits for several things
//! at once, it checks them in a fixed order (`biased`), because a simulated run must be repeatable.
#![forbid(unsafe_code)]

mod admission;
pub mod appends;
mod backoff;
pub mod batches;
pub mod compaction;
pub mod drive;
mod lease;
mod links;
mod log;
pub mod messages;
mod node;
mod platform;
pub mod snapshot_encoding;
mod state_machine;
mod store;
pub mod timers;
pub mod timing;
pub mod types;

pub use admission::Message;
pub use backoff::ElectionBackoff;
pub use links::Links;
pub use log::{LogDisk, LogEnds, LogStore};
pub use node::compatibility::check as check_compatibility;
pub use node::join::new_raft_id;
pub use node::write::{Written, write};
pub use node::{Leadership, RaftNode, config};
pub use platform::{Platform, Raft, SnapshotOf};
pub use state_machine::{Builder, Snapshots, StateMachine};
pub use store::{Applied, SharedStore};
