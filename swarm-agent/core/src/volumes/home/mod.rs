//! What a node does with its copy of a volume: a function of the assigned record and of the disk.
//! The agent repeats it until a step changes nothing on the disk, so it can be killed at any point.

mod admission;

use serde::{Deserialize, Serialize};
use swarm_model::{
    id::{NodeId, VolumeId},
    types::{Labels, MovePhase, OtherCopy, Volume, VolumeData},
    volumes::VolumeFact,
};

pub use self::admission::{User, Writer, admit, check_no_container, check_only_tasks, must_wait};
use super::standby::{self, Slots};

/// The file beside a volume's data that says which data it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stamp {
    /// See [`Volume::id`].
    pub id: VolumeId,
    /// The epoch of the move that brought this copy, or 0.
    pub arrived: u64,
    /// The epoch of the move that has sealed it, or 0. No container can mount a sealed copy.
    pub sealed: u64,
    /// Whether a prune leaves it alone.
    pub is_kept: bool,
    /// Whether `volume adopt` has chosen another copy. Only another adoption brings it back.
    pub is_replaced: bool,
    /// The epoch in which the node became the home. A restored swarm takes the latest copy.
    pub epoch: u64,
    /// Whether it is one of [`Volume::other_copies`].
    pub is_abandoned: bool,
    /// Whether a disk was mounted on its directory. Without that disk the data is missing.
    pub is_mount_point: bool,
    /// See [`Volume::checkpoint`]. An agent of 0.6.0 has written none.
    pub checkpoint: Option<u64>,
}

impl Stamp {
    /// Whether the disk was put back to a state from before the last confirmed checkpoint.
    fn is_outdated(&self, volume: &Volume) -> bool {
        let is_behind = self.checkpoint.is_some() && self.checkpoint < volume.confirmed_checkpoint;
        is_behind && volume.has_checkpoints()
    }

    /// The data that is gone if the operator removes this copy. One that the swarm has left is not
    /// the data.
    pub fn data(&self) -> Option<&VolumeId> {
        Some(&self.id).filter(|id| !id.is_empty() && self.sealed == 0 && !self.is_abandoned)
    }
}

/// What a node has under the name of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OnDisk {
    /// The volume itself.
    pub copy: Option<LocalCopy>,
    /// What a move has copied to this node so far.
    pub incoming: Option<Incoming>,
    /// The identifier of the data that `volume rm` has removed last.
    pub removed: Option<VolumeId>,
    /// The volume's standby copies.
    pub standby: Slots,
    /// The number of the restore that has fetched a whole snapshot for it.
    pub restored: Option<u64>,
}

impl OnDisk {
    /// The node's copy, if that is the volume's data.
    pub fn data(&self, volume: &Volume) -> Result<&LocalCopy, &'static str> {
        let latest = stamp(self).filter(|stamp| !stamp.is_outdated(volume));
        let is_data = latest.and_then(Stamp::data) == Some(&volume.id);
        let copy = self.copy.as_ref().filter(|_| is_data);
        copy.ok_or("it does not have the data")
    }
}

/// A volume on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalCopy {
    /// `None` if the swarm has never recorded it.
    pub stamp: Option<Stamp>,
    /// Whether it has no files.
    pub is_empty: bool,
    /// Whether it has driver options, or belongs to a plugin.
    pub has_options: bool,
    /// Whether the operator has mounted a disk on its directory.
    pub is_mount_point: bool,
    /// The labels of the volume.
    pub labels: Labels,
}

/// The staging directory of a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incoming {
    /// See [`Volume::id`].
    pub id: VolumeId,
    /// The epoch of the move.
    pub epoch: u64,
    /// Whether the last pass is on the disk. Nothing is written to the directory from then on.
    pub is_complete: bool,
}

