//! The search for a volume without a home: every node replies whether it has a copy. A volume is
//! searched for before its first task under `keep` and `move`, and when its home has left the swarm,
//! because the same machine may return as another node.

use alloc::{string::String, vec::Vec};

use swarm_model::{
    constraint::Constraint,
    id::NodeId,
    store::Draft,
    time::Timestamp,
    types::{NodeState, Task, Volume},
};

use super::{epoch_at, hostname, raise_epoch};

/// The nodes of the swarm that have replied with a copy.
pub(super) fn copies<'v>(draft: &Draft<'_>, volume: &'v Volume) -> Vec<&'v NodeId> {
    let found = volume.search.iter().filter(|reply| reply.has_copy);
    let nodes = found.map(|reply| &reply.node);
    nodes.filter(|id| draft.node(id).is_some()).collect()
}

/// Whether all nodes have replied that can. Only `keep` and `move` wait for the workers of a
/// restored swarm.
pub(super) fn is_complete(draft: &Draft<'_>, volume: &Volume) -> bool {
    let searches_first = volume.policy().searches_first();
    draft.nodes().all(|node| {
        node.status.state == NodeState::Down
            || (node.is_awaited() && !searches_first)
            || (volume.search)
                .binary_search_by(|reply| reply.node.cmp(&node.id))
                .is_ok()
    })
}

/// Whether the search for a volume has ended without a copy.
pub(crate) fn is_searched(draft: &Draft<'_>, volume: &Volume) -> bool {
    volume.node.is_empty() && is_complete(draft, volume) && copies(draft, volume).is_empty()
}

/// A node that could not be asked, and on which the task could run.
pub(super) fn unreachable<'d>(
    draft: &'d Draft<'_>,
    volume: &Volume,
    task: &Task,
) -> Option<&'d NodeId> {
    let constraints = Constraint::parse_all(&task.spec.placement.constraints);
    let node = draft.nodes().find(|node| {
        node.status.state == NodeState::Down
            && node.description.is_some()
            && !node.is_replaced()
            && constraints.iter().all(|it| it.matches(node))
            && volume.search.iter().all(|reply| reply.node != node.id)
    });
    node.map(|node| &node.id)
}

/// Whether the search began before a task was made. A volume may have been filled since.
pub(super) fn is_older(volume: &Volume, task_made: Timestamp) -> bool {
    volume.node.is_empty() && !volume.is_lost() && volume.epoch < epoch_at(task_made)
}

/// Begins and ends searches, and forgets the volumes without a home that nothing needs.
pub(crate) fn conclude_searches(draft: &mut Draft<'_>) {
    let has_left = |id| {
        draft
            .node(id)
            .is_none_or(swarm_model::types::Node::is_replaced)
    };
    let open = draft.volumes();
    let open = open.filter(|volume| volume.moving.is_none() && has_left(&volume.node));
    let open = open.filter(|volume| !volume.is_unconfirmed());
    let open: Vec<String> = open.map(|volume| volume.name.clone()).collect();
    for name in open {
        if let Some(volume) = draft.volume(&name).filter(|_| !draft.is_full()) {
            match next(draft, volume.clone()) {
                Some(volume) => draft.put_volume(volume),
                None => draft.remove_volume(&name),
            }
        }
    }
}

fn next(draft: &Draft<'_>, mut volume: Volume) -> Option<Volume> {
    let mut users = volume.users.iter();
    let is_used = users.any(|user| draft.service_by_name(&user.service).is_some());
    if !volume.node.is_empty() {
        volume.node = NodeId::default();
        raise_epoch(&mut volume, draft.now());
        return Some(volume);
    }
    // Only one copy can have the identifier of lost data.
    if let [node] = copies(draft, &volume)[..]
        && (volume.is_lost() || is_complete(draft, &volume))
    {
        volume.node = node.clone();
        let former = core::mem::replace(&mut volume.hostname, hostname(draft, &volume.node));
        volume.search.clear();
        volume.replaces.clear();
        if core::mem::take(&mut volume.awaits_restore) {
            volume.message.clear();
        }
        // The machine of a home that a restore has replaced has come back as the new one.
        let was_home = |id| {
            draft
                .node(id)
                .is_some_and(|it| it.is_replaced() && hostname(draft, &it.id) == former)
        };
        let others = volume
            .other_copies
            .iter()
            .filter(|copy| copy.node != volume.node && !was_home(&copy.node));
        volume.other_copies = others.cloned().collect();
        raise_epoch(&mut volume, draft.now());
        return Some(volume);
    }
    let is_needed =
        volume.is_lost() && (volume.policy().outlives_services() || !is_complete(draft, &volume));
    (is_used || is_needed || (volume.awaits_restore && volume.snapshot().is_some()))
        .then_some(volume)
}
