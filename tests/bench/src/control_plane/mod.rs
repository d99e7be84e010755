//! Benchmarks of the managers alone: Raft writes, leader failover, and large swarms.

pub(crate) mod failover;
pub(crate) mod managers;
pub(crate) mod raft;
pub(crate) mod scale;
