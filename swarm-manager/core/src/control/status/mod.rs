//! Status that is computed for each response and never stored.

pub(crate) mod ejections;
pub(crate) mod problems;
pub(crate) mod task_counts;
pub(crate) mod volumes;
