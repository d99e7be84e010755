//! Stored tasks that wait for the allocator or the scheduler, by service.

use alloc::collections::{BTreeMap, BTreeSet};

use swarm_model::id::{ServiceId, TaskId};

#[derive(Debug, Default)]
pub(super) struct Waiting(BTreeMap<ServiceId, BTreeSet<TaskId>>);

impl Waiting {
    /// Notes whether a task waits.
    pub(super) fn note(&mut self, service: &ServiceId, task: &TaskId, waits: bool) {
        if waits {
            let tasks = self.0.entry(service.clone()).or_default();
            tasks.insert(task.clone());
        } else if let Some(tasks) = self.0.get_mut(service) {
            tasks.remove(task);
            if tasks.is_empty() {
                self.0.remove(service);
            }
        }
    }

    pub(super) fn services(&self) -> impl Iterator<Item = ServiceId> {
        self.0.keys().cloned()
    }

    pub(super) fn tasks(&self, service: &ServiceId) -> BTreeSet<TaskId> {
        self.0.get(service).cloned().unwrap_or_default()
    }
}
