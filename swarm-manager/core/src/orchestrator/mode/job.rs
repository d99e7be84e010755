//! Jobs: services whose tasks run until they have succeeded. A failed task is replaced as the
//! restart policy allows, a task that succeeded never. Every update of a job runs all of it again:
//! the tasks of earlier runs are stopped, and the new ones are made when those have ended. The last
//! runs stay with their logs. For a job with a schedule, `cron` decides when a run begins.

use alloc::collections::BTreeSet;

use swarm_model::{
    labels::node_wait,
    limits,
    time::Timestamp,
    types::{NodeState, Task, TaskState, Version},
};

use crate::orchestrator::{
    Context, NewTask, Plan, reaper, restart,
    slots::{Slot, SlotKey, Slots, is_of_current_run},
};

/// Returns whether the current run may get tasks.
pub(in crate::orchestrator) fn end_earlier_runs(context: Context<'_>, plan: &mut Plan) -> bool {
    let Some(job) = context.service.job_status else {
        return true;
    };
    let oldest = oldest_kept_run(context);
    let mut is_clear = true;
    for task in context.draft.tasks_of_service(&context.service.id) {
        if !is_of_current_run(context.service, task) {
            retire(task, oldest, plan);
            is_clear &= !delays_run(context, task, job.last_execution, plan);
        }
    }
    is_clear
}

/// The oldest run whose tasks the history keeps. Its limit counts runs.
pub(in crate::orchestrator) fn oldest_kept_run(context: Context<'_>) -> Option<Version> {
    let tasks = context.draft.tasks_of_service(&context.service.id);
    let runs: BTreeSet<_> = tasks.map(|task| task.job_iteration).collect();
    let kept = reaper::limit(context.draft).cast_unsigned();
    let kept = usize::try_from(kept.clamp(1, limits::MAX_TASK_HISTORY)).unwrap_or(usize::MAX);
    runs.into_iter().nth_back(kept - 1).flatten()
}

/// Stops a task of a run that is over, and removes it if the history no longer keeps that run.
pub(in crate::orchestrator) fn retire(task: &Task, oldest: Option<Version>, plan: &mut Plan) {
    if task.job_iteration < oldest {
        plan.stop(&task.id, TaskState::Remove);
    } else if task.is_wanted() && task.status.state != TaskState::Complete {
        plan.stop(&task.id, TaskState::Shutdown);
    }
}

/// Whether a run that has begun waits for this task of an earlier one, which may have a process.
pub(in crate::orchestrator) fn delays_run(
    context: Context<'_>,
    task: &Task,
    began: Timestamp,
    plan: &mut Plan,
) -> bool {
    let state = task.status.state;
    let node = context.node(&task.node);
    let Some(node) = node.filter(|_| state >= TaskState::Assigned && !state.is_terminal()) else {
        return false;
    };
    let longest = restart::stop_timeout(context.service, task);
    // A task that drains gets its stop signal later.
    let mut end = began.max(task.meta.updated_at) + longest;
    if node.status.state == NodeState::Down {
        let wait = context
            .wait
            .filter(|it| node_wait::is_home(node, *it, context.now));
        end = wait.map_or(context.now, |wait| end.min(node.status.since + wait));
    }
    if context.now < end {
        plan.wake_at(end);
    }
    context.now < end
}

/// Whether a task of the job has succeeded in this slot. Tasks of other services may exit with code
/// 0 and be started again.
pub(in crate::orchestrator) fn has_succeeded(slot: &Slot<'_>) -> bool {
    let mut tasks = slot.tasks.iter();
    tasks.any(|task| task.job_iteration.is_some() && task.status.state == TaskState::Complete)
}

/// Replicated jobs: one slot for each wanted success, of which only some are worked on at the same
/// time.
pub(in crate::orchestrator) fn decide(
    context: Context<'_>,
    slots: &Slots<'_>,
    max_concurrent: u64,
    total_completions: u64,
    plan: &mut Plan,
) {
    let mut taken = BTreeSet::new();
    let mut busy = 0u64;
    for (key, slot) in &slots.by_key {
        if has_succeeded(slot) {
            taken.insert(key.clone());
            // The task that has succeeded may have been given up with its node.
            for task in slot
                .live()
                .filter(|it| it.status.state < TaskState::Starting)
            {
                plan.stop(&task.id, TaskState::Shutdown);
            }
        } else if restart::is_filled(slot) {
            taken.insert(key.clone());
            // A task that failed for good leaves room for others.
            busy = busy.saturating_add(u64::from(!restart::is_finished(slot)));
            restart::reconcile_slot(context, key, slot, true, plan);
        }
    }
    let free = (0..total_completions)
        .map(SlotKey::Number)
        .filter(|key| !taken.contains(key));
    let max_concurrent = max_concurrent.min(limits::max_tasks(&context.service.spec));
    let room = usize::try_from(max_concurrent.saturating_sub(busy)).unwrap_or(usize::MAX);
    for key in free.take(room.min(context.draft.capacity().objects)) {
        plan.create(NewTask::at_once(key));
    }
}
