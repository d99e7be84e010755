//! Chooses nodes for tasks. Tasks of one service and specification are placed together: the nodes
//! that pass all filters are ranked once, and each placement lowers the rank of one node. The
//! status of a task that fits no node says why.

mod candidate;
mod explain;
mod failed_starts;
mod filter;
mod homes;
mod host_ports;
mod overlap;
mod placements;
mod replacement;
mod sick_nodes;
mod spread;

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::cmp::Reverse;

use swarm_model::{
    id::{NodeId, Random, ServiceId, TaskId},
    store::Draft,
    time::Timestamp,
    types::{
        Condition, ConditionKind, Node, Task, TaskState, TaskStatus,
        transition::{self, Component},
    },
};

use crate::volumes;
pub(crate) use candidate::Candidate;
use explain::{Reason, Refusals};
pub(crate) use failed_starts::is_fault_of_node;
use filter::Filters;
use homes::Verdict;
pub(crate) use placements::Placements;
use replacement::{Predecessors, usage_for};
pub(crate) use replacement::{fits_after_updates, fits_beside, fits_now};
pub(crate) use sick_nodes::{excuse_failed_start, is_stranded, skipped_by_update};
use spread::Ranking;

/// Places the waiting tasks. The status of those that fit no node says why. Returns when the first
/// wait for a node ends.
pub(crate) fn schedule(
    draft: &mut Draft<'_>,
    placements: &mut Placements,
    waiting: &[TaskId],
    rng: &mut dyn Random,
) -> Option<Timestamp> {
    let mut wakes = Vec::new();
    let mut groups: BTreeMap<(ServiceId, u64), Vec<TaskId>> = BTreeMap::new();
    for id in waiting {
        let Some(task) = draft
            .task(id)
            .filter(|task| task.status.state == TaskState::Pending)
        else {
            continue;
        };
        // A removed service's task may still look wanted, but no policy keeps it with its data.
        let is_wanted = task.is_wanted() && draft.service(&task.service).is_some();
        if !is_wanted || !draft.may_touch(id) {
            continue;
        }
        if task.node.is_empty() || volumes::has_places(draft, task) {
            let group = groups.entry((task.service.clone(), task.spec_version));
            group.or_default().push(id.clone());
        } else {
            let task = task.clone();
            confirm(draft, placements, &task);
        }
    }
    for mut ids in groups.into_values() {
        // The newest first, so that the place that a task frees goes to its replacement. Then lower
        // slots: people expect `web.1` on the best node.
        let order = |task: &Task| (Reverse(task.meta.age()), task.slot);
        ids.sort_by_cached_key(|id| draft.task(id).map(order));
        let follows =
            |id: &TaskId| (draft.task(id)).is_some_and(|task| volumes::has_places(draft, task));
        let (with_volumes, others): (Vec<TaskId>, Vec<TaskId>) = ids.into_iter().partition(follows);
        for id in &with_volumes {
            wakes.extend(place_with_volumes(draft, placements, id, rng));
        }
        place_group(draft, placements, &others);
    }
    wakes.into_iter().min()
}

/// Places one task, because its volumes may get homes that decide about the next one.
fn place_with_volumes(
    draft: &mut Draft<'_>,
    placements: &mut Placements,
    id: &TaskId,
    rng: &mut dyn Random,
) -> Option<Timestamp> {
    let task = draft.task(id).filter(|_| draft.may_touch(id))?.clone();
    match homes::verdict(draft, placements, &task) {
        Verdict::Wait(reason, end) => {
            draft.explain_task(id, &reason);
            return end;
        }
        Verdict::Home(node) if task.node.is_empty() || task.node == node => {
            let filters = Filters::new(&task, draft);
            if assign_unchecked(draft, placements, &filters, task, &node).is_err() {
                let text = "the home of its volume has no free host-mode port";
                draft.explain_task(id, &Condition::new(ConditionKind::VolumeInUse, text));
            }
        }
        Verdict::Anywhere if task.node.is_empty() => {
            place_group(draft, placements, core::slice::from_ref(id));
        }
        Verdict::Home(_) | Verdict::Anywhere => confirm(draft, placements, &task),
    }
    let placed = draft
        .task(id)
        .filter(|it| it.status.state == TaskState::Assigned);
    if let Some(mut task) = placed.cloned() {
        volumes::note_placed(draft, &mut task, rng);
        draft.put_task(task);
    }
    None
}

/// The nodes of `nodes` that cannot take the task, by reason, with the texts that [`schedule`]
/// writes.
pub(crate) fn refused_nodes<'a>(
    task: &Task,
    draft: &Draft<'_>,
    nodes: impl Iterator<Item = &'a Node>,
    placements: &Placements,
) -> Vec<(String, Vec<NodeId>)> {
    let filters = Filters::new(task, draft);
    let mut refused: BTreeMap<Reason, Vec<NodeId>> = BTreeMap::new();
    for node in nodes {
        if let Err(reason) = filters.check(node, placements.usage(&node.id)) {
            refused.entry(reason).or_default().push(node.id.clone());
        }
    }
    let refused = refused.into_iter();
    refused
        .map(|(reason, nodes)| (reason.text(nodes.len()), nodes))
        .collect()
}

