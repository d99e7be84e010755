//! No acknowledged write to a volume is lost: the recorded home has all of them, and so has every
//! copy that a container has mounted. A write is acknowledged when its task has synced it.

use std::collections::BTreeMap;

use swarm_agent_core::volumes::Stamp;
use swarm_model::{id::NodeId, store::Store};

use crate::storage::volumes::{Content, VolumeDisk, Writes};

/// The acknowledged writes of each volume.
pub(crate) type Acknowledged = BTreeMap<String, Writes>;

/// Checks the disks of all hosts against the committed state.
pub(crate) fn check(
    acknowledged: &Acknowledged,
    store: &Store,
    disks: &BTreeMap<&NodeId, &VolumeDisk>,
) -> Result<(), String> {
    for (name, writes) in acknowledged {
        let has_all = |content: &Content| writes.is_subset(&content.visible);
        let volume = store.volume(name);
        let volume = volume.ok_or_else(|| format!("volume {name} has data, but no record"))?;
        // What an earlier move has left at the home is never used again.
        let is_current = |stamp: &Stamp| stamp.arrived >= volume.arrived;
        let in_copy = |disk: &VolumeDisk| {
            let copy = disk.copies.get(name);
            copy.is_some_and(|it| it.stamp.as_ref().is_none_or(is_current) && has_all(&it.content))
        };
        // Between the commit of a move and the rename, the data is in the staging directory.
        let in_staging = |disk: &VolumeDisk| {
            let staging = disk.staging.get(name);
            staging.is_some_and(|it| it.incoming.is_complete && has_all(&it.content))
        };
        for (node, disk) in disks {
            let is_needed = disk.is_mounted(name) || (**node == volume.node && !in_staging(disk));
            if is_needed && !in_copy(disk) {
                return Err(format!(
                    "volume {name} has lost acknowledged writes on node {node}"
                ));
            }
        }
    }
    Ok(())
}
