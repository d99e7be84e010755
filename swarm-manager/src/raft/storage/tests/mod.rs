//! Tests of the state directory as a whole: crashes, corruption, memory use and earlier releases.

mod corruption;
mod crash;
pub(crate) mod fixture;
pub(super) mod memory;
mod openraft_suite;
mod releases;
