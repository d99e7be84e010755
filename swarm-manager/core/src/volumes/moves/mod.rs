//! Moves of volumes, as the leader drives them. All state is in the store, so a new leader goes on
//! with the stored phase.
//!
//! ```text
//!  Checking ─► Copying ─► Stopping ─► Sealing ─► Final ─► commit: the target is the home
//!     └───────────┴──────────┴───────────┴─────────┴────► abort: the source is, with a new epoch
//! ```
//!
//! `causes` says when a volume must leave its home. `group` finds what has to move together and where it fits, `phases` advances a group, and
//! `old_copies` ends the copies that moves leave. `scheduler` has the questions to the scheduler.

mod causes;
mod group;
mod old_copies;
mod phases;
mod scheduler;
#[cfg(test)]
mod tests;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use swarm_model::{
    id::{NodeId, ServiceId},
    store::Draft,
    time::Timestamp,
    types::{MoveRetry, NodeState, Volume, VolumeData, VolumePolicy},
};

pub(crate) use group::{Group, slots};
pub(crate) use phases::{Abort, abort};
pub(crate) use scheduler::Scheduler;

/// The volumes that move away from a node.
pub(crate) fn moving_from(draft: &Draft<'_>, home: &NodeId) -> Vec<Volume> {
    let volumes = draft.volumes();
    let moving = volumes.filter(|volume| volume.node == *home && volume.moving.is_some());
    moving.cloned().collect()
}

/// Advances the moves, and begins those that drains, constraints and a lack of room need. `unplaced`
/// are the services with pending tasks. Returns when to call it again even if nothing happens.
pub(crate) fn drive(
    draft: &mut Draft<'_>,
    scheduler: &dyn Scheduler,
    unplaced: impl Iterator<Item = ServiceId>,
) -> Option<Timestamp> {
    let crowded = causes::crowded_volumes(draft, scheduler, unplaced);
    let mut groups: BTreeMap<NodeId, Vec<Volume>> = BTreeMap::new();
    for volume in draft.volumes().filter(|volume| volume.moving.is_some()) {
        let group = groups.entry(volume.node.clone()).or_default();
        group.push(volume.clone());
    }
    let mut busy: BTreeSet<NodeId> = groups.keys().cloned().collect();
    let mut wakes = Vec::new();
    for group in groups.into_values() {
        wakes.extend(phases::advance(draft, scheduler, group, &crowded));
    }
    let idle = draft.volumes().filter(|volume| {
        (volume.moves_with_tasks() || volume.retry.is_blocked)
            && volume.data == VolumeData::Present
            && !busy.contains(&volume.node)
    });
    let idle: Vec<String> = idle.map(|volume| volume.name.clone()).collect();
    for name in idle {
        wakes.extend(begin_if_needed(
            draft, scheduler, &name, &crowded, &mut busy,
        ));
    }
    wakes.extend(old_copies::expire(draft));
    wakes.into_iter().min()
}

/// Returns when the next attempt is due.
fn begin_if_needed(
    draft: &mut Draft<'_>,
    scheduler: &dyn Scheduler,
    name: &str,
    crowded: &BTreeSet<String>,
    busy: &mut BTreeSet<NodeId>,
) -> Option<Timestamp> {
    let volume = draft.volume(name).filter(|it| !busy.contains(&it.node))?;
    let home = draft.node(&volume.node)?;
    if home.status.state != NodeState::Ready || draft.is_full() {
        return None;
    }
    if !volume.moves_with_tasks() || !causes::must_leave(draft, volume, crowded) {
        if volume.retry != MoveRetry::default() {
            let mut volume = volume.clone();
            // No move has begun, and the obstacle does not matter any more.
            if volume.retry.target.is_empty() {
                volume.message.clear();
            }
            volume.retry = MoveRetry::default();
            draft.put_volume(volume);
        }
        return None;
    }
    if volume.retry.is_cancelled {
        return None;
    }
    if volume.retry.not_before > draft.now() {
        return Some(volume.retry.not_before);
    }
    let mut volume = volume.clone();
    match begin(draft, scheduler, &volume) {
        Ok(()) => drop(busy.insert(volume.node)),
        Err(reason) => {
            volume.message = format!("cannot move: {reason}");
            volume.retry.failures = volume.retry.failures.max(1);
            volume.retry.is_blocked = true;
            draft.put_volume(volume);
        }
    }
    None
}

fn begin(draft: &mut Draft<'_>, scheduler: &dyn Scheduler, volume: &Volume) -> Result<(), String> {
    let group = Group::of(draft, volume)?;
    let mut members = group.volumes.iter();
    if let Some(kept) = members.find(|it| it.policy() == VolumePolicy::Keep) {
        return Err(format!(
            "it is mounted with volume {}, which is kept",
            kept.name
        ));
    }
    let failed: Vec<NodeId> = group
        .volumes
        .iter()
        .map(|it| it.retry.target.clone())
        .collect();
    let target = group.best_target(draft, scheduler, &failed)?;
    group.begin(draft, &target, true);
    Ok(())
}