/// The next thing to do. Changes of the disk must survive a power cut before the next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeStep {
    /// Nothing.
    Rest,
    /// Report this.
    Report(VolumeFact),
    /// Measure the volume, and report [`VolumeFact::Measured`].
    Measure,
    /// Copy from the source into the staging directory. After the last pass, mark it as complete.
    Copy {
        /// Whether the source is sealed.
        is_last: bool,
    },
    /// Write the stamp of the copy, and forget [`OnDisk::removed`].
    Write(Stamp),
    /// Create an empty volume with this stamp.
    Create(Stamp),
    /// Give the staging directory the volume's name, with this stamp.
    Install(Stamp),
    /// Give this slot of the standby the volume's name, with this stamp.
    Promote(u8, Stamp),
    /// Give the fetched snapshot the volume's name, with this stamp.
    InstallRestored(Stamp),
    /// Take the step [`Self::SetAside`] once no container runs with the copy.
    SetAsideUnused,
    /// Once no container runs with the copy, delete it if it has this fingerprint, and otherwise
    /// report [`VolumeFact::Diverged`].
    Compare(u64),
    /// Give the copy another name.
    SetAside,
    /// Delete the copy once no task runs with it. If a standalone container has it, only report
    /// [`VolumeFact::Deleted`].
    DeleteUnused,
    /// Delete the copy.
    Delete,
    /// Make the staging directory a volume of another name.
    SetAsideIncoming,
    /// Delete the staging directory.
    DeleteIncoming,
}

impl NodeStep {
    /// Whether the step is a change of the disk that needs no further check.
    pub const fn changes_disk(&self) -> bool {
        !matches!(
            self,
            Self::Rest
                | Self::Report(_)
                | Self::Measure
                | Self::Copy { .. }
                | Self::SetAsideUnused
                | Self::DeleteUnused
                | Self::Compare(_)
        )
    }

    /// Whether the step renames or deletes the staging directory.
    pub const fn takes_staging(&self) -> bool {
        matches!(
            self,
            Self::Install(_) | Self::SetAsideIncoming | Self::DeleteIncoming
        )
    }
}

/// What to do with a staging directory that no assigned move has. A complete one may have been
/// committed.
pub fn stray_step(disk: &OnDisk) -> NodeStep {
    match &disk.incoming {
        Some(incoming) if incoming.is_complete => NodeStep::SetAsideIncoming,
        Some(_) => NodeStep::DeleteIncoming,
        None => NodeStep::Rest,
    }
}

/// The next step of `node` for an assigned volume.
pub fn node_step(volume: &Volume, node: &NodeId, disk: &OnDisk) -> NodeStep {
    let moving = volume.moving.as_ref().filter(|it| it.target == *node);
    if let Some(incoming) = &disk.incoming {
        let is_of = |epoch| incoming.id == volume.id && incoming.epoch == epoch;
        let may_be_home = volume.node == *node || volume.node.is_empty();
        let is_committed = may_be_home && incoming.is_complete && is_of(volume.arrived);
        if is_committed && current(volume, disk).is_none() {
            return install(volume, disk);
        }
        if moving.is_none() || !is_of(volume.epoch) {
            return stray_step(disk);
        }
    }
    if volume
        .recheck
        .as_ref()
        .is_some_and(|it| it.nodes.contains(node))
    {
        return NodeStep::Report(recheck_reply(disk));
    }
    if volume.is_unconfirmed() {
        return NodeStep::Rest;
    }
    if volume.is_discarded {
        return discard(disk);
    }
    if volume.node == *node {
        return promotion(volume, disk).unwrap_or_else(|| at_home(volume, disk));
    }
    let other = volume
        .other_copy(node)
        .map(|copy| other_copy_step(copy, disk));
    if let Some(write @ NodeStep::Write(_)) = other {
        return write;
    }
    if volume.node.is_empty() {
        return search_step(volume, disk);
    }
    let is_complete = disk.incoming.as_ref().is_some_and(|it| it.is_complete);
    match moving.map(|it| it.phase) {
        Some(MovePhase::Copying) => NodeStep::Copy { is_last: false },
        Some(MovePhase::Final) if is_complete => NodeStep::Report(VolumeFact::Synced),
        Some(MovePhase::Final) => NodeStep::Copy { is_last: true },
        Some(MovePhase::Checking | MovePhase::Stopping | MovePhase::Sealing) => NodeStep::Rest,
        None => match other {
            Some(report @ NodeStep::Report(_)) if volume.moving.is_none() => report,
            Some(_) | None => clean_up(volume, node, disk),
        },
    }
}

