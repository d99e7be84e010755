//! Replicated services: as many filled slots as replicas. New slots get the lowest free numbers.
//! Scaling down first removes slots without a running task and those of a paused update, then slots
//! where the service has the most tasks: by its placement preferences, then by node. If each slot has a volume, it removes the highest slots instead, and the
//! slot at the home of a shared volume goes last.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use swarm_model::{
    constraint,
    id::NodeId,
    limits,
    types::{Task, TaskState},
    volumes::{followed, prototype},
};

use crate::orchestrator::{
    Context, NewTask, Plan, Template, fallback, node_drain, restart,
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
    let mut ranked: Vec<Candidate<'_>> = filled
        .iter()
        .map(|(key, slot)| Candidate::of(context, key, slot))
        .collect();
    // The second task on a node is removed before the first task of any node. The same then holds
    // for each preference, from the last to the first.
    let levels = ranked.first().map_or(0, |first| first.path.len());
    for level in (1..=levels).rev() {
        ranked.sort_by_key(Candidate::order);
        let mut counts: BTreeMap<Vec<String>, u64> = BTreeMap::new();
        for candidate in &mut ranked {
            candidate.path.truncate(level);
            let count = counts.entry(candidate.path.clone()).or_default();
            *count = count.saturating_add(1);
            candidate.position = *count;
        }
    }

    ranked.sort_by_key(Candidate::order);
    let kept = ranked.into_iter().take(limit);
    kept.map(|candidate| candidate.key.clone()).collect()
}

/// A slot that may be scaled away.
struct Candidate<'k> {
    key: &'k SlotKey,
    priority: KeepPriority,
    /// Its node's value for each placement preference, and then that node.
    path: Vec<String>,
    /// Its place among the slots with the same path, from 1.
    position: u64,
}

impl<'k> Candidate<'k> {
    fn of(context: Context<'_>, key: &'k SlotKey, slot: &Slot<'_>) -> Self {
        let id = node_of(slot);
        let node = id.and_then(|id| context.node(id));
        let preferences = context.service.spec.task.placement.spread.iter();
        let values = preferences
            .take(limits::MAX_PREFERENCES)
            .map(|name| node.map_or_default(|node| constraint::node_value(name, node)));

        Self {
            key,
            priority: KeepPriority::of(context, slot),
            path: values
                .chain([id.map_or("", NodeId::as_str).into()])
                .collect(),
            position: 0,
        }
    }

    /// The smallest are kept.
    fn order(&self) -> (KeepPriority, u64, &'k SlotKey) {
        (self.priority, self.position, self.key)
    }
}

fn node_of<'t>(slot: &Slot<'t>) -> Option<&'t NodeId> {
    let mut nodes = slot.live().map(|task| &task.node);
    nodes.find(|node| !node.is_empty())
}

/// How much a slot is worth keeping. The smallest values are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::struct_excessive_bools, reason = "the criteria of an order")]
struct KeepPriority {
    draining: bool,
    without_home: bool,
    unplaced: bool,
    idle: bool,
    /// Whether it has only the release whose update is paused.
    failed: bool,
}

impl KeepPriority {
    fn of(context: Context<'_>, slot: &Slot<'_>) -> Self {
        let live: Vec<_> = slot.live().collect();
        Self {
            // The slot was chosen for removal in an earlier pass, and must be chosen again.
            draining: !live.is_empty() && live.iter().all(|task| task.draining),
            without_home: live
                .iter()
                .all(|task| followed(context.draft, task).is_empty()),
            unplaced: node_of(slot).is_none(),
            idle: live
                .iter()
                .all(|task| task.status.state != TaskState::Running),
            failed: update::is_paused(context.service)
                && !live.iter().any(|task| update::dirty(context, task)),
        }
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
    let template = fallback::for_new_slot(context);
    for key in free.take(missing.min(context.draft.capacity().objects)) {
        // A task that a sleep or scaling has stopped may still have the slot's files open.
        let is_open = |task: &&Task| !task.status.state.is_terminal();
        let mut earlier = slots.by_key.get(&key).into_iter().flat_map(|it| &it.tasks);
        let mut removed = slots.removed.get(&key).into_iter().flatten();
        let waits = (context.service.sleep.is_some() && earlier.any(is_open))
            || removed.any(|task| is_open(task) && !node_drain::may_run_beside(task));
        let is_reached = fallback::has_reached(context, slots.by_key.get(&key));
        plan.create(NewTask {
            template: if is_reached {
                Template::Current
            } else {
                template.clone()
            },
            waits,
            ..NewTask::at_once(key)
        });
    }
}
