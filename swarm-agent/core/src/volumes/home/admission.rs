//! Decides which containers may mount a node's copy of a volume, and when.

use alloc::{format, string::String};

use swarm_model::{
    id::NodeId,
    types::{Volume, VolumeAccess, VolumeData},
};

use super::{NodeStep, OnDisk, current, stamp};

/// Whether a task on `node` may mount the volume, once [`super::node_step`] has changed all it would.
/// Returns the step that has to come first.
pub fn admit(volume: &Volume, node: &NodeId, disk: &OnDisk) -> Result<NodeStep, String> {
    let name = &volume.name;
    let is_home = volume.node == *node;
    let has_name = volume
        .nodes_with_name()
        .any(|id| id == node || id.is_empty());
    if !has_name && volume.nodes().any(|id| id == node) {
        return Ok(NodeStep::Rest); // as on a node without the record
    }
    if volume.is_unconfirmed() {
        return Err(format!(
            "the nodes are asked for a later copy of volume {name}"
        ));
    }
    if stamp(disk).is_some_and(|stamp| stamp.sealed != 0) {
        // Replicas that spread also come to a former home.
        let is_free = !is_home && !volume.policy().requires_home();
        let step = is_free.then_some(NodeStep::SetAside);
        return step.ok_or_else(|| format!("volume {name} is sealed on this node by a move"));
    }
    let may_create =
        volume.data == VolumeData::Expected || disk.removed.as_ref() == Some(&volume.id);
    let has_data = match &disk.copy {
        Some(copy) => {
            let latest = current(volume, disk).filter(|stamp| !stamp.is_outdated(volume));
            copy.has_options || (is_home && latest.is_some())
        }
        None => is_home && may_create,
    };
    // Under `auto` the leader decides which tasks have a copy of their own.
    let needs_data = volume.policy().requires_home()
        || (is_home && volume.waits_for_home() && volume.data != VolumeData::Shared);
    if has_data || !needs_data {
        Ok(NodeStep::Rest)
    } else if volume.data == VolumeData::Shared {
        let home = &volume.hostname;
        Err(format!(
            "volume {name} has driver options on {home}, but not on this node: create it here too"
        ))
    } else {
        Err(format!("this node does not have the data of volume {name}"))
    }
}

/// A container that mounts a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The name of the container.
    pub name: String,
    /// Whether it belongs to a task.
    pub is_task: bool,
    pub is_running: bool,
}

/// Refuses a standalone container, which the managers can neither stop nor move.
pub fn check_only_tasks(volume: &str, users: &[User]) -> Result<(), String> {
    refuse(volume, users.iter().find(|user| !user.is_task))
}

/// Refuses a standalone container, and a task that runs.
pub fn check_no_container(volume: &str, users: &[User]) -> Result<(), String> {
    let found = users.iter().find(|user| !user.is_task || user.is_running);
    refuse(volume, found)
}

fn refuse(volume: &str, user: Option<&User>) -> Result<(), String> {
    match user {
        Some(user) => Err(format!("container {} has volume {volume}", user.name)),
        None => Ok(()),
    }
}

/// A task that writes to a volume.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'w> {
    /// The name of its service.
    pub service: &'w str,
    /// Its slot, or its node.
    pub slot: &'w str,
    /// Whether the managers want it to run.
    pub is_wanted: bool,
}

/// Whether the container of `own` must not start while that of `other` runs. The orchestrators' own
/// wait ends after a minute, and the managers may have forgotten a task that still runs.
///
/// A node gets no record of a volume until the managers know of its copy there.
pub fn must_wait(volume: Option<&Volume>, own: Writer<'_>, other: Writer<'_>) -> bool {
    let is_same_slot = (own.service, own.slot) == (other.service, other.slot);
    let Some(volume) = volume else {
        return is_same_slot && !other.is_wanted;
    };

    let policy = volume.policy();
    let user = volume.user(own.service);
    let Some(user) = user.filter(|it| it.access != VolumeAccess::Unknown) else {
        return is_same_slot && policy.admits_one_writer();
    };
    if is_same_slot {
        return user.access != VolumeAccess::Shared;
    }
    match volume.user(other.service) {
        Some(known) if other.is_wanted => user.waits_for(known, policy),
        Some(known) if known.is_active => user.excludes(known, policy),
        // A removed service may be this one under another name and command.
        Some(_) | None => !other.is_wanted && user.access != VolumeAccess::Shared,
    }
}
