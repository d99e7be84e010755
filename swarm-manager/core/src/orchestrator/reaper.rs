//! Deletes tasks from the store: those with the desired state Remove once they have stopped, and
//! the oldest dead tasks of a slot beyond the cluster's history limit.

use alloc::{collections::BTreeMap, vec::Vec};

use swarm_model::{
    id::{ServiceId, TaskId},
    limits::MAX_TASK_HISTORY,
    store::Draft,
    types::{ClusterSpec, Service, Task, TaskState, Version},
};

use super::{
    dirty_slots::{self, SlotSubset},
    slots::SlotKey,
};

/// Deletes the tasks of a service that are no longer needed. `service` is `None` if the service was
/// removed.
pub(super) fn reap(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    service: Option<&Service>,
    part: Option<&SlotSubset>,
) {
    let tasks = dirty_slots::tasks(draft, id, part);
    if !tasks.iter().any(|task| task.status.state.is_terminal()) {
        return;
    }
    let mut history: BTreeMap<(SlotKey, Option<Version>), Vec<&Task>> = BTreeMap::new();
    let mut gone: Vec<TaskId> = Vec::new();
    for task in tasks {
        match service {
            // Canaries share one history, and displace no task of a slot.
            Some(_) if task.is_canary && task.desired_state != TaskState::Remove => {
                let key = (SlotKey::Number(0), None);
                history.entry(key).or_default().push(task);
            }
            // Rebalancing removes these itself, and they must not displace the slot's own.
            Some(service) if service.is_on_trial(task) => {}
            // A cron job keeps whole runs.
            Some(service) if task.desired_state != TaskState::Remove && service.cron.is_none() => {
                // The earlier runs of a job must not displace the attempts that its policy counts.
                let key = (SlotKey::of(service, task), task.job_iteration);
                history.entry(key).or_default().push(task);
            }
            Some(_) | None if may_go(task) => gone.push(task.id.clone()),
            Some(_) | None => {}
        }
    }
    for mut slot in history.into_values() {
        slot.sort_by_key(|task| (task.meta.age(), task.id.clone()));
        gone.extend(surplus(&slot, limit(draft)));
    }
    for id in gone {
        if draft.may_touch(&id) {
            draft.remove_task(&id);
        }
    }
}

/// How many tasks a slot keeps.
pub(super) fn limit(draft: &Draft<'_>) -> i64 {
    draft.cluster().map_or_else(
        || ClusterSpec::default().task_history_retention_limit,
        |cluster| cluster.spec.task_history_retention_limit,
    )
}

pub(super) fn is_dead(task: &Task) -> bool {
    !task.is_wanted() && task.status.state.is_terminal()
}

fn may_go(task: &Task) -> bool {
    task.desired_state == TaskState::Remove && task.status.state.is_terminal()
}

/// The oldest dead tasks beyond the limit. With a maximum of restart attempts, as many tasks stay
/// as have to be counted.
pub(super) fn surplus(slot: &[&Task], limit: i64) -> Vec<TaskId> {
    let attempts = slot.last().map(|newest| {
        let policy = newest.spec.restart.as_ref();
        policy.map_or(0, |policy| policy.max_attempts)
    });
    let keep = match attempts {
        Some(attempts) if attempts > 0 => attempts.min(MAX_TASK_HISTORY) + 1,
        // A negative limit asks for all tasks.
        Some(_) | None => limit.cast_unsigned().min(MAX_TASK_HISTORY),
    };
    // An update asks whether a task without a node replaces one that ran.
    let waits = |task: &&Task| task.status.state < TaskState::Assigned;
    let least = 1 + usize::from(slot.last().is_some_and(waits));
    let keep = usize::try_from(keep).unwrap_or(usize::MAX);
    let surplus = slot.len().saturating_sub(keep.max(least));
    // The newest task stays: the pause before the next one follows from how it ended.
    let older = slot.split_last().map_or(slot, |(_newest, older)| older);
    let dead = older.iter().filter(|task| is_dead(task));
    dead.take(surplus).map(|task| task.id.clone()).collect()
}
