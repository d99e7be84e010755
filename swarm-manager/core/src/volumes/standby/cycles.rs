//! The start of a standby's cycle, the choice of its target, and its cancellation.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    id::NodeId,
    labels::{cron::Schedule, node_wait, volume::POLICY},
    limits::is_forged_epoch,
    store::Draft,
    time::Timestamp,
    types::{Availability, CycleFault, Node, NodeState, Standby, Volume, VolumeData, VolumePolicy},
};

use super::{edit, reports::end_cycle};
use crate::volumes::{
    homes::{epoch_at, hostname},
    moves::{Group, Scheduler},
};

/// The pauses after the first failures in a row. Further attempts also wait for the schedule,
/// because each one may freeze the containers.
pub(super) const PAUSES: [Duration; 3] = [
    Duration::from_secs(5),
    Duration::from_secs(30),
    Duration::from_mins(3),
];
/// The least time between two cycles whose target reports success and then withdraws its copy.
const LOST_COPY_PAUSE: Duration = Duration::from_secs(30);

fn is_up(draft: &Draft<'_>, id: &NodeId) -> bool {
    draft
        .node(id)
        .is_some_and(|it| it.status.state != NodeState::Down)
}

/// Whether the target is full, drained, down or removed. Its replacement waits for no schedule.
pub(super) fn must_leave(draft: &Draft<'_>, standby: &Standby) -> bool {
    let is_drained = |it: &Node| it.spec.availability == Availability::Drain;
    standby.full_nodes.contains(&standby.node)
        || !is_up(draft, &standby.node)
        || draft.node(&standby.node).is_some_and(is_drained)
}

/// Ends a cycle that cannot complete.
pub(super) fn supervise(draft: &mut Draft<'_>, name: &str) {
    let volume = draft.volume(name);
    let Some((volume, standby)) = volume.zip(volume.and_then(|it| it.standby.as_ref())) else {
        return;
    };
    let Some(cycle) = standby.running() else {
        return;
    };
    let goes_on = |name: &String| {
        let member = draft
            .volume(name)
            .filter(|it| it.data == VolumeData::Present);
        member.and_then(|it| it.cycle_to(&standby.node)) == Some(cycle)
    };
    let error = match [&volume.node, &standby.node]
        .into_iter()
        .find(|id| !is_up(draft, id))
    {
        Some(id) => format!("{} went down during the copy", hostname(draft, id)),
        None if standby.group.iter().all(goes_on) => return,
        None => "the copy was cancelled by a move, or another change of the home".into(),
    };
    end_cycle(
        draft,
        &standby.group.clone(),
        cycle,
        &error,
        CycleFault::Other,
    );
}

fn due(
    volume: &Volume,
    standby: &Standby,
    schedule: &Schedule,
    now: Timestamp,
) -> Option<Timestamp> {
    // The clock of an earlier leader may have been ahead.
    let started = Some(standby.started).filter(|it| *it < now + Duration::from_mins(1));
    let next = schedule.after(started.unwrap_or_default());
    match usize::try_from(standby.failures).ok()?.checked_sub(1) {
        _ if standby.is_requested || started.is_none() => Some(now),
        Some(earlier) if earlier < PAUSES.len() => Some(standby.failed_at + PAUSES[earlier]),
        Some(_) => next.max(PAUSES.last().map(|pause| standby.failed_at + *pause)),
        None if standby.copy.is_none() => Some(standby.started + LOST_COPY_PAUSE),
        None if standby.copy_node == volume.node => Some(now),
        None => next,
    }
}

