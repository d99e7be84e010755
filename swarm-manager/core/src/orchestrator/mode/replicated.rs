//! Replicated services: as many filled slots as replicas. New slots get the lowest free numbers.
//! Scaling down first removes slots without a running task, then slots on the nodes with the most
//! tasks of the service. If each slot has a volume, it removes the highest slots instead, and the
//! slot at the home of a shared volume goes last.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use swarm_model::{
    id::NodeId,
    limits,
    types::TaskState,
    volumes::{followed, prototype},
};

use crate::orchestrator::{
    Context, NewTask, Plan, node_drain, restart,
    slots::{Slot, SlotKey, Slots},
    update,
};

/// `stable` are the service's other slots. They are filled, and stay.
pub(in crate::orchestrator) fn decide(
    context: Context<'_>,
    slots: &Slots<'_>,
    stable: &BTreeSet<SlotKey>,
    replicas: u64,
    plan: &mut Plan,
) {
    let filled: Vec<(&SlotKey, &Slot<'_>)> = slots
        .by_key
        .iter()
        .filter(|(_key, slot)| restart::is_filled(slot))
        .collect();
    let kept = choose_kept(context, &filled, replicas);
    let kept_slots: Vec<(&SlotKey, &Slot<'_>)> = slots
        .by_key
        .iter()
        .filter(|(key, _slot)| kept.contains(*key))
        .collect();
    node_drain::decide(context, &kept_slots, plan);
    for (key, slot) in &kept_slots {
        restart::reconcile_slot(context, key, slot, true, plan);
    }
    add_missing(context, slots, &kept, stable, replicas, plan);
    for (key, slot) in &slots.by_key {
        // Removes all tasks of slots that were scaled away, and of dead slots whose number was not
        // used again.
        if !kept.contains(key) && !plan.created.contains(key) {
            for task in &slot.tasks {
                plan.stop(&task.id, TaskState::Remove);
            }
        }
    }
    update::decide(context, &kept_slots, plan);
}

/// The slots that stay, at most `replicas`.
fn choose_kept(
    context: Context<'_>,
    filled: &[(&SlotKey, &Slot<'_>)],
    replicas: u64,
) -> BTreeSet<SlotKey> {
    let limit = usize::try_from(replicas).unwrap_or(usize::MAX);
    if filled.len() <= limit {
        return filled.iter().map(|(key, _slot)| (*key).clone()).collect();
    }
    let (draft, service) = (context.draft, context.service);
    let mounts = followed(draft, &prototype(service, 1));
    if mounts.iter().any(|(mount, _)| mount.is_per_slot) {
        return filled
            .iter()
            .take(limit)
            .map(|(key, _slot)| (*key).clone())
            .collect();
    }
    let mut by_priority: Vec<(KeepPriority, &SlotKey)> = filled
        .iter()
        .map(|(key, slot)| (KeepPriority::of(context, slot), *key))
        .collect();
    by_priority.sort();
    // The second task on a node is removed before the first task of any node, and so on.
    let mut copies: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut ranked: Vec<(KeepPriority, u64, &SlotKey)> = Vec::with_capacity(by_priority.len());
    for (priority, key) in by_priority {
        let node = priority.node.clone();
        let copy = copies.entry(node).or_default();
        *copy = copy.saturating_add(1);
        ranked.push((priority, *copy, key));
    }
    ranked.sort_by(|a, b| {
        let (a, b) = ((a.0.rank(), a.1, a.2), (b.0.rank(), b.1, b.2));
        a.cmp(&b)
    });
    let kept = ranked.into_iter().take(limit);
    kept.map(|(_priority, _copy, key)| key.clone()).collect()
}

/// How much a slot is worth keeping. The smallest values are kept.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeepPriority {
    draining: bool,
    without_home: bool,
    unplaced: bool,
    idle: bool,
    node: NodeId,
}

impl KeepPriority {
    fn of(context: Context<'_>, slot: &Slot<'_>) -> Self {
        let live: Vec<_> = slot.live().collect();
        let node = live
            .iter()
            .map(|task| &task.node)
            .find(|node| !node.is_empty());
        Self {
            // The slot was chosen for removal in an earlier pass, and must be chosen again.
            draining: !live.is_empty() && live.iter().all(|task| task.draining),
            without_home: live
                .iter()
                .all(|task| followed(context.draft, task).is_empty()),
            unplaced: node.is_none(),
            idle: live
                .iter()
                .all(|task| task.status.state != TaskState::Running),
            node: node.cloned().unwrap_or_default(),
        }
    }

    fn rank(&self) -> (bool, bool, bool, bool) {
        (self.draining, self.without_home, self.unplaced, self.idle)
    }
}

fn add_missing(
    context: Context<'_>,
    slots: &Slots<'_>,
    kept: &BTreeSet<SlotKey>,
    stable: &BTreeSet<SlotKey>,
    replicas: u64,
    plan: &mut Plan,
) {
    let have = u64::try_from(kept.len() + stable.len()).unwrap_or(u64::MAX);
    if have >= replicas {
        return;
    }
    // Earlier releases stored any number of replicas.
    let replicas = replicas.min(limits::max_tasks(&context.service.spec));
    let missing = usize::try_from(replicas.saturating_sub(have)).unwrap_or(usize::MAX);
    let free = (1..=u64::MAX)
        .map(SlotKey::Number)
        .filter(|key| !stable.contains(key) && !kept.contains(key));
    // The next step adds the rest, so that no transaction is too large.
    for key in free.take(missing.min(context.draft.capacity().objects)) {
        // The task that a sleep has stopped may still have the slot's files open.
        let mut earlier = slots.by_key.get(&key).into_iter().flat_map(|it| &it.tasks);
        let waits =
            context.service.sleep.is_some() && earlier.any(|it| !it.status.state.is_terminal());
        plan.create(NewTask {
            waits,
            ..NewTask::at_once(key)
        });
    }
}
