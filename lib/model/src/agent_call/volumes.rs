//! What managers and the targets of moves ask a node about its volumes.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::{id::VolumeId, types::Volume};

/// A pass of a move or of a standby's cycle, as its target asks for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumePass {
    pub name: String,
    pub id: VolumeId,
    /// The epoch of the move.
    pub epoch: u64,
    /// The copier's number of the last pass that the target has whole, or 0.
    pub base: u64,
    /// Whether the source must be sealed, or in a cycle frozen.
    pub is_last: bool,
    /// The cycle, or 0 in a move.
    pub cycle: u64,
    /// The slot that the target of a cycle writes.
    pub slot: u8,
}

impl VolumePass {
    /// The first pass of a move.
    pub fn of(volume: &Volume) -> Self {
        Self {
            name: volume.name.clone(),
            id: volume.id.clone(),
            epoch: volume.epoch,
            ..Self::default()
        }
    }
}

/// A named volume of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    pub name: String,
    /// The space that it takes. 0 if it has driver options.
    pub bytes: u64,
    pub is_sealed: bool,
    pub has_options: bool,
}
