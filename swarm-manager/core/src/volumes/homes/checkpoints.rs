//! Checkpoints, by which a home notices that its disk was put back to an older image. The leader
//! issues one when a writer is placed, after each standby copy and backup, and when the host shuts
//! down. The home syncs it into its stamp, and only then confirms it.

use alloc::vec::Vec;

use swarm_model::{
    feature_level,
    labels::volume::AUTO_LEVEL,
    store::Draft,
    types::{NodeState, Volume, VolumeData},
};

use super::epoch_at;

/// Issues a checkpoint after `event`, which is in milliseconds. They follow the clock, so that those
/// of a swarm that was restored from a backup pass the ones on its disks.
pub(super) fn issue(draft: &Draft<'_>, volume: &mut Volume, event: u64) {
    if volume.has_checkpoints() && feature_level::of(draft.base()) >= AUTO_LEVEL {
        let last = volume.checkpoint.unwrap_or_default().max(event);
        volume.checkpoint = Some(last.saturating_add(1).max(epoch_at(draft.now())));
    }
}

/// Issues the checkpoints that follow copies, backups and shutdowns.
pub(crate) fn issue_checkpoints(draft: &mut Draft<'_>) {
    let due = draft.volumes().filter_map(|volume| {
        let event = last_event(draft, volume)?;
        let is_due = volume.checkpoint <= Some(event)
            && volume.data == VolumeData::Present
            && volume.moving.is_none();
        is_due.then(|| (volume.clone(), event))
    });
    for (mut volume, event) in due.collect::<Vec<_>>() {
        issue(draft, &mut volume, event);
        if !draft.is_full() {
            draft.put_volume(volume);
        }
    }
}

/// The time of the latest copy of a volume, or of the shutdown of its home.
fn last_event(draft: &Draft<'_>, volume: &Volume) -> Option<u64> {
    let standby = volume.standby.as_ref();
    let copy = standby.and_then(|standby| Some(standby.copy.as_ref()?.cycle));
    let snapshot = volume.snapshot().map(|snapshot| epoch_at(snapshot.time));

    let home = draft.node(&volume.node);
    let ending =
        home.filter(|home| home.is_shutting_down() && home.status.state == NodeState::Ready);
    let shutdown = ending.map(|home| epoch_at(home.meta.updated_at));
    copy.max(snapshot).max(shutdown)
}
