//! Standalone containers: those of `docker run`, which belong to no task. `containers` has their
//! lifecycle, and calls `networks` for their addresses, ports and names.

pub(crate) mod containers;
pub(crate) mod networks;
