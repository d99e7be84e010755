//! TODO

pub(crate) mod content;
pub(crate) mod gc;
pub(crate) mod pull;
pub(crate) mod store;
pub(crate) mod unpack;
