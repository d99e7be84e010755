//! The tasks of a lost host get another node within Docker's 15 seconds, if they have a current copy
//! or no volume that exists once. A new volume waits for no lost host.

use std::{collections::BTreeMap, time::Duration};

use swarm_agent_core::volumes::standby::SlotState;
use swarm_model::{id::NodeId, store::Store, types::Task, volumes::mounted};

use super::{data::QUIET, opt_out::NONE, suspicions::BYSTANDER, writers::EXCEPTION};
use crate::storage::volumes::VolumeDisk;

/// The time from a host's last heartbeat to the assignment.
pub(crate) const LIMIT: Duration = Duration::from_secs(15);
/// The time from the creation of a service with a new volume to the assignment.
pub(crate) const NEW_VOLUME_LIMIT: Duration = Duration::from_secs(2);

/// Whether the task would have to fail over if its host were lost now.
pub(crate) fn is_due(task: &Task, disks: &BTreeMap<&NodeId, &VolumeDisk>) -> bool {
    let service = &task.service_annotations.name;
    if mounted(task).iter().any(|mount| mount.name == QUIET) {
        return has_current_copy(&task.node, disks);
    }
    service == BYSTANDER || (service.starts_with(EXCEPTION) && service != NONE)
}

/// Checks that the managers know a copy to be current if it is. After a restore of the swarm that takes
/// another cycle, which failed ones may delay.
pub(crate) fn check_copy_is_known(
    store: &Store,
    disks: &BTreeMap<&NodeId, &VolumeDisk>,
) -> Result<(), String> {
    let is_unknown = store.volume(QUIET).is_some_and(|volume| {
        volume.current_copy().is_none() && has_current_copy(&volume.node, disks)
    });
    (!is_unknown).ok_or_else(|| format!("the current copy of volume {QUIET} counts as stale"))
}

fn has_current_copy(home: &NodeId, disks: &BTreeMap<&NodeId, &VolumeDisk>) -> bool {
    let Some(own) = disks.get(home).and_then(|disk| disk.copies.get(QUIET)) else {
        return false;
    };
    let data = own.stamp.as_ref().map(|stamp| &stamp.id);

    let others = disks.iter().filter(|(node, _)| **node != home);
    let mut slots = others.flat_map(|(_, disk)| &disk.standby);
    slots.any(|((name, _), (slot, content))| {
        name == QUIET
            && slot.state == SlotState::Complete
            && Some(&slot.generation.id) == data
            && content.visible == own.content.visible
    })
}

/// Checks that a slot of a service has a task on another node than `lost`.
pub(crate) fn check(store: &Store, service: &str, slot: u64, lost: &NodeId) -> Result<(), String> {
    let found = store.service_by_name(service).into_iter();
    let tasks = found.flat_map(|service| store.tasks_of_service(&service.id));
    let wanted: Vec<&Task> = tasks
        .filter(|task| task.slot == slot && task.is_wanted())
        .collect();
    if (wanted.iter()).any(|task| !task.node.is_empty() && task.node != *lost) {
        return Ok(());
    }

    let errors: Vec<&String> = wanted.iter().map(|task| &task.status.err).collect();
    Err(format!(
        "{service}.{slot} waits too long for a lost host: {errors:?}"
    ))
}
