//! Places the new task of a stop-first update as if the old one had ended. The orchestrator starts
//! it only when that is so.

use alloc::{borrow::Cow, collections::BTreeMap, vec::Vec};

use swarm_model::{
    id::{NodeId, TaskId},
    rollout::is_task_dirty,
    store::Draft,
    types::{Node, Task, TaskState},
};

use super::{Placements, explain::Reason, filter::Filters, placements::Usage};

/// Whether the task will not start before the earlier ones of its slot have ended.
fn is_held(task: &Task) -> bool {
    task.desired_state == TaskState::Ready && task.job_iteration.is_none()
}

fn replaces(draft: &Draft<'_>, new: &Task, old: &Task) -> bool {
    (&old.service, old.slot) == (&new.service, new.slot)
        && old.spec_version < new.spec_version
        && (TaskState::Assigned..=TaskState::Running).contains(&old.status.state)
        && old.desired_state != TaskState::Remove
        && draft
            .service(&old.service)
            .is_some_and(|it| !it.is_on_trial(old))
}

/// The usage of a node, without the task's predecessors if it needs their room.
pub(super) fn usage_for<'p>(
    draft: &Draft<'_>,
    placements: &'p Placements,
    filters: &Filters,
    task: &Task,
    node: &Node,
) -> Cow<'p, Usage> {
    let usage = placements.usage(&node.id);
    if !is_held(task)
        || !filters
            .check(node, usage)
            .is_err_and(Reason::is_lack_of_room)
    {
        return Cow::Borrowed(usage);
    }
    let old = draft
        .tasks_of_node(&node.id)
        .filter(|it| replaces(draft, task, it));
    Cow::Owned(placements.usage_without(&node.id, old))
}

/// The tasks of a replicated service that have a replacement, each with that one's identifier.
pub(super) struct Predecessors(Vec<(Task, TaskId)>);

impl Predecessors {
    /// The predecessors in the service of `group`. Empty unless a task of `group` is a replacement.
    pub(super) fn of(draft: &Draft<'_>, group: &[TaskId]) -> Self {
        let mut group = group.iter().filter_map(|id| draft.task(id));
        let Some(first) = group.find(|it| is_held(it) && it.start_after.is_zero()) else {
            return Self(Vec::new());
        };
        let tasks = || draft.tasks_of_service(&first.service);
        let held: BTreeMap<u64, &Task> = tasks()
            .filter(|it| is_held(it))
            .map(|it| (it.slot, it))
            .collect();
        let pairs = tasks().filter_map(|old| {
            let new = held
                .get(&old.slot)
                .filter(|new| replaces(draft, new, old))?;
            Some((old.clone(), new.id.clone()))
        });
        Self(pairs.collect())
    }

    /// A task of `group` that has no node, and fits on this one in its predecessor's place.
    pub(super) fn heir_on(
        &self,
        draft: &Draft<'_>,
        placements: &Placements,
        filters: &Filters,
        group: &[TaskId],
        node: &NodeId,
    ) -> Option<&TaskId> {
        let here = self.0.iter().filter(|(old, _)| old.node == *node);
        here.map(|(_, new)| new).find(|id| {
            draft
                .task(id)
                .zip(draft.node(node))
                .is_some_and(|(task, node)| {
                    task.node.is_empty()
                        && group.contains(id)
                        && filters
                            .check(node, &usage_for(draft, placements, filters, task, node))
                            .is_ok()
                })
        })
    }

    /// Calls `rank` with the placements as they will be without these tasks.
    pub(super) fn left_out<T>(
        &self,
        placements: &mut Placements,
        rank: impl FnOnce(&Placements) -> T,
    ) -> T {
        let counted: Vec<_> = self
            .0
            .iter()
            .filter(|(old, _)| placements.forget(&old.id))
            .collect();
        let ranked = rank(placements);
        for (old, _) in counted {
            placements.reserve(old, &old.node);
        }
        ranked
    }
}

/// Whether a placed task has room on its node beside all others there.
pub(crate) fn fits_beside(draft: &Draft<'_>, placements: &Placements, task: &Task) -> bool {
    draft.node(&task.node).is_none_or(|node| {
        Filters::new(task, draft).has_room(node, &placements.usage_without(&node.id, [task]))
    })
}

/// Whether a replacement fits on the node, if need be in its predecessor's place.
pub(super) fn fits_as_replacement(
    draft: &Draft<'_>,
    placements: &Placements,
    task: &Task,
    node: &Node,
) -> bool {
    is_held(task) && {
        let filters = Filters::new(task, draft);
        filters
            .check(node, &usage_for(draft, placements, &filters, task, node))
            .is_ok()
    }
}

fn candidates<'d>(draft: &'d Draft<'_>, task: &Task) -> impl Iterator<Item = &'d Node> {
    draft
        .nodes()
        .filter(|it| task.node.is_empty() || task.node == it.id)
}

/// Whether some node can take the task now.
pub(crate) fn fits_now(draft: &Draft<'_>, placements: &Placements, task: &Task) -> bool {
    let filters = Filters::new(task, draft);
    candidates(draft, task).any(|node| {
        filters
            .check(node, &usage_for(draft, placements, &filters, task, node))
            .is_ok()
    })
}

/// Whether some node could take the task if the outdated tasks of all services had ended.
pub(crate) fn fits_after_updates(draft: &Draft<'_>, placements: &Placements, task: &Task) -> bool {
    let filters = Filters::new(task, draft);
    candidates(draft, task).any(|node| {
        let is_outdated = |other: &&Task| {
            draft
                .service(&other.service)
                .is_some_and(|it| is_task_dirty(it, other, Some(node)))
        };
        let outdated = draft.tasks_of_node(&node.id).filter(is_outdated);
        filters
            .check(node, &placements.usage_without(&node.id, outdated))
            .is_ok()
    })
}
