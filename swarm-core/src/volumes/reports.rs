//! What nodes report about the volumes that they have a part in, and what the leader makes of it.
//! A report states a fact of the node's disk, so it may be repeated.

use alloc::{format, string::String};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{hostname, live_tasks, raise_epoch};
use crate::{
    id::{NodeId, VolumeId},
    limits::shorten,
    model::{Labels, MovePhase, SearchReply, Volume, VolumeData, VolumeMove},
    store::{Draft, size_of},
};

/// The labels of a volume travel through the Raft log, so a node must not make them large.
const MAX_LABEL_BYTES: usize = 16 * 1024;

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
    /// Its copy has the seal of a move that the managers do not know.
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
    /// A former home has deleted its sealed copy, or marked its replaced one.
    Deleted,
}

/// Applies a node's report.
pub(crate) fn take_report(draft: &mut Draft<'_>, node: &NodeId, report: &VolumeReport) {
    let is_current = |it: &&Volume| it.id == report.id && it.epoch == report.epoch;
    let Some(mut volume) = draft.volume(&report.name).filter(is_current).cloned() else {
        return;
    };
    let is_home = volume.node == *node;
    if report.fact == VolumeFact::Deleted {
        (volume.old_copies).retain(|copy| copy.node != *node || !(copy.is_due || copy.is_replaced));
    } else if let Some(moving) = &mut volume.moving {
        of_move(moving, is_home, node, &report.fact, &hostname(draft, node));
    } else if volume.node.is_empty() {
        of_search(draft, &mut volume, node, &report.fact);
    } else if is_home && !of_home(draft, &mut volume, &report.fact) {
        return draft.remove_volume(&report.name);
    }
    draft.put_volume(volume);
}

fn of_search(draft: &Draft<'_>, volume: &mut Volume, node: &NodeId, fact: &VolumeFact) {
    if *fact == VolumeFact::Shared && !volume.is_lost() {
        (volume.node, volume.hostname) = (node.clone(), hostname(draft, node));
        volume.data = VolumeData::Shared;
        volume.search.clear();
        return raise_epoch(volume, draft.now());
    }
    let reply = SearchReply {
        node: node.clone(),
        has_copy: *fact == VolumeFact::Present,
    };
    match volume.search.binary_search_by(|it| it.node.cmp(node)) {
        Ok(position) => volume.search[position] = reply,
        Err(position) => volume.search.insert(position, reply),
    }
}

/// Returns whether the record is still needed.
fn of_home(draft: &Draft<'_>, volume: &mut Volume, fact: &VolumeFact) -> bool {
    let (name, home) = (&volume.name, &volume.hostname);
    let holds_data = !matches!(volume.data, VolumeData::Expected | VolumeData::Shared);
    let (data, message) = match fact {
        VolumeFact::Present => (VolumeData::Present, None),
        VolumeFact::Shared => (VolumeData::Shared, None),
        VolumeFact::Blocked => {
            let text = format!(
                "was sealed on {home} by a move that the managers have forgotten: choose the current copy with `volume adopt {name} NODE`"
            );
            (VolumeData::Missing, Some(text))
        }
        VolumeFact::Absent if holds_data && volume.policy().is_strict() => {
            let text = format!(
                "is missing on {home}: bring its disk back, or use `volume adopt {name} NODE`, with --empty to begin without the data"
            );
            (VolumeData::Missing, Some(text))
        }
        VolumeFact::Absent | VolumeFact::Removed => {
            return live_tasks(draft, &volume.node, name).next().is_some();
        }
        VolumeFact::Measured { .. }
        | VolumeFact::Progress(_)
        | VolumeFact::Copied(_)
        | VolumeFact::Sealed
        | VolumeFact::Synced
        | VolumeFact::Failed(_)
        | VolumeFact::Deleted => return true,
    };
    if message.is_some() || volume.data == VolumeData::Missing {
        volume.message = message.unwrap_or_default();
    }
    volume.data = data;
    true
}

fn of_move(moving: &mut VolumeMove, is_source: bool, node: &NodeId, fact: &VolumeFact, host: &str) {
    let is_target = moving.target == *node;
    let phase = moving.phase;
    match fact {
        VolumeFact::Measured { bytes, labels } if is_source && phase == MovePhase::Checking => {
            if size_of(labels) > MAX_LABEL_BYTES {
                moving.error = format!("its labels have more than {MAX_LABEL_BYTES} bytes");
            } else {
                (moving.total_bytes, moving.labels) = (*bytes, labels.clone());
                moving.is_done = true;
            }
        }
        VolumeFact::Progress(bytes) if is_target => {
            moving.done_bytes = moving.total_bytes.min(*bytes);
        }
        VolumeFact::Copied(estimate) if is_target && phase == MovePhase::Copying => {
            (moving.estimate, moving.is_done) = (*estimate, true);
            moving.done_bytes = moving.total_bytes;
        }
        VolumeFact::Sealed => moving.is_done |= is_source && phase == MovePhase::Sealing,
        VolumeFact::Synced => moving.is_done |= is_target && phase == MovePhase::Final,
        VolumeFact::Failed(reason) if is_source || is_target => {
            moving.error = format!("{host}: {reason}");
            shorten(&mut moving.error);
        }
        VolumeFact::Absent | VolumeFact::Removed | VolumeFact::Shared | VolumeFact::Blocked
            if is_source =>
        {
            moving.error = format!("{host} does not have the data");
        }
        VolumeFact::Present
        | VolumeFact::Absent
        | VolumeFact::Removed
        | VolumeFact::Shared
        | VolumeFact::Blocked
        | VolumeFact::Measured { .. }
        | VolumeFact::Progress(_)
        | VolumeFact::Copied(_)
        | VolumeFact::Failed(_)
        | VolumeFact::Deleted => {}
    }
}
