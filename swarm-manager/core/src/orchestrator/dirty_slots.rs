//! Tracks which slots of a service need reconciling, so that the cost of a change does not grow
//! with the number of replicas.
//!
//! A slot is *stable* if its one task runs where it should. Nothing happens to it until its tasks,
//! its node or the service change, or an update comes to it. Decisions that depend on all slots,
//! such as scaling down and the end of an update, are still made by a pass over all of them.

use alloc::{collections::BTreeSet, vec::Vec};

use swarm_model::{
    id::{NodeId, ServiceId, TaskId},
    store::Draft,
    types::{Service, ServiceMode, Task, TaskState},
};

use super::{
    Context, Plan, reaper, restart,
    slots::{Slot, SlotKey, Slots},
    update,
};

/// What the leader remembers of a service's slots. It is invalid when the service or the cluster's
/// settings change.
#[derive(Debug, Default)]
pub(crate) struct SlotTracker {
    is_global: bool,
    /// All tasks of the service.
    tasks: BTreeSet<(SlotKey, TaskId)>,
    /// Slots that have changed, or are not stable.
    dirty: BTreeSet<SlotKey>,
    /// Stable slots.
    stable: BTreeSet<SlotKey>,
    /// Those of them that wait for their turn in an update.
    outdated: BTreeSet<SlotKey>,
}

/// The slots of a service that one pass considers.
#[derive(Debug)]
pub(super) struct SlotSubset {
    pub(super) keys: BTreeSet<SlotKey>,
    /// The committed tasks in these slots.
    tasks: Vec<TaskId>,
}

impl SlotTracker {
    pub(super) fn new(draft: &Draft<'_>, service: &Service) -> Self {
        let tasks = draft.tasks_of_service(&service.id);
        Self {
            is_global: service.spec.mode == ServiceMode::Global,
            tasks: tasks
                .map(|task| (SlotKey::of(service, task), task.id.clone()))
                .collect(),
            ..Self::default()
        }
    }

    /// Notes that a task in this slot and on this node has changed, or no longer `exists`.
    pub(crate) fn note_task(&mut self, id: &TaskId, (slot, node): (u64, &NodeId), exists: bool) {
        let key = if self.is_global {
            SlotKey::Node(node.clone())
        } else {
            SlotKey::Number(slot)
        };
        self.wake(&key);
        if exists {
            self.tasks.insert((key, id.clone()));
        } else {
            self.tasks.remove(&(key, id.clone()));
        }
    }

    /// Notes that a node has changed, which may need a task of this global service.
    pub(crate) fn note_node(&mut self, node: &NodeId) {
        self.wake(&SlotKey::Node(node.clone()));
    }

    fn wake(&mut self, key: &SlotKey) {
        self.stable.remove(key);
        self.outdated.remove(key);
        self.dirty.insert(key.clone());
    }

    /// The slots that the last [`part`](Self::part) has left out.
    pub(super) const fn stable(&self) -> &BTreeSet<SlotKey> {
        &self.stable
    }

    /// The dirty slots, and those whose turn may have come.
    pub(super) fn part(&mut self, service: &Service) -> SlotSubset {
        let next = self.outdated.iter().take(update::max_batch(service));
        for key in next.cloned().collect::<Vec<_>>() {
            self.wake(&key);
        }
        let tasks = self.dirty.iter().flat_map(|key| {
            let from = self.tasks.range((key.clone(), TaskId::default())..);
            from.take_while(move |(other, _)| other == key)
                .map(|(_, id)| id.clone())
        });
        SlotSubset {
            keys: self.dirty.clone(),
            tasks: tasks.collect(),
        }
    }

    /// Classifies the slots of a pass. Those that the plan changes stay dirty, because its
    /// transaction may be refused.
    pub(super) fn learn(&mut self, context: Context<'_>, slots: &Slots<'_>, plan: &Plan) {
        self.dirty = plan
            .created
            .iter()
            .chain(slots.removed.keys())
            .cloned()
            .collect();
        if self.is_global {
            let nodes = context.draft.touched_nodes();
            self.dirty
                .extend(nodes.map(|node| SlotKey::Node(node.id.clone())));
        }
        for (key, slot) in &slots.by_key {
            match stable_task(context, slot, plan).filter(|_| !self.dirty.contains(key)) {
                Some(task) => {
                    self.stable.insert(key.clone());
                    if update::dirty(context, task) {
                        self.outdated.insert(key.clone());
                    }
                }
                None => self.wake(key),
            }
        }
    }
}

/// The task of a stable slot.
fn stable_task<'t>(context: Context<'_>, slot: &Slot<'t>, plan: &Plan) -> Option<&'t Task> {
    let (task, earlier) = slot.tasks.split_last()?;
    let is_stable = task.status.state == TaskState::Running
        && task.desired_state == TaskState::Running
        && !task.draining
        && !plan.stopping.contains(&task.id)
        && earlier.iter().all(|task| reaper::is_dead(task))
        && context
            .node(&task.node)
            .is_some_and(|it| it.accepts_tasks() && !it.cannot_start_tasks())
        && !restart::has_lost_node(context, task)
        && !update::watches(context, slot, task)
        && reaper::surplus(&slot.tasks, reaper::limit(context.draft)).is_empty();
    is_stable.then_some(task)
}

/// The tasks of a service, or of a part of it, with those that the draft has made.
pub(super) fn tasks<'d>(
    draft: &'d Draft<'_>,
    service: &'d ServiceId,
    part: Option<&SlotSubset>,
) -> Vec<&'d Task> {
    match part {
        Some(part) => part
            .tasks
            .iter()
            .filter_map(|id| draft.task(id))
            .chain(draft.tasks_made_for(service))
            .collect(),
        None => draft.tasks_of_service(service).collect(),
    }
}
