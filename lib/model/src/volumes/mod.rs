//! The part of volumes' homes that leader, agent and API share: the volumes of a task, the nodes'
//! reports, and the warnings for users.

mod inherited;
mod mounts;
mod program;
mod report;
mod shrinkage;
mod uncovered;
mod user;
mod warnings;

pub use inherited::{
    anonymous_mount, has_mounts, inherited_mounts, is_anonymous, put_mount, with_inherited_mounts,
};
pub use mounts::{
    MAX_TRACKED_REPLICAS, Mounted, followed, follows_at_rest, is_name, live_tasks, mounted,
    policy_for, policy_of, prototype,
};
pub use program::{kind_of_command, kind_of_task, tunes_image_command};
pub use report::{VolumeFact, VolumeReport};
pub use shrinkage::shrinkage;
pub use uncovered::{
    has_local_device, image_volume, is_host_directory, is_stateless, is_volatile, local_data,
    local_source,
};
pub use user::{replaced_by, user_of};
pub use warnings::{
    of_copies as copies_warning, of_node as node_warnings, of_task as task_warnings,
    service_warnings, spec_warnings,
};
