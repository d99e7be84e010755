//! Stores the states that agents report for their tasks.

use alloc::borrow::ToOwned as _;

use swarm_model::{
    id::{NodeId, TaskId},
    store::Draft,
    time::Timestamp,
    types::{
        Condition, ConditionKind, SLOW_STEP, Started, Task, TaskState, TaskStatus, transition,
    },
};

use super::report_limits;

/// Stores the status that a node reports for a task. Reports on other nodes' tasks and on earlier
/// states are dropped: an agent that was disconnected may report a task that the cluster has given
/// up.
pub(super) fn take_status(draft: &mut Draft<'_>, node: &NodeId, id: &TaskId, status: TaskStatus) {
    let Some(task) = draft.task(id).filter(|task| task.node == *node) else {
        return;
    };
    let next = merged(
        &task.status,
        report_limits::status(task, status),
        draft.now(),
    );
    // After a change of leader all agents report all tasks, and hardly any has changed.
    if task.status == next {
        return;
    }
    let mut task = task.clone();
    let started = task
        .started
        .or_else(|| first_run(&task, &next, draft.now()));
    let moved = transition::advance(transition::Component::Agent, &mut task.status, next);
    if moved.is_ok() {
        task.started = started;
        draft.put_task(task);
    }
}

/// When the task began to run, if its node reports that now.
fn first_run(task: &Task, next: &TaskStatus, now: Timestamp) -> Option<Started> {
    if task.status.state == TaskState::Running {
        // An earlier release stored the task's start without noting the time.
        return Some(Started {
            seen: task.meta.updated_at,
            reported: task.status.timestamp,
        });
    }
    (next.state == TaskState::Running).then_some(Started {
        seen: now,
        reported: next.timestamp,
    })
}

/// The status to store. A task that has to leave its node because of the constraints ends as
/// rejected with that reason, as in SwarmKit.
fn merged(current: &TaskStatus, mut next: TaskStatus, now: Timestamp) -> TaskStatus {
    for condition in &mut next.conditions {
        condition.since = beginning(current, condition, now);
    }
    if next.err.is_empty() {
        next.set_conditions(current.condition(ConditionKind::DrainUnacknowledged));
    }
    if let Some(violation) = current.condition(ConditionKind::ConstraintsViolated) {
        next.set_conditions([violation]);
        if next.state.is_terminal() {
            next.state = TaskState::Rejected;
            "task rejected by constraint enforcer".clone_into(&mut next.message);
        }
    }
    next
}

/// Dates a reported condition by the leader's clock, because the node's may be wrong.
fn beginning(current: &TaskStatus, reported: &Condition, now: Timestamp) -> Timestamp {
    let mut known = current.conditions.iter();
    match known.find(|it| (it.kind, &it.subject) == (reported.kind, &reported.subject)) {
        Some(known) => known.since,
        None if reported.kind == ConditionKind::SlowStep => now - SLOW_STEP,
        None => now,
    }
}
