//! TODO

pub(crate) mod global;
pub(crate) mod job;
pub(crate) mod replicated;
