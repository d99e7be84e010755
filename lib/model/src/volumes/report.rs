//! A node's report about a volume.

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::{CycleFault, Generation, Volume, Watch};
use crate::{id::VolumeId, types::Labels};

/// A node's report about a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    /// See [`Volume::name`].
    pub name: String,
    /// See [`Volume::id`].
    pub id: VolumeId,
    /// The epoch in which the node has seen the fact. A report of another one is ignored.
    pub epoch: u64,
    /// The fact.
    pub fact: VolumeFact,
}

impl VolumeReport {
    /// A report about the volume as it was assigned.
    pub fn of(volume: &Volume, fact: VolumeFact) -> Self {
        Self {
            name: volume.name.clone(),
            id: volume.id.clone(),
            epoch: volume.epoch,
            fact,
        }
    }
}

/// What a node has found or done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeFact {
    /// It has the data.
    Present,
    /// It does not have the data.
    Absent,
    /// The operator has removed the volume there.
    Removed,
    /// Its volume has driver options.
    Shared,
    /// A move or failover that the managers do not know has left its copy behind.
    Blocked,
    /// The source of a move can send the volume.
    Measured {
        /// The space that it takes.
        bytes: u64,
        /// Its labels.
        labels: Labels,
    },
    /// The target has covered so many bytes in this pass.
    Progress(u64),
    /// The target is ready for the last pass. The one before has taken this long.
    Copied(Duration),
    /// The source's seal is on its disk.
    Sealed,
    /// The last pass is on the target's disk.
    Synced,
    /// The source or the target gives up.
    Failed(String),
    /// A former home no longer has its sealed copy, or has marked its replaced one.
    Deleted,
    /// The standby copy that it has complete for the whole group.
    Standby(Generation),
    /// The target of a standby's cycle has ended it.
    CycleEnded {
        /// The cycle.
        cycle: u64,
        /// The cycle's error, or empty.
        error: String,
        /// The kind of that error.
        fault: CycleFault,
    },
    /// The home's knowledge of the changes of a volume that it watches.
    Watched(Watch),
    /// A former home has writes that the automatic promotion lacks.
    Diverged,
    /// The home's stamp has this [`Volume::checkpoint`].
    Checkpointed(u64),
    /// The home's stamp is behind [`Volume::confirmed_checkpoint`].
    Outdated,
    /// The reply to a [`crate::types::Recheck`].
    Rechecked {
        /// The epoch in which the node has last become the home, or 0.
        epoch: u64,
        /// Whether a move has sealed its copy.
        is_sealed: bool,
        /// Whether a failover has left its copy behind.
        is_abandoned: bool,
    },
}

impl VolumeFact {
    /// Whether it concerns only the volume's standby copy.
    pub const fn is_of_standby(&self) -> bool {
        matches!(
            self,
            Self::Standby(_) | Self::CycleEnded { .. } | Self::Watched(_)
        )
    }
}
