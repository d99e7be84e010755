//! What nodes report about the volumes that they have a part in, and what the leader makes of it.
//! A report states a fact of the node's disk, so it may be repeated.

use alloc::format;

use swarm_model::{
    id::NodeId,
    limits::sanitize,
    store::{Draft, size_of},
    types::{MovePhase, SearchReply, Volume, VolumeData, VolumeMove, VolumePolicy},
    volumes::{VolumeFact, VolumeReport, live_tasks},
};

use super::{hostname, raise_epoch, recheck};

/// The labels of a volume travel through the Raft log, so a node must not make them large.
const MAX_LABEL_BYTES: usize = 16 * 1024;

/// Applies a node's report.
pub(crate) fn take_report(draft: &mut Draft<'_>, node: &NodeId, report: &VolumeReport) {
    let is_current = |it: &&Volume| it.id == report.id && it.epoch == report.epoch;
    let Some(mut volume) = draft.volume(&report.name).filter(is_current).cloned() else {
        return;
    };
    let is_home = volume.node == *node;
    if let VolumeFact::Rechecked {
        epoch,
        is_sealed,
        is_abandoned,
    } = report.fact
    {
        recheck::take_reply(&mut volume, node, epoch, is_sealed, is_abandoned);
    } else if volume.is_unconfirmed() {
        return;
    } else if report.fact == VolumeFact::Deleted {
        volume.old_copies.retain(|copy| copy.node != *node);
    } else if report.fact == VolumeFact::Diverged {
        let mut copies = volume.old_copies.iter_mut();
        let own = copies.find(|copy| copy.node == *node);
        if own.and_then(|copy| copy.fingerprint.take()).is_some() {
            volume.set_aside_on = hostname(draft, node);
        }
    } else if volume.is_discarded {
        return;
    } else if let VolumeFact::Checkpointed(checkpoint) = report.fact {
        let issued = volume.checkpoint.min(Some(checkpoint)).filter(|_| is_home);
        volume.confirmed_checkpoint = volume.confirmed_checkpoint.max(issued);
    } else if let Some(moving) = &mut volume.moving {
        of_move(moving, is_home, node, &report.fact, &hostname(draft, node));
    } else if volume.node.is_empty() {
        of_search(draft, &mut volume, node, &report.fact);
    } else if is_home && !of_home(draft, &mut volume, &report.fact) {
        return draft.remove_volume(&report.name);
    } else if !is_home
        && report.fact == VolumeFact::Absent
        && live_tasks(draft, node, &report.name).next().is_none()
    {
        volume.other_copies.retain(|copy| copy.node != *node);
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
                "was left on {home} by a move or failover that the managers have forgotten: choose the current copy with `volume adopt {name} NODE`"
            );
            (VolumeData::Missing, Some(text))
        }
        VolumeFact::Outdated => {
            let text = format!(
                "has older data on {home} than its tasks have written, as after the restore of a disk image: bring the newer disk back, or choose a copy with `volume adopt {name} NODE`"
            );
            (VolumeData::Missing, Some(text))
        }
        VolumeFact::Absent if holds_data && volume.waits_for_home() => {
            let text = format!(
                "is missing on {home}: bring its disk back, or use `volume adopt {name} NODE`, with --empty to begin without the data"
            );
            (VolumeData::Missing, Some(text))
        }
        VolumeFact::Absent | VolumeFact::Removed => return begin_anew(draft, volume, fact),
        VolumeFact::Measured { .. }
        | VolumeFact::Progress(_)
        | VolumeFact::Copied(_)
        | VolumeFact::Sealed
        | VolumeFact::Synced
        | VolumeFact::Failed(_)
        | VolumeFact::Rechecked { .. }
        | VolumeFact::Standby(_)
        | VolumeFact::CycleEnded { .. }
        | VolumeFact::Watched(_)
        | VolumeFact::Diverged
        | VolumeFact::Checkpointed(_)
        | VolumeFact::Deleted => return true,
    };
    if message.is_some() || volume.data == VolumeData::Missing {
        volume.message = message.unwrap_or_default();
    }
    volume.data = data;
    volume.is_outdated = *fact == VolumeFact::Outdated;
    true
}

/// The home has no data, and its next task makes an empty volume. Returns whether the record is
/// still needed.
fn begin_anew(draft: &Draft<'_>, volume: &mut Volume, fact: &VolumeFact) -> bool {
    let mut users = volume.users.iter();
    let is_used = users
        .any(|it| it.policy != VolumePolicy::Cache && draft.service_by_name(&it.service).is_some());
    if *fact == VolumeFact::Removed {
        volume.lost_on.clear();
    } else if matches!(volume.data, VolumeData::Present | VolumeData::Arriving) && is_used {
        volume.lost_on.clone_from(&volume.hostname);
        volume.message = format!("its data has vanished on {}", volume.hostname);
    }
    if !volume.policy().requires_home() && volume.data != VolumeData::Shared {
        volume.data = VolumeData::Expected;
        volume.is_outdated = false;
    }
    live_tasks(draft, &volume.node, &volume.name)
        .next()
        .is_some()
        || (is_used && !volume.lost_on.is_empty())
        || (!volume.policy().requires_home() && !volume.other_copies.is_empty())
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
            sanitize(&mut moving.error);
        }
        VolumeFact::Absent
        | VolumeFact::Removed
        | VolumeFact::Shared
        | VolumeFact::Blocked
        | VolumeFact::Outdated
            if is_source =>
        {
            moving.error = format!("{host} does not have the data");
        }
        VolumeFact::Present
        | VolumeFact::Absent
        | VolumeFact::Removed
        | VolumeFact::Shared
        | VolumeFact::Blocked
        | VolumeFact::Outdated
        | VolumeFact::Measured { .. }
        | VolumeFact::Progress(_)
        | VolumeFact::Copied(_)
        | VolumeFact::Failed(_)
        | VolumeFact::Rechecked { .. }
        | VolumeFact::Standby(_)
        | VolumeFact::CycleEnded { .. }
        | VolumeFact::Watched(_)
        | VolumeFact::Diverged
        | VolumeFact::Checkpointed(_)
        | VolumeFact::Deleted => {}
    }
}