/// Whether the node of `old` could take `new` if `old` had ended.
pub(crate) fn fits_instead(
    draft: &Draft<'_>,
    placements: &Placements,
    new: &Task,
    old: &Task,
) -> bool {
    let is_allowed = new.node.is_empty() || new.node == old.node;
    let node = draft.node(&old.node).filter(|_| is_allowed);
    node.is_some_and(|node| {
        let usage = placements.usage_without(&old.node, [old]);
        Filters::new(new, draft).check(node, &usage).is_ok()
    })
}

/// Places a task of a global service. Its node is fixed, so it is only checked.
fn confirm(draft: &mut Draft<'_>, placements: &mut Placements, task: &Task) {
    let filters = Filters::new(task, draft);
    if let Err(reason) = assign(draft, placements, &filters, &task.id, &task.node) {
        let mut refusals = Refusals::default();
        if let Some(reason) = reason {
            refusals.count(reason);
        }
        draft.explain_task(&task.id, &refusals.condition());
    }
}

fn place_group(draft: &mut Draft<'_>, placements: &mut Placements, ids: &[TaskId]) {
    let Some(first) = ids.first().and_then(|id| draft.task(id)).cloned() else {
        return;
    };
    let filters = Filters::new(&first, draft);
    let mut refusals = Refusals::default();
    let old = Predecessors::of(draft, ids);
    let mut fitting: Vec<&Node> = Vec::new();
    for node in draft.nodes() {
        match filters.check(node, placements.usage(&node.id)) {
            Ok(()) => fitting.push(node),
            Err(_)
                if old
                    .heir_on(draft, placements, &filters, ids, &node.id)
                    .is_some() =>
            {
                fitting.push(node);
            }
            Err(reason) => refusals.count(reason),
        }
    }
    let avoided = sick_nodes::avoided(draft, placements, &first, &fitting);
    // A renamed database spreads away from its earlier self, as a replica would.
    let taken = volumes::instance_nodes(draft, &first);
    if fitting
        .iter()
        .filter(|it| !taken.contains(&it.id) && !avoided.contains(&it.id))
        .count()
        >= ids.len()
    {
        fitting.retain(|it| !taken.contains(&it.id));
    }
    let mut ranking = old.left_out(placements, |it| {
        Ranking::new(&first, &fitting, &avoided, it, draft.now())
    });
    let mut rest = ids.iter().peekable();
    let is_unplaced = |draft: &Draft<'_>, id| draft.task(id).is_some_and(|it| it.node.is_empty());
    while let Some(&next) = rest.peek()
        && let Some(node) = ranking.best()
    {
        let heir = old.heir_on(draft, placements, &filters, ids, &node);
        let id = heir.filter(|it| draft.may_touch(it)).unwrap_or(next);
        if !draft.may_touch(next) || !is_unplaced(draft, next) {
            rest.next();
        } else if let Err(reason) = assign(draft, placements, &filters, id, &node) {
            // The node has become full with earlier tasks of the group.
            if let Some(reason) = reason {
                refusals.count(reason);
            }
            ranking.remove(&node);
        } else {
            ranking.placed(&node);
        }
    }
    let reasons = refusals.condition();
    for id in rest {
        if is_unplaced(draft, id) {
            draft.explain_task(id, &reasons);
        }
    }
}

/// Gives a task the node, and what the filters have found free there. The error has no reason if
/// the node does not exist.
fn assign(
    draft: &mut Draft<'_>,
    placements: &mut Placements,
    filters: &Filters,
    id: &TaskId,
    node: &NodeId,
) -> Result<(), Option<Reason>> {
    let (task, found) = draft.task(id).zip(draft.node(node)).ok_or(None)?;
    filters.check(found, &usage_for(draft, placements, filters, task, found))?;
    assign_unchecked(draft, placements, filters, task.clone(), node)
}

/// Gives a task a node that has passed the filters.
fn assign_unchecked(
    draft: &mut Draft<'_>,
    placements: &mut Placements,
    filters: &Filters,
    mut task: Task,
    node: &NodeId,
) -> Result<(), Option<Reason>> {
    let found = draft.node(node).ok_or(None)?;
    let usage = usage_for(draft, placements, filters, &task, found);
    task.node = node.clone();
    task.generic_resources = filters.generic(found, &usage).unwrap_or_default();
    if !host_ports::number(draft, found, &usage, &mut task) {
        return Err(Some(Reason::HostPort));
    }
    let next = TaskStatus {
        timestamp: draft.now(),
        state: TaskState::Assigned,
        message: String::from("scheduler assigned task to node"),
        ..TaskStatus::default()
    };
    if transition::advance(Component::Scheduler, &mut task.status, next).is_ok() {
        placements.reserve(&task, node);
        generic_resources::record_devices(draft, &task);
        draft.put_task(task);
    }
    Ok(())
}

mod generic_resources;
#[cfg(test)]
mod tests;
