//! No two instances of a database write to one directory, nor do two tasks of any slot.

use std::collections::BTreeMap;

use swarm_model::{
    id::NodeId,
    types::{MountKind, Task},
};

use crate::storage::volumes::{Mount, VolumeDisk};

/// The prefix of the services of ordinary stacks, which share their volumes.
pub(crate) const ORDINARY: &str = "o-";
/// The prefix of the services whose mounts the default policy holds at no home.
pub(crate) const EXCEPTION: &str = "x-";

/// Whether the task writes to a directory that is no local volume.
pub(crate) fn has_foreign_directory(task: &Task) -> bool {
    let mut mounts = task.spec.container.mounts.iter();
    mounts.any(|mount| matches!(mount.kind, MountKind::Bind(_)))
}

/// Checks the running containers that have such a directory.
pub(crate) fn check_containers(containers: &[Task]) -> Result<(), String> {
    let mut writers = BTreeMap::new();
    for task in containers {
        if let Some(other) = writers.insert((&task.service, &task.node), task) {
            let (one, other) = (task.container_name(), other.container_name());
            return Err(format!("a bind mount has two writers: {other} and {one}"));
        }
    }
    Ok(())
}

/// Checks the local volumes.
pub(crate) fn check(disks: &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String> {
    for disk in disks.values() {
        let mut writers = BTreeMap::new();
        let is_single = |mount: &&Mount| mount.is_writable && !mount.service.starts_with(EXCEPTION);
        for mount in disk.mounts.iter().filter(is_single) {
            let slot = Some((&mount.service, mount.slot)).filter(|it| it.0.starts_with(ORDINARY));
            if let Some(other) = writers.insert((&mount.volume, slot), mount) {
                return Err(format!(
                    "volume {} has two writers: {}.{}.{} and {}.{}.{}",
                    mount.volume,
                    other.service,
                    other.slot,
                    other.task,
                    mount.service,
                    mount.slot,
                    mount.task
                ));
            }
        }
    }
    Ok(())
}
