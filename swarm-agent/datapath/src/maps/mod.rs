//! TODO

pub mod counters;
pub mod fake;
pub mod kernel;
pub(crate) mod lru_counters;
pub mod store;
pub mod tables;
