//! The part of volumes' homes that leader, agent and API share: the volumes of a task, the nodes'
//! reports, and the warnings for users.

mod mounts;
mod report;
mod warnings;

pub use mounts::{
    Mounted, followed, is_enabled, is_name, live_tasks, mounted, policy_for, policy_of, prototype,
};
pub use report::{VolumeFact, VolumeReport};
pub use warnings::{of_node as node_warnings, of_task as task_warnings, service_warnings};