/// Returns when to call it again.
pub(super) fn begin_if_due(
    draft: &mut Draft<'_>,
    scheduler: &dyn Scheduler,
    name: &str,
    schedule: &Schedule,
    busy: &mut BTreeSet<NodeId>,
) -> Option<Timestamp> {
    let (volume, now) = (draft.volume(name)?, draft.now());
    let standby = volume
        .standby
        .as_ref()
        .filter(|it| it.running().is_none())?;
    let due = due(volume, standby, schedule, now)?;
    let leaves = must_leave(draft, standby);
    if due > now && !leaves && standby.obstacle.is_empty() && volume.policy() >= VolumePolicy::Auto
    {
        return Some(due);
    }
    let home = volume.node.clone();
    let is_new = |target: &NodeId| *target != standby.node && !standby.full_nodes.contains(target);
    let is_due = |target: &NodeId| due <= now || (leaves && is_new(target));
    match plan(draft, scheduler, volume, standby) {
        Ok((group, target))
            if is_due(&target) && !busy.contains(&home) && !busy.contains(&target) =>
        {
            begin(draft, &group, &target, Cause::Label);
            busy.extend([home, target]);
            None
        }
        Ok(_) => {
            edit(draft, name, |it| it.obstacle.clear());
            Some(due).filter(|due| *due > now)
        }
        Err(obstacle) => {
            edit(draft, name, |it| {
                (it.obstacle, it.is_requested, it.is_forced) = (obstacle, false, false);
            });
            Some(now + Duration::from_mins(1))
        }
    }
}

/// The group and its target, or why there can be no cycle.
fn plan(
    draft: &Draft<'_>,
    scheduler: &dyn Scheduler,
    volume: &Volume,
    standby: &Standby,
) -> Result<(Group, NodeId), String> {
    if !volume.waits_for_home() && !volume.moves_with_tasks() {
        return Err(format!("it needs the label {POLICY}=keep or move"));
    }
    let group = Group::of_standby(draft, volume)?;
    if !group.is_reachable(draft) {
        return Err(format!("{} is down", volume.hostname));
    }
    if group.volumes.iter().any(|it| it.moving.is_some()) {
        return Err("the volume is moving".into());
    }
    // A volume that is new in its group goes where the others are.
    let mut known = group
        .volumes
        .iter()
        .filter_map(|it| draft.node(&it.standby.as_ref()?.node));
    let present = known.find(|it| it.id != volume.node);
    let may_reboot = |node: &Node| {
        standby.copy.is_some()
            && !standby.is_requested
            && draft.now().since(node.status.since) < node_wait::AT_HOME
    };
    let best = || group.best_target(draft, scheduler, &standby.full_nodes);
    let target = match present {
        Some(node) if is_up(draft, &node.id) => {
            let fits = node.status.state != NodeState::Ready
                || group.check_target(draft, scheduler, node).is_ok();
            // A copy on a node without room for the tasks is better than none.
            (!fits || standby.full_nodes.contains(&node.id))
                .then(best)
                .and_then(Result::ok)
                .unwrap_or_else(|| node.id.clone())
        }
        Some(node) if may_reboot(node) => {
            return Err(format!("{} is down", hostname(draft, &node.id)));
        }
        Some(_) | None => best()?,
    };
    Ok((group, target))
}

/// The reason for a cycle.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Label,
    /// A small volume has changed. Its copy follows every change, and its node pulls no image.
    Change,
}

pub(super) fn begin(draft: &mut Draft<'_>, group: &Group, target: &NodeId, cause: Cause) {
    let is_automatic = cause == Cause::Change;
    let (now, max_freeze) = (draft.now(), group.max_freeze(draft));
    let names: Vec<String> = group.volumes.iter().map(|it| it.name.clone()).collect();
    let known = || group.volumes.iter().filter_map(|it| it.standby.as_ref());
    let last = known()
        .flat_map(|it| [it.cycle, it.copy.as_ref().map_or(0, |copy| copy.cycle)])
        .filter(|it| !is_forged_epoch(*it))
        .max();
    let cycle = last
        .unwrap_or_default()
        .saturating_add(1)
        .max(epoch_at(now));
    let is_forced = is_automatic || known().any(|it| it.is_forced && it.is_requested);
    let images: BTreeSet<_> = group
        .tasks
        .iter()
        .map(|it| &it.spec.container.image)
        .filter(|_| !is_automatic)
        .collect();
    for name in &names {
        edit(draft, name, |it| {
            (it.node, it.group) = (target.clone(), names.clone());
            (it.cycle, it.started, it.max_freeze) = (cycle, now, max_freeze);
            (it.is_requested, it.is_forced) = (false, is_forced);
            it.images = images.iter().copied().cloned().collect();
            it.is_automatic = is_automatic;
            it.obstacle.clear();
        });
    }
}
