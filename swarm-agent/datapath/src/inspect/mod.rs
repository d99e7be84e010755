//! TODO

pub mod connections;
pub(crate) mod drops;
pub(crate) mod dump;
pub mod explain;
pub mod map_usage;
pub mod trace;
