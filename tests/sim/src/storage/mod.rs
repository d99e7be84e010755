//! Simulated disks: a manager's Raft log and snapshots, and a host's volumes.

pub(crate) mod disk;
pub(crate) mod log;
pub(crate) mod snapshot;
pub(crate) mod volumes;
