//! TODO

mod corruption;
mod crash;
pub(crate) mod fixture;
mod memory;
mod openraft_suite;
mod releases;
