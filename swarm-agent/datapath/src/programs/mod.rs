//! TODO

pub(crate) mod links;
pub(crate) mod loader;
