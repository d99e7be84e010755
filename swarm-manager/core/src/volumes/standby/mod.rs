//! Standby copies of volumes, as the leader drives them. It chooses the target and begins each
//! cycle; the target runs it, and reports. `cycles` begins them, `reports` ends them, and this file
//! keeps the records in step with the labels. `automatic` copies small volumes without a label, and
//! `promotion` lets those fail over. No other copy is promoted without the operator.

mod automatic;
mod cycles;
mod promotion;
mod reports;
#[cfg(test)]
mod tests;

use alloc::{collections::BTreeSet, string::String, vec::Vec};

use swarm_model::{
    id::NodeId,
    labels::{cron::Schedule, volume},
    limits::is_forged_epoch,
    store::Draft,
    time::Timestamp,
    types::{NodeState, Standby, Volume, VolumeData},
};

use crate::volumes::moves::Scheduler;
pub(crate) use automatic::Retries;
pub(crate) use promotion::promote_copies;
pub(crate) use reports::take_report;

/// The first service of a volume that has the label, and its schedule.
pub(crate) fn schedule(draft: &Draft<'_>, volume: &Volume) -> Option<(String, Schedule)> {
    volume.users.iter().find_map(|user| {
        let labels = &draft
            .service_by_name(&user.service)?
            .spec
            .annotations
            .labels;
        Some((user.service.clone(), volume::standby(labels).ok()??))
    })
}

/// Returns when to call it again even if nothing happens.
pub(crate) fn drive(
    draft: &mut Draft<'_>,
    scheduler: &dyn Scheduler,
    retries: &mut Retries,
) -> Option<Timestamp> {
    retries.expire(draft.now());
    let (mut turns, mut busy) = (Vec::new(), BTreeSet::new());
    for volume in draft.volumes() {
        let (standby, label) = (volume.standby.as_ref(), schedule(draft, volume));
        if let Some(running) = standby.filter(|it| it.running().is_some()) {
            busy.extend([volume.node.clone(), running.node.clone()]);
        }
        if standby.is_some() || label.is_some() || volume.watch.is_some() {
            turns.push((standby.map(|it| it.started), volume.name.clone(), label));
        }
    }
    // A node has one cycle at a time, and the group that has waited longest is next.
    turns.sort_by_key(|turn| turn.0);
    let mut wakes = Vec::new();
    for (_, name, label) in turns {
        if draft.is_full() {
            break;
        }
        cycles::supervise(draft, &name);
        let standby = draft
            .volume(&name)
            .and_then(|volume| volume.standby.as_ref());
        if label.is_none() && standby.is_none_or(|standby| standby.is_automatic) {
            wakes.extend(automatic::drive(
                draft, scheduler, &name, retries, &mut busy,
            ));
            continue;
        }

        let (service, schedule) = label.unzip();
        edit(draft, &name, |it| {
            if let Some(service) = service {
                it.service = service;
                it.is_automatic = false;
            }
        });
        if let Some(schedule) = schedule {
            wakes.extend(cycles::begin_if_due(
                draft, scheduler, &name, &schedule, &mut busy,
            ));
        } else if let Some(volume) = draft.volume(&name).and_then(|it| without_label(draft, it)) {
            draft.put_volume(volume);
        }
    }
    wakes.into_iter().min()
}

/// Changes the record of a volume's standby, and forgets the nodes that have left the swarm.
pub(crate) fn edit(draft: &mut Draft<'_>, name: &str, change: impl FnOnce(&mut Standby)) {
    let Some(mut volume) = draft.volume(name).cloned() else {
        return;
    };
    let standby = volume.standby.get_or_insert_default();
    let before = [standby.node.clone(), standby.copy_node.clone()];
    forget_forged_cycles(standby);
    change(standby);
    if standby.copy.is_none() || draft.node(&standby.copy_node).is_none() {
        (standby.copy, standby.copy_node) = (None, NodeId::default());
    }
    let is_former = |id: &NodeId| {
        ![&standby.node, &standby.copy_node].contains(&id) && draft.node(id).is_some()
    };
    let former: BTreeSet<NodeId> = standby
        .former
        .iter()
        .cloned()
        .chain(before)
        .filter(is_former)
        .collect();
    standby.former = former.into_iter().collect();
    draft.put_volume(volume);
}

/// Lets the cycles follow the clock again. The node of such a copy keeps it.
fn forget_forged_cycles(standby: &mut Standby) {
    standby.copy.take_if(|it| is_forged_epoch(it.cycle));
    if is_forged_epoch(standby.ended) {
        standby.ended = 0;
    }
    if is_forged_epoch(standby.cycle) {
        standby.cycle = standby.ended;
    }
}

/// A copy outlives its service, as the volume does. It ends with the label, but only while the home
/// has the data. Its node then sets it aside.
fn without_label(draft: &Draft<'_>, volume: &Volume) -> Option<Volume> {
    let mut standby = volume.standby.clone().filter(|it| it.running().is_none())?;
    if volume.user(&standby.service).is_none() || draft.service_by_name(&standby.service).is_some()
    {
        standby.service.clear();
    }
    let others = members(&standby).filter(|name| **name != volume.name);
    let mut others = others.filter_map(|name| draft.volume(name)?.standby.as_ref());
    let owner =
        others.find(|it| !it.service.is_empty() && members(it).any(|name| *name == volume.name));
    drop(others);
    standby.is_requested = owner.is_some_and(|it| it.is_requested);
    standby.obstacle = owner.map_or_else(
        || "no service has the label".into(),
        |it| it.obstacle.clone(),
    );
    let is_safe = volume.data == VolumeData::Present
        && !volume.is_unconfirmed()
        && (draft.node(&volume.node)).is_some_and(|it| it.status.state == NodeState::Ready);
    let stays = !standby.service.is_empty() || owner.is_some() || !is_safe;
    Some(Volume {
        standby: stays.then_some(standby),
        ..volume.clone()
    })
}

/// The volumes of the last cycle, and those of the last copy.
fn members(standby: &Standby) -> impl Iterator<Item = &String> {
    standby
        .group
        .iter()
        .chain(standby.copy.iter().flat_map(|it| &it.group))
}
