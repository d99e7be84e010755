//! An update stops no serving task for one that has no image yet, and in the order stop-first never
//! starts the new task beside the old one.

use swarm_model::{
    store::{Event, Object, Store},
    types::{Task, TaskState},
};

use super::{
    Count,
    changes::{APP, MISSING},
};

pub(super) fn check(store: &Store, events: &[Event], count: Count<'_>) -> Result<(), String> {
    let serves = |task: &Task| {
        task.is_wanted()
            && task.status.state == TaskState::Running
            && task.status.err.is_empty()
            && store
                .node(&task.node)
                .is_some_and(|it| it.accepts_tasks() && it.status.since < task.meta.created_at)
    };
    for event in events {
        let Event::Updated {
            old: Object::Task(before),
            new: Object::Task(task),
        } = event
        else {
            continue;
        };
        if task.service_annotations.name != APP {
            continue;
        }
        let slot = store
            .tasks_of_service(&task.service)
            .filter(|it| it.slot == task.slot && it.id != task.id && it.is_wanted());
        let [other] = slot.collect::<Vec<_>>()[..] else {
            continue;
        };
        if serves(before) && task.desired_state == TaskState::Shutdown && is_held(other) {
            if other.spec.container.image.contains(MISSING) {
                return Err(format!(
                    "task {} was stopped for an image that does not exist",
                    task.id
                ));
            }
            count("stops for a prepared task");
        }
        if is_held(before) && task.desired_state == TaskState::Running && serves(other) {
            return Err(format!("task {} starts beside {}", task.id, other.id));
        }
    }
    Ok(())
}

/// Whether a stop-first update has made the task, and has yet to start it.
fn is_held(task: &Task) -> bool {
    task.desired_state == TaskState::Ready && task.start_after.is_zero()
}
