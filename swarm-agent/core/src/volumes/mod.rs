//! The agent's decisions about volumes. [`keeper::Keeper`] is the step machine that makes a node's
//! disk follow the leader's records, and runs moves, standby copies and the copies for backups. The
//! crate `swarm-agent-volumes` executes its jobs, and so does the simulator.
//!
//! | module | decides |
//! |---|---|
//! | [`keeper`] | the order of all steps, with the help of the next three modules |
//! | `home` | the next change of a node's own copy, and whether a task may mount it |
//! | [`standby`] | which slot of a standby copy is good, spare or to be given up |
//! | [`room`] | whether a disk has room for a copy |
//! | [`backups`] | the snapshots that expire, and those of a restore |
//! | [`adoption`] | which copy `volume adopt` takes |

pub mod adoption;
pub mod backups;
mod home;
pub mod keeper;
pub mod room;
pub mod standby;

pub use home::{
    Incoming, LocalCopy, NodeStep, OnDisk, Stamp, User, Writer, admit, check_no_container,
    check_only_tasks, must_wait, node_step, stray_step,
};
