//! With `keep` or `move`, at most one node has a copy of a volume that a container can write to,
//! and no two tasks of a service have it at once without consent. A copy without a seal counts as
//! writable, because any container can mount it.

use std::collections::BTreeMap;

use swarm_model::id::NodeId;

use crate::storage::volumes::VolumeDisk;

/// The services that consent to several writers, because they share a volume.
pub(crate) const CONSENTING: [&str; 2] = ["v-app", "v-archiver"];

/// Checks the disks of all hosts, also of those that are off.
pub(crate) fn check(disks: &BTreeMap<&NodeId, &VolumeDisk>) -> Result<(), String> {
    let (mut writable, mut writers) = (BTreeMap::new(), BTreeMap::new());
    for (node, disk) in disks {
        for (name, copy) in &disk.copies {
            if (!copy.is_sealed() || disk.is_mounted(name))
                && let Some(other) = writable.insert(name, node)
            {
                return Err(format!(
                    "volume {name} is writable on node {other} and on node {node}"
                ));
            }
        }
        for mount in &disk.mounts {
            let (name, service) = (&mount.volume, &mount.service);
            if !CONSENTING.contains(&service.as_str())
                && let Some(other) = writers.insert((name, service), mount)
            {
                return Err(format!(
                    "volume {name} has two writers: {service}.{}.{} and {service}.{}.{}",
                    other.slot, other.task, mount.slot, mount.task
                ));
            }
        }
    }
    Ok(())
}
