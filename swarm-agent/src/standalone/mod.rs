//! Standalone containers: those of `docker run`, which belong to no task.

pub(crate) mod networks;
