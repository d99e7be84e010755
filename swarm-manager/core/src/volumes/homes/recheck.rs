//! A swarm that is rebuilt from an older state asks every node whether it has become the home of a
//! volume since. No task gets the volume until all nodes have replied that are not down.

use alloc::{format, string::String, vec::Vec};

use swarm_model::{
    id::{NodeId, Random},
    store::Draft,
    types::{LaterCopy, Node, NodeState, Recheck, Volume, VolumeData},
};

use super::{adoption::kept_apart, hostname, raise_epoch, with_new_home};

/// Begins the recheck of a restored record, and ends its move. The commit of that may be lost, so its
/// seal stays.
pub(crate) fn begin_recheck(draft: &Draft<'_>, volume: &mut Volume) {
    let earlier = volume.recheck.take().filter(|it| !it.is_decided);
    volume.moving = None;
    volume.watch = None;
    volume.recheck = (volume.data != VolumeData::Shared).then(|| Recheck {
        epoch: earlier.map_or(volume.epoch, |it| it.epoch),
        nodes: draft.nodes().map(|node| node.id.clone()).collect(),
        ..Recheck::default()
    });
    raise_epoch(volume, draft.now());
}

/// Takes a node's reply. A copy that turns up after the decision is left to the operator.
pub(super) fn take_reply(
    volume: &mut Volume,
    node: &NodeId,
    epoch: u64,
    is_sealed: bool,
    is_abandoned: bool,
) {
    let Some(recheck) = volume.recheck.as_mut().filter(|it| it.nodes.contains(node)) else {
        return;
    };
    recheck.nodes.retain(|it| it != node);
    let is_later = epoch > recheck.epoch;
    if is_later && !recheck.is_decided {
        let (node, is_superseded) = (node.clone(), is_sealed || is_abandoned);
        recheck.later.push(LaterCopy {
            node,
            epoch,
            is_superseded,
        });
    }
    if (is_later || is_abandoned) && !is_sealed && volume.node != *node {
        volume.add_other_copy(node, true);
    }
}

/// The nodes whose replies the decision waits for.
fn awaited<'d>(draft: &'d Draft<'_>, recheck: &'d Recheck) -> impl Iterator<Item = &'d Node> {
    let nodes = recheck.nodes.iter().filter_map(|id| draft.node(id));
    nodes.filter(|node| node.status.state != NodeState::Down)
}

fn latest(recheck: &Recheck) -> Option<&LaterCopy> {
    recheck.later.iter().max_by_key(|copy| copy.epoch)
}

/// Why no task can have the volume yet.
pub(super) fn obstacle(draft: &Draft<'_>, volume: &Volume) -> Option<String> {
    let recheck = volume.recheck.as_ref().filter(|it| !it.is_decided)?;
    let choose = format!("choose a copy with `volume adopt {} NODE`", volume.name);
    Some(match (awaited(draft, recheck).next(), latest(recheck)) {
        (None, Some(copy)) => format!(
            "has left {} since the backup, and no node that is up has the later copy: bring that node back, or {choose}",
            hostname(draft, &copy.node)
        ),
        (Some(node), _) if node.is_awaited() => format!(
            "may have a later copy on {}, which has not rejoined since the restore: rejoin or remove it, or {choose}",
            hostname(draft, &node.id)
        ),
        (_, _) => String::from("is being searched for on the nodes"),
    })
}

/// Decides the homes whose nodes have replied, and ends the rechecks that have no node left.
pub(crate) fn conclude_rechecks(draft: &mut Draft<'_>, rng: &mut dyn Random) {
    let open: Vec<Volume> = draft
        .volumes()
        .filter(|it| it.recheck.is_some())
        .cloned()
        .collect();
    for volume in open {
        if !draft.is_full() {
            let next = next(draft, volume, rng);
            draft.put_volume(next);
        }
    }
}

fn next(draft: &Draft<'_>, mut volume: Volume, rng: &mut dyn Random) -> Volume {
    let mut recheck = volume.recheck.take().unwrap_or_default();
    (recheck.nodes).retain(|id| draft.node(id).is_some());
    (recheck.later).retain(|copy| copy.is_superseded || draft.node(&copy.node).is_some());
    let is_complete = awaited(draft, &recheck).next().is_none();
    if !recheck.is_decided && is_complete && latest(&recheck).is_none_or(|it| !it.is_superseded) {
        match latest(&recheck) {
            Some(copy) => volume = with_later_home(draft, volume, &copy.node, rng),
            // The nodes report again what was ignored meanwhile.
            None => raise_epoch(&mut volume, draft.now()),
        }
        (recheck.is_decided, recheck.later) = (true, Vec::new());
    }
    volume.recheck = Some(recheck).filter(|it| !it.is_decided || !it.nodes.is_empty());
    volume
}

/// The tasks that the backup has at the earlier home are replaced, as after an adoption.
fn with_later_home(
    draft: &Draft<'_>,
    before: Volume,
    node: &NodeId,
    rng: &mut dyn Random,
) -> Volume {
    let earlier = Some(before.node.clone()).filter(|it| it != node && draft.node(it).is_some());
    let apart = kept_apart(draft, &before, node);
    let mut volume = with_new_home(draft, before, node, rng);
    for user in &mut volume.users {
        user.is_newcomer |= apart.contains(&user.service);
    }
    if let Some(earlier) = earlier {
        volume.add_other_copy(&earlier, true);
    }
    volume.data = VolumeData::Chosen;
    volume.adopted_at = draft.index().saturating_add(1);
    volume
}
