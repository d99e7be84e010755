//! The target of a restore, its cancellation, and the restores that a recovery begins.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    id::NodeId,
    store::Draft,
    time::Timestamp,
    types::{Backups, NodeState, RestoreOrder, RestorePhase, Volume, VolumeData, VolumeRestore},
};

use super::records;
use crate::volumes::{
    homes::{epoch_at, hostname, is_searched},
    moves::{Group, Scheduler},
};

/// The time for which an ended restore is listed. A recovery repeats a failed one after it.
const LISTED_FOR: Duration = Duration::from_mins(10);
/// The most restores that are listed.
pub(crate) const MAX_RESTORES: usize = 64;

/// A restore with a number that no earlier one has.
pub(crate) fn new(backups: &Backups, request: RestoreOrder, now: Timestamp) -> VolumeRestore {
    let last = backups.restores.iter().map(|it| it.number).max();
    VolumeRestore {
        number: last.unwrap_or(0).saturating_add(1).max(epoch_at(now)),
        request,
        ..VolumeRestore::default()
    }
}

/// Whether a node has the volume's data, as far as the swarm knows.
fn has_data(volume: &Volume) -> bool {
    !volume.node.is_empty() && !matches!(volume.data, VolumeData::Missing | VolumeData::Expected)
}

/// The reason why a restore may not write its volumes now.
pub(crate) fn conflict(draft: &Draft<'_>, restore: &VolumeRestore) -> Option<String> {
    let (request, names) = (&restore.request, restore.names());
    let present: Vec<&Volume> = names.iter().filter_map(|it| draft.volume(it)).collect();
    if let Some(Volume { name, .. }) = present.iter().find(|it| it.moving.is_some()) {
        return Some(format!(
            "volume {name} is moving: wait for it, or use `volume move --cancel {name}`"
        ));
    }
    if let Some(Volume { name, .. }) = present.iter().find(|it| it.data == VolumeData::Shared) {
        return Some(format!("volume {name} has driver options now"));
    }
    let taken = present
        .iter()
        .filter(|it| has_data(it) && !request.is_forced);
    let taken: Vec<&str> = taken.map(|it| it.name.as_str()).collect();
    (!taken.is_empty()).then(|| {
        format!(
            "volume {} has data: --force sets that aside and restarts its tasks, and --as with a new name restores beside it",
            taken.join(" and volume ")
        )
    })
}

/// Returns when an ended restore is forgotten.
pub(super) fn drive(
    draft: &mut Draft<'_>,
    backups: &mut Backups,
    scheduler: &dyn Scheduler,
) -> Option<Timestamp> {
    let now = draft.now();
    let forgotten = |it: &VolumeRestore| now.end_of_pause(it.ended, LISTED_FOR);
    for restore in backups.restores.iter_mut().filter(|it| it.is_pending()) {
        if let Err(error) = advance(draft, restore, scheduler) {
            restore.end(error, now);
        }
    }
    let is_awaited = |name: &&String| draft.volume(name).is_some_and(|it| it.awaits_restore);
    backups.restores.retain(|it| {
        let is_needed = !it.is_automatic || it.names().iter().all(is_awaited);
        is_needed && (it.is_pending() || forgotten(it).is_some())
    });
    if backups.recovery.as_ref().is_none_or(|it| it.is_resumed) {
        begin_awaited(draft, backups, scheduler);
    }
    backups.restores.iter().filter_map(forgotten).min()
}