fn stamp(disk: &OnDisk) -> Option<&Stamp> {
    disk.copy.as_ref()?.stamp.as_ref()
}

/// The stamp of the node's copy, if that is the volume's data as of the last move.
fn current<'d>(volume: &Volume, disk: &'d OnDisk) -> Option<&'d Stamp> {
    let has_disk =
        |it: &Stamp| !it.is_mount_point || disk.copy.as_ref().is_some_and(|it| it.is_mount_point);
    stamp(disk).filter(|it| it.id == volume.id && it.arrived >= volume.arrived && has_disk(it))
}

/// Whether prunes spare the home's copy. A node that is cut off does not learn of a failover, so it
/// spares the copy for as long as a service names it.
fn is_kept(volume: &Volume) -> bool {
    let outlives_services = volume.policy().outlives_services() || !volume.parent.is_empty();
    outlives_services || volume.is_named() || !volume.other_copies.is_empty()
}

/// The step of a node with a copy of an anonymous volume whose service was removed.
fn discard(disk: &OnDisk) -> NodeStep {
    match stamp(disk) {
        Some(stamp) if stamp.is_kept => NodeStep::Write(Stamp {
            is_kept: false,
            ..stamp.clone()
        }),
        _ if disk.copy.is_some() => NodeStep::DeleteUnused,
        Some(_) | None => NodeStep::Report(VolumeFact::Deleted),
    }
}

fn recheck_reply(disk: &OnDisk) -> VolumeFact {
    let stamp = stamp(disk).cloned().unwrap_or_default();
    VolumeFact::Rechecked {
        epoch: stamp.epoch.max(stamp.arrived),
        is_sealed: stamp.sealed != 0 || stamp.is_replaced,
        is_abandoned: stamp.is_abandoned,
    }
}

/// Keeps a copy that writers have used from prunes, or reports that it has nothing to keep.
fn other_copy_step(other: &OtherCopy, disk: &OnDisk) -> NodeStep {
    let stamp = stamp(disk).cloned().unwrap_or_default();
    let is_left =
        ![0, other.aborted].contains(&stamp.sealed) || (stamp.is_replaced && other.has_data);
    let Some(copy) = disk.copy.as_ref().filter(|it| !it.has_options && !is_left) else {
        return NodeStep::Report(VolumeFact::Absent);
    };
    let marked = Stamp {
        is_kept: true,
        is_abandoned: true,
        is_replaced: false,
        sealed: 0,
        ..stamp.clone()
    };
    if marked != stamp {
        NodeStep::Write(marked)
    } else if copy.is_empty {
        NodeStep::Report(VolumeFact::Absent)
    } else {
        NodeStep::Rest
    }
}

fn new_stamp(volume: &Volume) -> Stamp {
    Stamp {
        id: volume.id.clone(),
        arrived: volume.arrived,
        is_kept: is_kept(volume),
        epoch: volume.epoch,
        checkpoint: volume.checkpoint,
        ..Stamp::default()
    }
}

fn install(volume: &Volume, disk: &OnDisk) -> NodeStep {
    match stamp(disk) {
        _ if disk.copy.is_none() => NodeStep::Install(new_stamp(volume)),
        // An earlier move has left it, and the data that returns descends from it.
        Some(old) if old.id == volume.id && old.sealed != 0 => NodeStep::Delete,
        Some(_) | None => NodeStep::SetAside,
    }
}

