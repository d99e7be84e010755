//! Tasks and their numbers as users see them. A task on a node that is down stays wanted in the
//! store until its replacement runs, so that the node can keep it if it returns. For users it does
//! not run, and is to be shut down.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
};

use swarm_model::{
    labels::{node_wait, traffic},
    store::Store,
    time::Timestamp,
    types::{
        Condition, ConditionKind, Node, NodeState, RestartCondition, Service, ServiceMode, Task,
        TaskState,
    },
};

use crate::orchestrator::{start_order, wait_for_node};

/// How many tasks of a service run, and how many should. Of a job, only the tasks of its current
/// run count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// Tasks that are wanted, and run on a node that is not down.
    pub running: u64,
    /// Tasks that should run: the replicas, or the tasks of a job that may run at the same time. If
    /// each node has its own task, the nodes whose task is wanted and has not succeeded.
    pub desired: u64,
    /// Tasks of a job that have succeeded, or slots of a one-shot service whose last task has.
    pub completed: u64,
}

/// Counts the tasks of a service.
pub fn task_counts(store: &Store, service: &Service, now: Timestamp) -> TaskCounts {
    let run = service.job_status.map(|job| job.iteration);
    let mut counts = TaskCounts::default();
    let mut nodes = BTreeSet::new();
    let tasks = store.tasks_of_service(&service.id);
    for task in tasks.filter(|task| task.job_iteration == run) {
        if run.is_some() && task.status.state == TaskState::Complete {
            counts.completed += 1;
        } else if task.is_wanted() && !is_lost(store, task, now) {
            counts.running +=
                u64::from(has_process(task) && store.node(&task.node).is_some_and(is_up));
            nodes.insert(&task.node);
        }
    }
    if is_one_shot(service) {
        counts.completed = completed_slots(store, service);
    }
    counts.desired = match service.spec.mode {
        ServiceMode::Replicated { .. } if service.is_asleep() => 0,
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
        ServiceMode::Global | ServiceMode::GlobalJob => nodes.len() as u64,
    };
    counts
}

/// A task on a sick node stays Running after its process has ended, until the exit code is known.
pub(super) fn has_process(task: &Task) -> bool {
    task.status.state == TaskState::Running && !task.status.has(ConditionKind::ProcessGone)
}

/// Whether a service is meant to exit with 0 and stay ended, as older stacks run their jobs. One
/// that publishes a port is a server, which a signal may have ended with 0.
pub(super) fn is_one_shot(service: &Service) -> bool {
    let restart = service.spec.task.restart.as_ref();
    let mut ports = service.endpoint.iter().flat_map(|it| &it.ports);
    restart.is_some_and(|it| it.condition != RestartCondition::Any)
        && ports.next().is_none()
        && !service.spec.mode.is_job()
}

fn completed_slots(store: &Store, service: &Service) -> u64 {
    let mut newest = BTreeMap::<_, &Task>::new();
    let tasks = store.tasks_of_service(&service.id);
    for task in tasks.filter(|it| it.desired_state != TaskState::Remove) {
        let node = service.spec.mode.is_per_node().then_some(&task.node);
        let known = newest.entry((task.slot, node)).or_insert(task);
        if task.meta.created_at > known.meta.created_at {
            *known = task;
        }
    }
    let is_complete = |task: &&Task| task.status.state == TaskState::Complete;
    newest.into_values().filter(is_complete).count() as u64
}

/// A task as `service ps` shows it.
pub fn shown_task(store: &Store, mut task: Task, now: Timestamp) -> Task {
    if task.is_wanted() && !task.status.state.is_terminal() {
        if is_lost(store, &task, now) {
            task.desired_state = TaskState::Shutdown;
        } else if awaits_stop_delay(store, &task) {
            task.desired_state = coming_state(store, &task);
        }
    }
    let task = super::volumes::with_volumes(store, with_step_time(task), now);
    with_start_order(store, task)
}

/// Whether the task runs on only until the proxies that list tasks have dropped it.
fn awaits_stop_delay(store: &Store, task: &Task) -> bool {
    let delay = |service: &Service| traffic::stop_delay(&service.spec.annotations.labels);
    task.draining && !store.service(&task.service).map_or_default(delay).is_zero()
}

/// The desired state that a draining task will get. A replica that is scaled away has no successor.
fn coming_state(store: &Store, task: &Task) -> TaskState {
    let mut tasks = store.tasks_of_service(&task.service);
    let succeeds = |other: &Task| other.slot == task.slot && other.is_wanted() && !other.draining;
    if task.slot == 0 || tasks.any(succeeds) {
        TaskState::Shutdown
    } else {
        TaskState::Remove
    }
}

/// Adds its beginning to the text of a slow step. An age would change with each poll.
pub(super) fn with_step_time(mut task: Task) -> Task {
    task.status.edit_conditions(|all| {
        for step in all
            .iter_mut()
            .filter(|it| it.kind == ConditionKind::SlowStep)
        {
            let time = step.since.since(Timestamp::default()).as_secs();
            let (hour, minute, second) = (time / 3600 % 24, time / 60 % 60, time % 60);
            step.text = format!("{} since {hour:02}:{minute:02}:{second:02} UTC", step.text);
        }
    });
    task
}

/// Docker's client shows only tasks, so those that an update is to replace say why it waits.
fn with_start_order(store: &Store, mut task: Task) -> Task {
    let service = store.service(&task.service);
    let reason = service.filter(|it| it.spec_in_force().is_some());
    if let Some(reason) = reason.and_then(start_order::reason)
        && task.is_wanted()
        && !task.status.state.is_terminal()
    {
        let wait = Condition::new(ConditionKind::StartOrder, format!("update {reason}"));
        task.status.edit_conditions(|all| all.push(wait));
    }
    task
}

fn is_up(node: &Node) -> bool {
    node.status.state != NodeState::Down
}

/// Whether the task's node was removed, or is down and the service does not wait for it.
fn is_lost(store: &Store, task: &Task, now: Timestamp) -> bool {
    let Some(node) = store.node(&task.node) else {
        return !task.node.is_empty();
    };
    let is_waited_for = |service: &Service| {
        let wait = wait_for_node(store, service);
        wait.is_some_and(|wait| node_wait::is_home(node, wait, now))
    };
    !is_up(node) && !store.service(&task.service).is_some_and(is_waited_for)
}
