//! What the `swarm-agent datapath` commands and the metrics read from a running data path.

pub mod capture;
pub mod connections;
pub(crate) mod drops;
pub(crate) mod dump;
pub mod explain;
pub mod map_usage;
pub(crate) mod observer;
pub mod trace;
