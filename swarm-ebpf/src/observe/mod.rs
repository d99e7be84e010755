pub(crate) mod counters;
pub(crate) mod explain;
pub(crate) mod service_stats;
pub(crate) mod trace;
