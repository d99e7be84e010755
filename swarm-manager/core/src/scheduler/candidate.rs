//! Checks nodes for a task that does not exist yet, as the scheduler will once it does.

use swarm_model::{
    id::TaskId,
    store::Draft,
    time::Timestamp,
    types::{Node, Service, Task},
    volumes,
};

use super::{Placements, filter::Filters, homes::describe};

/// The task that a service would get now.
pub(crate) struct Candidate {
    task: Task,
    filters: Filters,
}

impl Candidate {
    pub(crate) fn new(draft: &Draft<'_>, service: &Service) -> Self {
        let mut task = volumes::prototype(service, 1);
        let default_driver = || draft.cluster()?.spec.task_log_driver.clone();
        task.log_driver = task.log_driver.take().or_else(default_driver);
        let filters = Filters::new(&task, draft);
        Self { task, filters }
    }

    /// The error says what the node does or is.
    pub(crate) fn check(&self, node: &Node, placements: &Placements) -> Result<(), &'static str> {
        let checked = self.filters.check(node, placements.usage(&node.id));
        checked.map_err(|reason| describe(reason, node))
    }

    /// Whether the scheduler ranks the node last, because the service's tasks have failed on it.
    pub(crate) fn keeps_failing(
        &self,
        node: &Node,
        placements: &Placements,
        now: Timestamp,
    ) -> bool {
        placements.failures(&self.task, &node.id, now) > 0
    }

    /// Counts the task `id` as if it were this one, and ran on the node.
    pub(crate) fn pretend(&self, id: &TaskId, node: &Node, placements: &mut Placements) {
        let generic = self.filters.generic(node, placements.usage(&node.id));
        let task = Task {
            id: id.clone(),
            generic_resources: generic.unwrap_or_default(),
            ..self.task.clone()
        };
        placements.reserve(&task, &node.id);
    }
}
