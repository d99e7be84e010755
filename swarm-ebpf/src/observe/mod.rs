//! What the programs report: counters, statistics for each service, and traces with explanations.

pub mod counters;
pub mod explain;
pub mod service_stats;
pub mod trace;