fn promotion(volume: &Volume, disk: &OnDisk) -> Option<NodeStep> {
    let cycle = volume
        .promoted
        .filter(|_| volume.data == VolumeData::Arriving && current(volume, disk).is_none())?;
    let install = if disk.restored == Some(cycle) {
        NodeStep::InstallRestored(new_stamp(volume))
    } else {
        NodeStep::Promote(standby::of_cycle(&disk.standby, cycle)?, new_stamp(volume))
    };
    Some(disk.copy.as_ref().map_or(install, |_| NodeStep::SetAside))
}

/// Under `keep` and `move`, any copy may be the one that the operator chooses.
fn search_step(volume: &Volume, disk: &OnDisk) -> NodeStep {
    let has_files = (disk.copy.as_ref()).is_some_and(|it| !it.is_empty && !it.has_options);
    let stamp = stamp(disk).cloned().unwrap_or_default();
    if has_files && volume.policy().searches_first() && !stamp.is_kept {
        return NodeStep::Write(Stamp {
            is_kept: true,
            ..stamp
        });
    }
    NodeStep::Report(search_reply(volume, disk))
}

fn search_reply(volume: &Volume, disk: &OnDisk) -> VolumeFact {
    let has_copy = match &disk.copy {
        Some(copy) if copy.has_options => return VolumeFact::Shared,
        Some(_) if volume.is_lost() => {
            current(volume, disk).is_some_and(|it| [0, volume.aborted].contains(&it.sealed))
        }
        Some(copy) => {
            !copy.is_empty && stamp(disk).is_none_or(|it| it.sealed == 0 && !it.is_replaced)
        }
        None => false,
    };
    if has_copy {
        VolumeFact::Present
    } else {
        VolumeFact::Absent
    }
}

fn at_home(volume: &Volume, disk: &OnDisk) -> NodeStep {
    let was_removed = disk.removed.as_ref() == Some(&volume.id);
    let report = |fact, known| {
        if volume.data == known && volume.moving.is_none() {
            NodeStep::Rest
        } else {
            NodeStep::Report(fact)
        }
    };
    let Some(copy) = &disk.copy else {
        return match volume.data {
            VolumeData::Empty => NodeStep::Create(new_stamp(volume)),
            _ if was_removed => NodeStep::Report(VolumeFact::Removed),
            VolumeData::Expected
            | VolumeData::Chosen
            | VolumeData::Arriving
            | VolumeData::Present
            | VolumeData::Missing
            | VolumeData::Shared => NodeStep::Report(VolumeFact::Absent),
        };
    };
    if copy.has_options && volume.data != VolumeData::Empty {
        return report(VolumeFact::Shared, VolumeData::Shared);
    }
    if let Some(stamp) = current(volume, disk) {
        if stamp.is_abandoned {
            return NodeStep::Report(VolumeFact::Blocked);
        }
        if copy.is_mount_point && !stamp.is_mount_point {
            return NodeStep::Write(Stamp {
                is_mount_point: true,
                ..stamp.clone()
            });
        }
        if stamp.is_outdated(volume) {
            return NodeStep::Report(VolumeFact::Outdated);
        }
        return with_data(volume, stamp)
            .or_else(|| checkpoint_step(volume, stamp))
            .unwrap_or_else(|| report(VolumeFact::Present, VolumeData::Present));
    }
    let is_sealed = stamp(disk).is_some_and(|it| it.sealed != 0);
    let is_replaced =
        volume.policy().requires_home() && stamp(disk).is_some_and(|it| it.is_replaced);
    let takes_it = match volume.data {
        VolumeData::Empty => return NodeStep::SetAside,
        VolumeData::Expected if is_sealed || is_replaced => return NodeStep::SetAside,
        VolumeData::Expected | VolumeData::Chosen => true,
        VolumeData::Shared => !is_sealed,
        VolumeData::Arriving => false,
        // Unless tasks wait for the data, the leader first notes the loss, and then expects a new volume.
        VolumeData::Present | VolumeData::Missing => {
            !is_sealed && volume.moving.is_none() && was_removed
        }
    };
    if takes_it {
        NodeStep::Write(new_stamp(volume))
    } else {
        NodeStep::Report(VolumeFact::Absent)
    }
}