fn advance(
    draft: &Draft<'_>,
    restore: &mut VolumeRestore,
    scheduler: &dyn Scheduler,
) -> Result<(), String> {
    conflict(draft, restore).map_or(Ok(()), Err)?;
    if restore.phase == RestorePhase::Placing {
        let name = &restore.request.volume;
        let mut first = draft.volume(name).cloned().unwrap_or_default();
        let backups = records(draft.cluster());
        if let Some(read_only) = backups.and_then(|backups| backups.read_only_volume(name)) {
            first.node.clone_from(&read_only.node);
        }
        let nodes = targets(
            draft,
            scheduler,
            &first,
            restore.request.new_name.is_empty(),
        )?;
        (restore.node, restore.phase) = (nodes[0].clone(), RestorePhase::Fetching);
    }
    if restore.phase == RestorePhase::Fetching && !is_up(draft, &restore.node) {
        let node = hostname(draft, &restore.node);
        return Err(format!("{node} went down during the restore"));
    }
    Ok(())
}

pub(crate) fn is_up(draft: &Draft<'_>, id: &NodeId) -> bool {
    draft
        .node(id)
        .is_some_and(|it| it.status.state != NodeState::Down)
}

/// The nodes that can take a volume's data, the best one first. That is its home or that of a volume
/// beside it, or else a node with room for its tasks if they are to follow.
fn targets(
    draft: &Draft<'_>,
    scheduler: &dyn Scheduler,
    first: &Volume,
    has_tasks: bool,
) -> Result<Vec<NodeId>, String> {
    let mut group = Group::of_restore(draft, first);
    let mut homes = [first].into_iter().chain(&group.volumes).map(|it| &it.node);
    if let Some(home) = homes.find(|it| is_up(draft, it)) {
        return Ok(Vec::from([home.clone()]));
    }
    if !has_tasks {
        group.tasks.clear();
    }
    let mut nodes = group.targets(draft, scheduler)?;
    nodes.retain(|it| it.accepts_tasks());
    let best = (group.best_of(draft, scheduler, &nodes)).ok_or("no node is ready")?;
    nodes.sort_by_key(|it| it.id != best);
    Ok(nodes.into_iter().map(|it| it.id.clone()).collect())
}

/// Whether a volume waits for a restore, and has a snapshot for it.
pub(crate) fn is_fetchable(volume: &Volume) -> bool {
    volume.awaits_restore && volume.snapshot().is_some()
}

/// Begins the restores of a recovery, one for each node at a time. A copy that has survived on a
/// node wins, so the nodes are asked first.
fn begin_awaited(draft: &mut Draft<'_>, backups: &mut Backups, scheduler: &dyn Scheduler) {
    let awaited = draft.volumes().filter(|it| is_fetchable(it));
    let awaited: Vec<String> = awaited.map(|it| it.name.clone()).collect();
    for name in awaited {
        let is_listed = |name: &String| {
            let mut blocking = backups
                .restores
                .iter()
                .filter(|it| it.is_pending() || it.is_automatic);
            blocking.any(|it| it.names().contains(&name))
        };
        let is_due = |it: &&Volume| is_searched(draft, it) && !is_listed(&it.name);
        let Some(mut first) = draft.volume(&name).filter(is_due).cloned() else {
            continue;
        };
        if backups.restores.len() >= MAX_RESTORES || draft.is_full() {
            return;
        }
        let found = targets(draft, scheduler, &first, true);
        let pending = backups.restores.iter().filter(|it| it.is_pending());
        let busy: BTreeSet<&NodeId> = pending.map(|it| &it.node).collect();
        if let Some(node) = found.iter().flatten().find(|it| !busy.contains(it)) {
            let group = Group::of_restore(draft, &first).volumes;
            let members = group
                .iter()
                .filter(|it| is_fetchable(it) && !is_listed(&it.name));
            let request = RestoreOrder {
                volume: name,
                ..RestoreOrder::default()
            };
            let restore = VolumeRestore {
                is_automatic: true,
                phase: RestorePhase::Fetching,
                snapshots: members.filter_map(Volume::snapshot).cloned().collect(),
                node: node.clone(),
                ..new(backups, request, draft.now())
            };
            backups.restores.push(restore);
        }
        first.message = found.err().unwrap_or_default();
        draft.put_volume(first);
    }
}
