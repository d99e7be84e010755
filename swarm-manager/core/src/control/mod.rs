//! The control API: each user request is checked against the store and becomes a transaction or an
//! error. The error texts are Docker's, because people and scripts know them. There is one module
//! for each kind of object; `validate` checks specs, and `status` computes what responses show
//! beyond the stored objects. The leader allocates addresses and schedules tasks after the
//! transaction is committed.

mod backups;
mod ban;
mod bootstrap;
mod cluster;
mod deployment;
pub(crate) mod differences;
mod file_versions;
mod network;
mod node;
mod rebalance;
mod releases;
mod service;
mod user;
mod validate;
mod volume;

use swarm_model::{
    error::{Code, ControlError},
    types::{Meta, Version},
};

pub use backups::{backup_report, change_backups, recover, take_backup_outcome};
pub use ban::change_bans;
pub use bootstrap::{InitRequest, bootstrap};
pub use cluster::{ClusterUpdate, RootChange, update_cluster};
pub use data_path_port::change_data_path_port;
pub use deployment::{Deployer, DeploymentStep, check_token, plan_token, stack_of};
pub use file_versions::{deploy_file, rotate_file};
pub use network::{create_network, remove_network};
pub use node::quorum::check_quorum_without;
pub use node::raft_members::{
    MemberFix, RaftMember, UnreadableMember, member_fixes, remove_unjoined_node,
};
pub use node::restore::restore;
pub use node::{NewNode, add_node, force_new_cluster, remove_node, set_manager, update_node};
pub use rebalance::{preview_rebalance, request_rebalance};
pub use releases::{
    Rollback, close_release, open_release, record_releases, restored_spec, service_history,
    stack_history, stack_rollback,
};
pub use secrets_configs::{create_file, remove_file, update_file};
pub use service::{create_service, remove_service, update_service, wake_service};
pub use status::ejections::Ejections;
pub use status::problems::{Observations, SLOW_SYNC, findings};
pub use status::task_counts::{TaskCounts, shown_task, task_counts};
pub use status::volumes::with_volume_moves;
pub use user::{
    USER_CERTIFICATE_LIFETIME, authenticate, check_user, compare_secret, create_user, remove_user,
    renew_user, server_names, update_user, user_root,
};
pub use volume::{change_volume, other_home, standby_source, volume_source};

/// Refuses a request that was made from an older specification than the current one.
fn check_version(seen: Version, current: Meta) -> Result<(), ControlError> {
    if current.has_spec_of(seen) {
        Ok(())
    } else {
        Err(ControlError::new(Code::Aborted, "update out of sequence"))
    }
}

mod data_path_port;
mod secrets_configs;
mod status;
#[cfg(test)]
mod tests;
