//! Requests of users. Each is checked against the store and becomes a transaction or a refusal. The texts are Docker's, because
//! people and scripts know them. Placement and addresses are not decided here: the leader's controllers do that after the
//! transaction is committed.

mod bootstrap;
mod cluster;
mod conflict;
mod counts;
mod error;
mod file;
mod held_ports;
mod lookup;
mod members;
mod name_files;
mod network;
mod node;
mod ports;
mod preview;
mod quorum;
mod restore;
mod service;
mod sizes;
mod skew;
mod validate;

pub use bootstrap::{InitRequest, bootstrap};
pub use cluster::{ClusterUpdate, RootChange, TokenRotation, update_cluster};
pub use counts::{TaskCounts, shown_task, task_counts};
pub use error::{Code, ControlError, NO_LEADER, Reason};
pub use file::{create_file, remove_file, update_file};
pub use held_ports::{HeldPorts, port_warnings, with_held_ports};
pub use lookup::{find_file, find_network, find_network_among, find_node, find_service, find_task};
pub use members::{MemberFix, RaftMember, UnreadableMember, forget_newcomer, member_fixes};
pub use network::{create_network, remove_network};
pub use node::{NewNode, add_node, force_new_cluster, remove_node, set_manager, update_node};
pub use preview::{PlacedTasks, Preview, RefusedNodes, preview_service};
pub use quorum::check_quorum_without;
pub(crate) use restore::is_awaited;
pub use restore::{REJOIN_GRACE, restore};
pub use service::{create_service, remove_service, update_service};
pub use skew::check_clock;

use crate::model::{Meta, Version};

/// Refuses a request that was made from an older specification than the current one.
fn check_version(seen: Version, current: Meta) -> Result<(), ControlError> {
    if current.has_spec_of(seen) {
        Ok(())
    } else {
        Err(ControlError::new(Code::Aborted, "update out of sequence"))
    }
}

#[cfg(test)]
mod tests;
