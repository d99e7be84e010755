//! The engine as a whole: `/info`, `/version`, `/system/df`, `/events` and Prometheus metrics.

pub mod disk_usage;
pub mod events;
pub mod facts;
pub mod info;
pub mod metrics;
