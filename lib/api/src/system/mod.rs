//! The engine as a whole: `/info`, `/version`, `/system/df`, `/events` and Prometheus metrics.

pub mod decision_events;
pub mod disk_usage;
pub mod event_history;
pub mod events;
pub mod facts;
pub mod info;
pub mod metrics;
