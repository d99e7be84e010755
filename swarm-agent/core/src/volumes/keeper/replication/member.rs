//! One volume of the group that a replication copies.

use swarm_model::{
    agent_call::VolumePass,
    assignments::VolumeInfo,
    types::{Generation, Labels, Volume},
};

use crate::volumes::{
    Incoming,
    keeper::{
        index_age::IndexAge,
        job::{Destination, Passed},
    },
    standby::{Slot, SlotState},
};

/// The state of a destination on which a later pass can build.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::volumes::keeper) struct Baseline {
    /// The last pass, if the destination is as that has left it, and synced. Otherwise 0.
    pub(super) pass: u64,
    /// The fingerprint of the destination's files at the end of a copy.
    pub(super) fingerprint: Option<u64>,
    /// Only of a backup's copy, whose source is this node.
    pub(super) index: IndexAge,
}

#[derive(Debug)]
pub(super) struct Member {
    /// The record at the start of the copy. That of a backup has only name and identifier.
    pub(super) info: VolumeInfo,
    pub(super) destination: Destination,
    pub(super) baseline: Baseline,
    /// The last pass that has arrived whole.
    pub(super) passed: Passed,
    /// The space that the volume takes at its home.
    pub(super) volume_bytes: u64,
    /// The space that the destination takes.
    pub(super) copy_bytes: u64,
    pub(super) journal_bytes: u64,
    pub(super) data_bytes: u64,
    /// The volume's good standby copy on this node.
    pub(super) good: Option<Generation>,
    /// Whether this cycle has marked the slot as incomplete, and not yet as complete.
    pub(super) is_open: bool,
}

impl Member {
    pub(super) fn new(info: VolumeInfo, destination: Destination) -> Self {
        let moving = info.volume.moving.as_ref();
        Self {
            volume_bytes: moving.map_or(0, |moving| moving.total_bytes),
            info,
            destination,
            baseline: Baseline::default(),
            passed: Passed::default(),
            copy_bytes: 0,
            journal_bytes: 0,
            data_bytes: 0,
            good: None,
            is_open: false,
        }
    }

    pub(super) const fn volume(&self) -> &Volume {
        &self.info.volume
    }

    pub(super) fn name(&self) -> &str {
        &self.info.volume.name
    }

    /// The number of its slot, or 0 outside a cycle.
    pub(super) const fn slot(&self) -> u8 {
        match self.destination {
            Destination::StandbySlot(number) => number,
            Destination::Incoming | Destination::BackupCopy => 0,
        }
    }

    /// The cycle of its record, or 0 outside a cycle.
    pub(super) fn cycle(&self) -> u64 {
        let standby = self.volume().standby.as_ref();
        let is_of_cycle = matches!(self.destination, Destination::StandbySlot(_));
        standby
            .filter(|_| is_of_cycle)
            .map_or(0, |standby| standby.cycle)
    }

    pub(super) fn pass(&self, base: u64, is_last: bool) -> VolumePass {
        VolumePass {
            base,
            is_last,
            cycle: self.cycle(),
            slot: self.slot(),
            ..VolumePass::of(self.volume())
        }
    }

    /// The labels that the volume had at the freeze.
    pub(super) fn frozen_labels(&self) -> Labels {
        let frozen = self.passed.frozen.as_ref();
        frozen.map_or_default(|frozen| frozen.labels.clone())
    }

    pub(super) fn incoming(&self, is_complete: bool) -> Incoming {
        Incoming {
            id: self.volume().id.clone(),
            epoch: self.volume().epoch,
            is_complete,
        }
    }

    /// The generation that the passes of its cycle have made so far.
    pub(super) fn generation(&self) -> Generation {
        let volume = self.volume();
        let standby = volume.standby.as_ref();
        let frozen = self.passed.frozen.clone().unwrap_or_default();
        Generation {
            id: volume.id.clone(),
            cycle: self.cycle(),
            group: standby.map_or_default(|standby| standby.group.clone()),
            frozen_at: frozen.at,
            freeze: frozen.length,
            bytes: self.passed.bytes,
            journal_bytes: self.journal_bytes,
            files: self.passed.files,
            directory: frozen.directory,
            arrived: volume.arrived,
        }
    }

    pub(super) fn slot_mark(&self, state: SlotState) -> Slot {
        Slot {
            state,
            generation: self.generation(),
            base: self.baseline.pass,
            fingerprint: self.baseline.fingerprint,
        }
    }
}
