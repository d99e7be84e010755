//! No two instances of a database write to one directory, nor do two tasks of any slot. That also
//! holds for a share while an agent is stopped, but not across a partition.

use std::collections::{BTreeMap, BTreeSet};

use swarm_model::{
    id::{NodeId, TaskId},
    store::Store,
    types::{Availability, MountKind, Node, NodeState, Task},
};

use crate::storage::volumes::{Mount, VolumeDisk};

/// The prefix of the services of ordinary stacks, which share their volumes.
pub(crate) const ORDINARY: &str = "o-";
/// The prefix of the services whose mounts the default policy holds at no home.
pub(crate) const EXCEPTION: &str = "x-";
/// The service with a volume on NFS, and that volume.
pub(crate) const SHARE: &str = "x-share";

/// Whether the task writes to a directory that is no local volume.
pub(crate) fn has_foreign_directory(task: &Task) -> bool {
    let mut mounts = task.spec.container.mounts.iter();
    task.service_annotations.name == SHARE
        || mounts.any(|mount| matches!(mount.kind, MountKind::Bind(_)))
}

/// The writers of bind mounts and shares.
#[derive(Debug, Default)]
pub(crate) struct ForeignWriters {
    /// The tasks that no manager could know to be running: they were cut off, or forgotten in a
    /// restore, or the operator has declared them ended. Another node may write to their share.
    excused: BTreeSet<TaskId>,
}

impl ForeignWriters {
    pub(crate) fn excuse<'t>(&mut self, tasks: impl Iterator<Item = &'t Task>) {
        let writers = tasks.filter(|task| task.service_annotations.name == SHARE);
        self.excused.extend(writers.map(|task| task.id.clone()));
    }

    /// Checks the running containers that have such a directory.
    pub(crate) fn check(&mut self, store: &Store, containers: &[Task]) -> Result<(), String> {
        let is_declared_ended = |node: &&Node| {
            node.spec.availability == Availability::Drain && node.status.state != NodeState::Ready
        };
        for node in store.nodes().filter(is_declared_ended) {
            self.excuse(store.tasks_of_node(&node.id));
        }

        let mut writers = BTreeMap::new();
        for task in containers
            .iter()
            .filter(|task| !self.excused.contains(&task.id))
        {
            let service = &task.service_annotations.name;
            let host = (service != SHARE).then_some(&task.node);
            if let Some(other) = writers.insert((service, host), task) {
                let (one, other) = (task.container_name(), other.container_name());
                return Err(format!(
                    "the directory of {service} has two writers: {other} and {one}"
                ));
            }
        }
        Ok(())
    }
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
