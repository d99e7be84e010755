//! The standby copies that small, quiet volumes get without a label. The home reports each change
//! ([`swarm_model::types::Watch`]), and a cycle follows at once.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};
use core::time::Duration;

use swarm_model::{
    id::NodeId,
    labels::volume::AUTO_LEVEL,
    store::Draft,
    time::Timestamp,
    types::{Node, NodeState, Protection, Standby, Volume, VolumeData, WatchState},
};

use super::{
    cycles::{self, Cause, PAUSES},
    edit,
};
use crate::volumes::{
    homes::meets_constraints,
    moves::{Group, Scheduler},
};

/// The least time between the starts of two cycles. The home's report that a copy is current may
/// arrive after the end of its cycle.
const MIN_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a search for a target has found none.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);

/// The times of the last searches without a target, by volume. A search reads all services, and a
/// pinned service never has a target, so this is neither repeated in every step nor stored.
#[derive(Debug, Default)]
pub(crate) struct Retries(BTreeMap<String, Timestamp>);

impl Retries {
    pub(super) fn expire(&mut self, now: Timestamp) {
        self.0
            .retain(|_, since| now.end_of_pause(*since, SEARCH_PAUSE).is_some());
    }
}

/// Keeps the copy of a volume without a label current. Returns when to call it again.
pub(super) fn drive(
    draft: &mut Draft<'_>,
    scheduler: &dyn Scheduler,
    name: &str,
    retries: &mut Retries,
    busy: &mut BTreeSet<NodeId>,
) -> Option<Timestamp> {
    review_watch(draft, name);
    let volume = draft.volume(name)?;
    let standby = volume.standby.as_ref();
    if standby.and_then(Standby::running).is_some() || !has_data_at_hand(draft, volume) {
        return None;
    }
    let is_deleted =
        standby.is_some_and(|standby| standby.is_retired() && standby.former.is_empty());
    if is_deleted || !deserves_copy(draft, volume) {
        retire(draft, name);
        return None;
    }
    if volume.watch_state() != WatchState::Quiet || busy.contains(&volume.node) {
        return None;
    }

    let now = draft.now();
    let searched = retries.0.get(name).map(|since| *since + SEARCH_PAUSE);
    let due = due(draft, volume)?.max(searched.unwrap_or(now));
    if due > now {
        return Some(due);
    }

    let Some((group, target)) = plan(draft, scheduler, volume) else {
        retries.0.insert(name.into(), now);
        return Some(now + SEARCH_PAUSE);
    };
    // The home's other volumes wait too, also for a busy target, so that a step plans once for each.
    busy.insert(volume.node.clone());
    if busy.insert(target.clone()) {
        cycles::begin(draft, &group, &target, Cause::Change);
    }
    None
}

/// Drops a report that no longer holds. Containers write on after their agent has stopped.
fn review_watch(draft: &mut Draft<'_>, name: &str) {
    let Some(volume) = draft.volume(name) else {
        return;
    };
    let home = draft.node(&volume.node);
    let has_no_agent = home
        .is_some_and(|home| home.status.state == NodeState::Disconnected || home.runs_unattended());

    let mut watch = volume.watch.filter(|_| volume.is_watched());
    if let Some(watch) = watch.as_mut().filter(|_| has_no_agent) {
        watch.state = WatchState::Unknown;
    }
    if watch != volume.watch {
        draft.put_volume(Volume {
            watch,
            ..volume.clone()
        });
    }
}

/// Whether the home can send the data. Otherwise the copy may be the last one.
fn has_data_at_hand(draft: &Draft<'_>, volume: &Volume) -> bool {
    let home = draft.node(&volume.node);
    home.is_some_and(|home| home.status.state == NodeState::Ready)
        && volume.data == VolumeData::Present
        && !volume.is_unconfirmed()
}

/// An outdated copy stays for a rescue while the volume is small, and for a proxy in any case. No
/// copy stays on a node that a service's constraints exclude.
fn deserves_copy(draft: &Draft<'_>, volume: &Volume) -> bool {
    let has_outgrown =
        volume.watch_state() == WatchState::Large && volume.protection() == Protection::Awaited;
    let standby = volume.standby.as_ref();
    let holder = standby.and_then(|standby| draft.node(&standby.copy_node));
    let is_excluded = holder.is_some_and(|holder| {
        let users = volume.users.iter().filter(|user| user.is_active);
        let users =
            users.filter(|user| !user.has_replicas && volume.own_copy(&user.service).is_none());
        let mut services = users.filter_map(|user| draft.service_by_name(&user.service));
        services.any(|service| !meets_constraints(&service.serving_spec().task, holder))
    });

    volume.is_watched() && !has_outgrown && !is_excluded
}

/// Has the nodes delete their copies, and ends the record when all have.
fn retire(draft: &mut Draft<'_>, name: &str) {
    if draft
        .volume(name)
        .is_none_or(|volume| volume.standby.is_none())
    {
        return;
    }
    edit(draft, name, |standby| {
        standby.node = NodeId::default();
        standby.copy = None;
        standby.group.clear();
    });

    if let Some(mut volume) = draft.volume(name).cloned() {
        volume.standby.take_if(|standby| standby.former.is_empty());
        draft.put_volume(volume);
    }
}

/// The time of the next cycle. `None` while the copy is current, and on a node that can keep it.
fn due(draft: &Draft<'_>, volume: &Volume) -> Option<Timestamp> {
    let now = draft.now();
    let Some(standby) = &volume.standby else {
        return Some(now);
    };
    if volume.current_copy().is_some() && !cycles::must_leave(draft, standby) {
        return None;
    }

    let end = match (standby.failures as usize).checked_sub(1) {
        Some(earlier) => now.end_of_pause(standby.failed_at, PAUSES[earlier.min(PAUSES.len() - 1)]),
        None => now.end_of_pause(standby.started, MIN_INTERVAL),
    };
    Some(end.unwrap_or(now))
}

/// The volumes of the next cycle, and its target. Logs and caches beside them are left out.
fn plan(draft: &Draft<'_>, scheduler: &dyn Scheduler, volume: &Volume) -> Option<(Group, NodeId)> {
    draft.nodes().nth(1)?;
    let mut group = Group::of_standby(draft, volume).ok()?;

    let is_copied =
        |member: &Volume| member.is_watched() && member.watch_state() == WatchState::Quiet;
    let is_obstacle = |member: &Volume| {
        member.moving.is_some() || (member.waits_for_home() && !is_copied(member))
    };
    if group.volumes.iter().any(is_obstacle) {
        return None;
    }
    group.volumes.retain(is_copied);

    let standbys = || {
        group
            .volumes
            .iter()
            .filter_map(|member| member.standby.as_ref())
    };
    let mut nodes = group.targets(draft, scheduler).ok()?;
    nodes.retain(|node| knows_automatic_copies(node));
    let is_full = |node: &Node| standbys().any(|standby| standby.full_nodes.contains(&node.id));
    if !nodes.iter().all(|node| is_full(node)) {
        nodes.retain(|node| !is_full(node));
    }

    let mut present = standbys().map(|standby| standby.node.clone());
    let present = present.find(|id| nodes.iter().any(|node| node.id == *id));
    let target = present.or_else(|| group.best_of(draft, scheduler, &nodes))?;
    Some((group, target))
}

/// An agent of 0.6.0 would never delete a retired copy.
fn knows_automatic_copies(node: &Node) -> bool {
    let description = node.description.as_ref();
    description.is_some_and(|description| description.feature_level >= AUTO_LEVEL)
}