/// The step of a home that has the data. `None` if the copy is as it should be.
fn with_data(volume: &Volume, stamp: &Stamp) -> Option<NodeStep> {
    let write = |sealed| {
        NodeStep::Write(Stamp {
            sealed,
            is_kept: is_kept(volume),
            ..stamp.clone()
        })
    };
    let moving = volume.moving.as_ref();
    let is_sealing = volume.phase() >= Some(MovePhase::Sealing);
    let pending = moving.filter(|it| !it.is_done).map(|it| it.phase);
    Some(match stamp.sealed {
        0 if is_sealing => write(volume.epoch),
        0 if stamp.is_kept != is_kept(volume) => write(0),
        0 if pending == Some(MovePhase::Checking) => NodeStep::Measure,
        0 => return moving.map(|_| NodeStep::Rest),
        sealed if sealed == volume.aborted => write(0),
        sealed if sealed != volume.epoch || !is_sealing => NodeStep::Report(VolumeFact::Blocked),
        _ if pending == Some(MovePhase::Sealing) => NodeStep::Report(VolumeFact::Sealed),
        _ => NodeStep::Rest,
    })
}

/// Writes the record's checkpoint, and then confirms it. A disk that is ahead, as after the restore
/// of the managers, stays so.
fn checkpoint_step(volume: &Volume, stamp: &Stamp) -> Option<NodeStep> {
    let checkpoint = volume.checkpoint?;
    if stamp.checkpoint < volume.checkpoint {
        return Some(NodeStep::Write(Stamp {
            checkpoint: Some(checkpoint),
            ..stamp.clone()
        }));
    }
    let is_due =
        volume.data == VolumeData::Present && volume.confirmed_checkpoint < volume.checkpoint;
    is_due.then_some(NodeStep::Report(VolumeFact::Checkpointed(checkpoint)))
}

/// The step of a former home.
fn clean_up(volume: &Volume, node: &NodeId, disk: &OnDisk) -> NodeStep {
    let mut copies = volume.old_copies.iter();
    let Some(old) = copies.find(|copy| copy.node == *node) else {
        return NodeStep::Rest;
    };
    if old.is_replaced {
        // Without its identifier, no swarm that is restored from a backup takes it for the data.
        let before = stamp(disk).cloned().unwrap_or_default();
        let marked = Stamp {
            id: VolumeId::default(),
            is_kept: old.is_newer || (before.is_kept && volume.waits_for_home()),
            is_replaced: true,
            is_abandoned: false,
            ..before
        };
        return match &disk.copy {
            Some(_) if stamp(disk) != Some(&marked) => NodeStep::Write(marked),
            Some(copy) if old.is_newer && !copy.has_options => match old.fingerprint {
                None => NodeStep::SetAsideUnused,
                Some(fingerprint) if volume.data == VolumeData::Present => {
                    NodeStep::Compare(fingerprint)
                }
                // The promoted copy may be damaged, and the operator then returns to this one.
                Some(_) => NodeStep::Rest,
            },
            Some(_) | None => NodeStep::Report(VolumeFact::Deleted),
        };
    }
    match stamp(disk) {
        _ if disk.copy.is_some() && !old.is_due => NodeStep::Rest,
        Some(stamp) if stamp.id == volume.id && stamp.sealed == old.epoch => NodeStep::Delete,
        Some(_) | None => NodeStep::Report(VolumeFact::Deleted),
    }
}
