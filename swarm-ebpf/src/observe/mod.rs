//! What the programs report: counters, statistics for each service, the ends of a packet, traces
//! with explanations, and captures.

mod capture;
pub mod counters;
pub mod edge_flows;
pub mod ends;
pub mod explain;
pub mod service_stats;
pub mod trace;
