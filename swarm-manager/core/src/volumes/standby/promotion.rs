//! The failover of a volume under `auto` to its standby copy, when its home is lost. A proxy takes the
//! latest copy. Any other program takes only a current one, because an older state may be worse than
//! a wait: it could silently undo transactions.

use alloc::{string::String, vec::Vec};

use swarm_model::{
    id::Random,
    labels::node_wait,
    store::Draft,
    time::Timestamp,
    types::{Generation, Node, NodeState, Protection, Volume, VolumeData},
};

use crate::volumes::{
    homes::{labelled_wait, promote},
    moves::{Group, Scheduler},
};

/// Promotes the copies that are due. Returns when the next one is.
pub(crate) fn promote_copies(
    draft: &mut Draft<'_>,
    scheduler: &dyn Scheduler,
    rng: &mut dyn Random,
) -> Option<Timestamp> {
    let candidates = draft.volumes().filter(|volume| volume.standby.is_some());
    let candidates = candidates.filter(|volume| lost_since(draft, volume).is_some());
    let names: Vec<String> = candidates.map(|volume| volume.name.clone()).collect();

    let mut wakes = Vec::new();
    for name in names {
        let Some(promotion) = plan(draft, scheduler, &name).filter(|_| !draft.is_full()) else {
            continue;
        };
        if promotion.due > draft.now() {
            wakes.push(promotion.due);
        } else {
            promotion.carry_out(draft, rng);
        }
    }
    wakes.into_iter().min()
}

/// The volumes that become the data on one node together.
struct Promotion {
    /// The records before the promotion.
    volumes: Vec<Volume>,
    node: Node,
    cycle: u64,
    due: Timestamp,
}

/// The time at which the home went down. Only a proxy leaves a home that was removed, because a
/// host that joins again is removed first.
fn lost_since(draft: &Draft<'_>, volume: &Volume) -> Option<Timestamp> {
    match draft.node(&volume.node) {
        Some(home) => (home.status.state == NodeState::Down).then_some(home.status.since),
        None => (volume.protection() == Protection::Movable).then(Timestamp::default),
    }
}

/// The copy that may replace the volume without the operator. The operator has to choose first if a
/// service has a copy of its own.
fn promotable(volume: &Volume) -> Option<&Generation> {
    let is_settled = volume.data == VolumeData::Present
        && volume.other_copies.is_empty()
        && volume.moving.is_none()
        && !volume.is_unconfirmed();

    match volume.protection() {
        _ if !is_settled => None,
        Protection::Absent => None,
        Protection::Movable => volume.standby.as_ref()?.copy.as_ref(),
        Protection::Awaited => volume.current_copy(),
    }
}

fn plan(draft: &Draft<'_>, scheduler: &dyn Scheduler, name: &str) -> Option<Promotion> {
    let volume = draft
        .volume(name)
        .filter(|volume| volume.active_user().is_some())?;
    let lost_since = lost_since(draft, volume)?;
    let home = draft.node(&volume.node);
    // A task that runs on without its agent may have written since the last report.
    if volume.waits_for_home() && home.is_some_and(Node::runs_unattended) {
        return None;
    }
    let cycle = promotable(volume)?.cycle;
    let node = draft.node(&volume.standby.as_ref()?.copy_node)?;

    let is_in_copy = |member: &Volume| {
        let standby = member.standby.as_ref();
        standby.is_some_and(|standby| standby.copy_node == node.id)
            && promotable(member).is_some_and(|copy| copy.cycle == cycle)
    };
    let group = Group::of_restore(draft, volume);
    let (volumes, others): (Vec<Volume>, Vec<Volume>) =
        group.volumes.into_iter().partition(is_in_copy);
    if others
        .iter()
        .any(|other| other.node == volume.node && other.waits_for_home())
    {
        return None;
    }
    scheduler.room_for(draft, &group.tasks, node).ok()?;

    let users = volumes.iter().flat_map(|member| &member.users);
    let waits = users.filter_map(|user| labelled_wait(draft, user));
    let absent_since = home.map_or(lost_since, Node::absent_since);
    let due = match waits.max() {
        Some(wait) => lost_since + wait,
        None => absent_since + node_wait::BEFORE_FAILOVER,
    };
    Some(Promotion {
        due,
        volumes,
        node: node.clone(),
        cycle,
    })
}

impl Promotion {
    fn carry_out(self, draft: &mut Draft<'_>, rng: &mut dyn Random) {
        let names: Vec<String> = self
            .volumes
            .iter()
            .map(|volume| volume.name.clone())
            .collect();
        if promote(draft, &self.node, &names, self.cycle, rng).is_err() {
            return;
        }

        for before in self.volumes {
            let Some(mut volume) = draft.volume(&before.name).cloned() else {
                continue;
            };
            let promoted = before.current_copy().and(before.watch);
            for old in volume
                .old_copies
                .iter_mut()
                .filter(|old| old.node == before.node)
            {
                old.fingerprint = promoted.map(|watch| watch.fingerprint);
            }

            // Unlike an adoption, this accepts nothing for the operator.
            volume.lost_on = before.lost_on;
            volume.replaces = before.replaces;
            volume.set_aside_on = if promoted.is_some() {
                before.set_aside_on
            } else {
                before.hostname
            };
            draft.put_volume(volume);
        }
    }
}
