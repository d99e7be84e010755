//! TODO

pub(crate) mod archive;
pub(crate) mod convert;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod stats;
