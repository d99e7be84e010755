//! TODO

pub mod disk_usage;
pub mod events;
pub mod facts;
pub mod info;
pub mod metrics;
