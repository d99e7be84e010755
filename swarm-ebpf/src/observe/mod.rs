//! What the programs report: counters, statistics for each service, the ends of a packet, and traces
//! with explanations.

pub mod counters;
pub mod edge_flows;
pub mod ends;
pub mod explain;
pub mod service_stats;
pub mod trace;
