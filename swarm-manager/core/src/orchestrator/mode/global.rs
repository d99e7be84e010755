//! Global services and global jobs: one task on every node that fits the constraints. A paused node
//! keeps its task but gets no new one. A node that is drained, down or no longer fits loses its
//! task. On a node where the task of a job has succeeded, nothing is left to do.
//!
//! A node that does not offer the service's devices gets no task. Like a paused node, it keeps one
//! that is up to date, or whose device is only missing for now.

use alloc::{collections::BTreeSet, vec::Vec};
use core::time::Duration;

use swarm_model::{
    devices::{HostAccess, Refusal},
    types::{Node, Task, TaskState},
};

use super::job;
use crate::orchestrator::{
    Context, NewTask, Plan,
    dirty_slots::SlotSubset,
    fallback, restart,
    slots::{SlotKey, Slots},
    update,
};
use crate::scheduler::skipped_by_update;

/// The time between passes while a node is skipped. Its failed starts expire without an event.
const SKIP_RECHECK: Duration = Duration::from_mins(1);

pub(in crate::orchestrator) fn decide(
    context: Context<'_>,
    slots: &Slots<'_>,
    part: Option<&SlotSubset>,
    plan: &mut Plan,
) {
    let mut updatable = BTreeSet::new();
    let mut template = None;
    let access = HostAccess::of(&context.service.spec.task.container);
    for node in nodes(context, part) {
        let key = SlotKey::Node(node.id.clone());
        let fits = context.fits(node);
        let refusal = access.refusal_of(node);
        let offers = refusal.is_none();
        let stays = |task: &Task| {
            let is_unplugged = matches!(refusal, Some(Refusal::Missing(_)))
                && HostAccess::of(&task.spec.container) == access;
            task.status.state >= TaskState::Assigned
                && (is_unplugged || !update::dirty(context, task))
        };
        let may_start = fits && offers && node.accepts_tasks();
        match slots.by_key.get(&key) {
            Some(slot) if job::has_succeeded(slot) => {}
            Some(slot) if !(fits && (offers || slot.live().any(stays))) => {
                for task in slot.live() {
                    plan.stop(&task.id, TaskState::Shutdown);
                }
            }
            Some(slot) if restart::is_filled(slot) => {
                restart::reconcile_slot(context, &key, slot, may_start, plan);
                if may_start {
                    updatable.insert(node.id.clone());
                }
            }
            slot if may_start && fallback::has_reached(context, slot) => {
                plan.create(NewTask::at_once(key));
            }
            Some(_) | None if may_start => {
                let template = template.get_or_insert_with(|| fallback::for_new_slot(context));
                plan.create(NewTask {
                    template: template.clone(),
                    ..NewTask::at_once(key)
                });
            }
            Some(_) | None => {}
        }
    }
    remove_tasks_of_removed_nodes(context, slots, plan);
    if context.service.spec.mode.is_job() {
        return;
    }
    let fits = |node: &Node| context.fits(node);
    for node in skipped_by_update(context.draft, context.placements, context.service, fits) {
        updatable.remove(&node);
        plan.wake_at(context.now + SKIP_RECHECK);
    }
    let updatable = slots.by_key.iter().filter(|(key, _slot)| {
        let SlotKey::Node(node) = key else {
            return false;
        };
        updatable.contains(node)
    });
    update::decide(context, &updatable.collect::<Vec<_>>(), plan);
}

/// The nodes that a pass considers.
fn nodes<'c>(context: Context<'c>, part: Option<&SlotSubset>) -> Vec<&'c Node> {
    let Some(part) = part else {
        return context.draft.nodes().collect();
    };
    let node = |key: &SlotKey| match key {
        SlotKey::Node(id) => context.draft.node(id),
        SlotKey::Number(_) => None,
    };
    part.keys.iter().filter_map(node).collect()
}

/// Removes the tasks of nodes that were removed.
fn remove_tasks_of_removed_nodes(context: Context<'_>, slots: &Slots<'_>, plan: &mut Plan) {
    for (key, slot) in &slots.by_key {
        if matches!(key, SlotKey::Node(node) if context.node(node).is_none()) {
            for task in &slot.tasks {
                plan.stop(&task.id, TaskState::Remove);
            }
        }
    }
}
