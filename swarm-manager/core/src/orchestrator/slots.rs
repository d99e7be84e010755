//! The tasks of a service, grouped by slot.

use alloc::{collections::BTreeMap, vec::Vec};

use swarm_model::{
    id::NodeId,
    time::Timestamp,
    types::{Service, ServiceMode, Task, TaskState},
};

/// Identifies a slot of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SlotKey {
    /// The number of a slot of a replicated service, from 1, or of a replicated job, from 0.
    Number(u64),
    /// The node of a slot of a global service.
    Node(NodeId),
}

impl SlotKey {
    pub(super) fn of(service: &Service, task: &Task) -> Self {
        match service.spec.mode {
            ServiceMode::Replicated { .. } | ServiceMode::ReplicatedJob { .. } => {
                Self::Number(task.slot)
            }
            ServiceMode::Global | ServiceMode::GlobalJob => Self::Node(task.node.clone()),
        }
    }
}

/// The tasks of one slot, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Slot<'t> {
    pub(super) tasks: Vec<&'t Task>,
    /// The tasks that had this slot before it was scaled away.
    pub(super) removed: Vec<&'t Task>,
    /// Whether they are of one run of a cron job.
    pub(super) is_of_cron_job: bool,
    /// When the service was last woken. That begins its restart policy anew.
    pub(super) woken_at: Timestamp,
}

impl<'t> Slot<'t> {
    /// Tasks that the managers want to run.
    pub(super) fn live(&self) -> impl Iterator<Item = &'t Task> {
        self.tasks.iter().copied().filter(|task| task.is_wanted())
    }

    pub(super) fn newest(&self) -> Option<&'t Task> {
        self.tasks.last().copied()
    }
}

/// Slots of a service, without the tasks that are being removed, those of a job's earlier runs, and
/// those that rebalancing tries.
#[derive(Debug, Default)]
pub(super) struct Slots<'t> {
    pub(super) by_key: BTreeMap<SlotKey, Slot<'t>>,
    /// The tasks that are being removed.
    pub(super) removed: BTreeMap<SlotKey, Vec<&'t Task>>,
}

impl<'t> Slots<'t> {
    pub(super) fn of(tasks: Vec<&'t Task>, service: &Service) -> Self {
        let mut by_key: BTreeMap<SlotKey, Slot<'t>> = BTreeMap::new();
        let mut removed: BTreeMap<SlotKey, Vec<&'t Task>> = BTreeMap::new();
        for task in tasks {
            if task.desired_state == TaskState::Remove {
                removed
                    .entry(SlotKey::of(service, task))
                    .or_default()
                    .push(task);
            } else if is_of_current_run(service, task) && !service.is_on_trial(task) {
                let slot = by_key.entry(SlotKey::of(service, task)).or_default();
                slot.tasks.push(task);
            }
        }
        for (key, slot) in &mut by_key {
            slot.removed.extend(removed.get(key).into_iter().flatten());
            slot.is_of_cron_job = service.cron.is_some();
            slot.woken_at = service.woken_at();
            slot.tasks.sort_by(|a, b| {
                let key = |task: &'t Task| (task.meta.age(), task.spec_version, &task.id);
                key(a).cmp(&key(b))
            });
        }
        Self { by_key, removed }
    }
}

/// Whether the task belongs to the job's current run. Tasks of other services always do.
pub(super) fn is_of_current_run(service: &Service, task: &Task) -> bool {
    service.job_status.map(|job| job.iteration) == task.job_iteration
}
