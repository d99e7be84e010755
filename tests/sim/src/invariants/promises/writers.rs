//! No two instances of a database write to one directory, nor do two tasks of any slot.

use std::collections::BTreeMap;

use swarm_model::id::NodeId;

use crate::storage::volumes::VolumeDisk;

/// The prefix of the services of ordinary stacks, which share their volumes.
pub(crate) const ORDINARY: &str = "o-";

pub(crate) fn check(disks: &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String> {
    for disk in disks.values() {
        let mut writers = BTreeMap::new();
        for mount in disk.mounts.iter().filter(|mount| mount.is_writable) {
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
