//! TODO

pub(crate) mod port_conflicts;
pub(crate) mod task_counts;
