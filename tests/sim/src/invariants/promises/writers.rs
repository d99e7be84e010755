//! No two containers write to one directory. No service of the mixed scenario consents to that.

use std::collections::BTreeMap;

use swarm_model::id::NodeId;

use crate::storage::volumes::VolumeDisk;

pub(crate) fn check(disks: &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String> {
    for disk in disks.values() {
        let mut writers = BTreeMap::new();
        for mount in disk.mounts.iter().filter(|mount| mount.is_writable) {
            if let Some(other) = writers.insert(&mount.volume, mount) {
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
