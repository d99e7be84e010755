//! TODO

pub(crate) mod gc;
pub(crate) mod half_open;
pub(crate) mod usage;
