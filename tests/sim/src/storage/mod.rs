//! A manager's Raft log and snapshots on a simulated disk.

pub(crate) mod disk;
pub(crate) mod log;
pub(crate) mod snapshot;
