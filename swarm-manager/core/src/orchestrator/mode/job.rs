//! Jobs: services whose tasks run until they have succeeded. A failed task is replaced as the
//! restart policy allows, a task that succeeded never. Every update of a job runs all of it again:
//! the tasks of earlier runs are removed. For a job with a schedule, `cron` decides both.

use alloc::collections::BTreeSet;

use swarm_model::{limits, types::TaskState};

use crate::orchestrator::{
    Context, NewTask, Plan, restart,
    slots::{Slot, SlotKey, Slots, is_of_current_run},
};

pub(in crate::orchestrator) fn remove_earlier_runs(context: Context<'_>, plan: &mut Plan) {
    for task in context.draft.tasks_of_service(&context.service.id) {
        if !is_of_current_run(context.service, task) {
            plan.stop(&task.id, TaskState::Remove);
        }
    }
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
