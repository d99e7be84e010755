//! The agent's decisions about volumes.

pub mod adoption;
pub mod backups;
mod home;
pub mod standby;

pub use home::{
    Incoming, LocalCopy, NodeStep, OnDisk, Stamp, Writer, admit, must_wait, node_step, stray_step,
};
