//! Benchmarks of the managers alone: Raft writes, leader failover, large swarms and cron jobs.

pub(crate) mod cron;
pub(crate) mod failover;
pub(crate) mod managers;
pub(crate) mod raft;
pub(crate) mod scale;
