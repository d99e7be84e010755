//! The tasks of a cron job. The rules of the job's mode apply to those of the run in progress.
//! Those of earlier runs are stopped, and stay with their logs.

use swarm_model::{
    constraint::Constraint,
    devices::HostAccess,
    id::TaskId,
    rollout::is_task_dirty,
    store::Draft,
    time::Timestamp,
    types::{Availability, CronStatus, Node, NodeState, Service, ServiceMode, TaskState},
};

use crate::orchestrator::{
    Context, Plan, dirty_slots,
    mode::job::{delays_run, has_succeeded, oldest_kept_run, retire},
    restart,
    slots::{Slot, SlotKey, Slots, is_of_current_run},
};

/// How far the run in progress has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::orchestrator) enum Progress {
    /// A node works on one of its tasks.
    Active,
    /// No node has a task of it. The time is that of its newest task.
    Unplaced(Option<Timestamp>),
    Succeeded,
    /// With a task that has not succeeded.
    Failed(Option<TaskId>),
}

pub(in crate::orchestrator) fn progress(draft: &Draft<'_>, service: &Service) -> Progress {
    let slots = Slots::of(dirty_slots::tasks(draft, &service.id, None), service);
    let live = slots.by_key.values().flat_map(Slot::live);
    let live = live.map(|task| task.status.state);
    let furthest = live.filter(|state| !state.is_terminal()).max();
    if furthest.is_some_and(|state| state >= TaskState::Assigned) {
        return Progress::Active;
    }
    if furthest.is_some() || has_work_left(draft, service, &slots) {
        let tasks = slots.by_key.values().filter_map(Slot::newest);
        return Progress::Unplaced(tasks.map(|task| task.meta.created_at).max());
    }
    match slots.by_key.values().find(|slot| !has_succeeded(slot)) {
        Some(slot) => Progress::Failed(slot.newest().map(|task| task.id.clone())),
        None => Progress::Succeeded,
    }
}

/// Whether a slot is still to get a task.
fn has_work_left(draft: &Draft<'_>, service: &Service, slots: &Slots<'_>) -> bool {
    let is_open = |key: SlotKey| {
        let slot = slots.by_key.get(&key);
        slot.is_none_or(|slot| !has_succeeded(slot) && !restart::is_finished(slot))
    };
    if let ServiceMode::ReplicatedJob {
        total_completions, ..
    } = service.spec.mode
    {
        return (0..total_completions).map(SlotKey::Number).any(is_open);
    }
    let constraints = Constraint::parse_all(&service.spec.task.placement.constraints);
    let access = HostAccess::of(&service.spec.task.container);
    // After an election, nodes accept no tasks until they have found the new leader.
    let is_expected = |node: &&Node| {
        node.status.state != NodeState::Down
            && node.spec.availability == Availability::Active
            && !node.is_shutting_down()
            && access.refusal_of(node).is_none()
            && constraints.iter().all(|it| it.matches(node))
    };
    let nodes = draft.nodes().filter(is_expected);
    let mut keys = nodes.map(|node| SlotKey::Node(node.id.clone()));
    slots.by_key.is_empty() || keys.any(is_open)
}

/// Stops and removes the tasks of runs that are over. Returns whether a run is in progress and may
/// get tasks.
pub(in crate::orchestrator) fn clear_the_way(
    context: Context<'_>,
    status: &CronStatus,
    plan: &mut Plan,
) -> bool {
    let (service, run) = (context.service, status.running());
    let oldest = oldest_kept_run(context);
    let mut is_clear = true;
    for task in context.draft.tasks_of_service(&service.id) {
        let state = task.status.state;
        if run.is_some() && is_of_current_run(service, task) {
            // The update may be what lets it find a node.
            let node = context.node(&task.node);
            if state < TaskState::Assigned && is_task_dirty(service, task, node) {
                plan.stop(&task.id, TaskState::Shutdown);
            }
            continue;
        }
        retire(task, oldest, plan);
        is_clear &= run.is_none_or(|run| !delays_run(context, task, run.started_at, plan));
    }
    run.is_some() && is_clear
}
