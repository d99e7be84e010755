//! A host's worker: follows its assignments with the task steps of the agent's core; containers are
//! simulated.

use std::collections::{BTreeMap, BTreeSet};

use swarm_agent_core::worker::{Action, Outcome, adopt, conclude, task_step};
use swarm_model::{
    assignments::{Assignment, Assignments, Delta, apply},
    id::TaskId,
    time::Timestamp,
    types::{Condition, ConditionKind, Culprit, Task, TaskState, TaskStatus},
};

use crate::{
    cluster::{
        image_volume, ingress::Ingress, sickness::Sickness, sleep::Sleepers, volumes::Volumes,
    },
    env::Env,
    invariants::{promises::changes::MISSING, scheduling::releases_do_no_harm::BROKEN},
};

/// Chance per tick, in thousandths, that a slow action of a task has ended.
const DONE: u64 = 400;
/// Chance per tick, in thousandths, that a running task has failed by itself while faults happen.
const DIES: u64 = 2;
/// Chances per tick, in thousandths, that the shim of a running task hangs while faults happen, and
/// that it replies again.
const SHIM_HANGS: u64 = 1;
const SHIM_RETURNS: u64 = 30;
/// Chance per tick, in thousandths, that a running task of a job has succeeded.
const SUCCEEDS: u64 = 300;
/// The command of a job whose tasks never end by themselves.
pub(crate) const ENDLESS: [&str; 2] = ["sleep", "infinity"];
/// The command of a service whose tasks exit, although it is no job.
pub(crate) const ONE_SHOT: &str = "chown";
/// The command of a job whose tasks take seconds to succeed, and to stop.
pub(crate) const SLOW: [&str; 2] = ["sleep", "5"];
/// Chance per tick, in thousandths, that such a task gets any further.
const SLOW_STEP: u64 = 70;

/// What survives a restart of the agent.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) assignments: Assignments,
    local: BTreeMap<TaskId, TaskStatus>,
    /// Not reported to a manager yet.
    outbox: BTreeMap<TaskId, TaskStatus>,
    /// Index of the assignments that the data path has and no manager knows of.
    programmed: Option<u64>,
    pub(crate) volumes: Volumes,
    pub(crate) ingress: Ingress,
    pub(crate) sickness: Sickness,
    pub(crate) sleepers: Sleepers,
}

impl Worker {
    pub(crate) fn new(volumes: Volumes) -> Self {
        Self {
            assignments: Assignments::default(),
            local: BTreeMap::new(),
            outbox: BTreeMap::new(),
            programmed: None,
            volumes,
            ingress: Ingress::default(),
            sickness: Sickness::default(),
            sleepers: Sleepers::default(),
        }
    }

    /// Begins a session, in which every state is reported again.
    pub(crate) fn connected(&mut self) {
        self.outbox = self.local.clone();
        self.programmed = None;
        self.volumes.connected();
        self.ingress.reported = None;
        self.sickness.reported = None;
        self.sleepers.connected();
    }

    /// New assignments.
    pub(crate) fn take(&mut self, delta: Delta) {
        self.programmed = Some(delta.index);
        apply(&mut self.assignments, delta);
        self.volumes.follow(&self.assignments);
        self.sleepers.follow(&self.assignments);
        self.ingress.has_session = true;
    }

    /// The report for the managers.
    pub(crate) fn report(&mut self) -> (Vec<(TaskId, TaskStatus)>, Option<u64>) {
        let statuses = std::mem::take(&mut self.outbox).into_iter().collect();
        (statuses, self.programmed.take())
    }

    pub(crate) fn in_state(&self, state: TaskState) -> BTreeSet<TaskId> {
        let found = self
            .local
            .iter()
            .filter(|(_, status)| status.state == state);
        found.map(|(id, _)| id.clone()).collect()
    }

    /// The tasks whose containers run.
    pub(crate) fn running_tasks(&self) -> impl Iterator<Item = &Task> {
        let runs = |task: &Task| {
            (self.local.get(&task.id)).is_some_and(|it| it.state == TaskState::Running)
        };
        let tasks = swarm_model::assignments::tasks(&self.assignments);
        tasks.filter(move |task| runs(task))
    }

    /// Ends every container, as a power loss does.
    pub(crate) fn power_loss(&mut self, now: Timestamp) {
        self.volumes.power_loss();
        self.ingress = Ingress::default();
        let mut found = Vec::new();
        for (id, status) in &self.local {
            let next = adopt(status.state, None);
            if next != status.state {
                found.push((id.clone(), next, vanished()));
            }
        }
        for (id, state, conditions) in found {
            self.set(id, state, conditions, now);
        }
    }

    /// Lets the container of a task fail.
    pub(crate) fn crash(&mut self, id: TaskId, now: Timestamp) {
        self.set(
            id,
            TaskState::Failed,
            vec![Condition::new(ConditionKind::Exited, "killed")],
            now,
        );
    }

    /// Takes one step of every task.
    pub(crate) fn tick(&mut self, env: &Env, now: Timestamp, chaos: bool) {
        let tasks: Vec<Task> = self
            .assignments
            .values()
            .filter_map(|item| match item {
                Assignment::Task(task) => Some(task.clone()),
                Assignment::Network(_)
                | Assignment::Endpoint(_)
                | Assignment::Service(_)
                | Assignment::Peer(_)
                | Assignment::ThisNode(_)
                | Assignment::IngressAddress(_)
                | Assignment::File(_)
                | Assignment::Container(_)
                | Assignment::Volume(_)
                | Assignment::Holder(_)
                | Assignment::Bans(_) => None,
            })
            .collect();
        let assigned: BTreeSet<&TaskId> = tasks.iter().map(|task| &task.id).collect();
        self.local.retain(|id, _| assigned.contains(id));
        for task in tasks {
            let observed = self.observed(&task, now);
            let (id, action) = (task.id.clone(), task_step(observed, task.desired_state));
            let container = &task.spec.container;
            if container.command == SLOW && observed == TaskState::Running && !env.chance(SLOW_STEP)
            {
                continue;
            }
            let outcome = match action {
                _ if self.sickness.blocks(&task, action) => continue,
                Action::Advance(_) => Outcome::Done,
                Action::Prepare if container.image.contains(MISSING) => {
                    let missing = Condition::new(ConditionKind::NoImage, "No such image");
                    Outcome::Failed(missing.caused_by(Culprit::Image))
                }
                Action::Start if container.image.contains(BROKEN) => {
                    let failure = Condition::new(ConditionKind::StartFailed, "exec format error");
                    Outcome::Failed(failure.caused_by(Culprit::Image))
                }
                Action::Wait if chaos && env.chance(DIES) => Outcome::Exited { code: 1 },
                Action::Wait if ends(&task) && env.chance(SUCCEEDS) => Outcome::Exited { code: 0 },
                Action::Wait => {
                    self.check_health(id, env, chaos);
                    continue;
                }
                Action::Rest => continue,
                Action::Prepare | Action::Start | Action::Shutdown => {
                    let failure = self.sickness.failure(action);
                    let outcome = env.chance(DONE).then(|| {
                        failure.or_else(|| {
                            self.volumes
                                .act(&image_volume::with_anonymous_volume(&task), action)
                        })
                    });
                    let Some(outcome) = outcome.flatten() else {
                        continue;
                    };
                    outcome
                }
            };
            if let Some((state, _message, conditions)) = conclude(action, outcome) {
                env.trace(format_args!("task {} {}", id.short(), state.name()));
                self.set(id, state, conditions, now);
                if state == TaskState::Ready {
                    self.describe_container(&task, env);
                }
                if state.is_terminal() {
                    self.volumes
                        .task_ended(&image_volume::with_anonymous_volume(&task));
                }
            }
        }
        self.volumes.reap(|id| Some(self.local.get(id)?.state));
    }

    /// Adds the facts about a prepared container to the status that was just set.
    fn describe_container(&mut self, task: &Task, env: &Env) {
        let statuses = [&mut self.local, &mut self.outbox].into_iter();
        for status in statuses.filter_map(|statuses| statuses.get_mut(&task.id)) {
            status.container = image_volume::describe(task, env);
        }
    }

    /// Lets the health of a running task become unknown, or known again.
    fn check_health(&mut self, id: TaskId, env: &Env, chaos: bool) {
        let Some(status) = self.local.get(&id) else {
            return;
        };
        let (was_unknown, started) = (status.has(ConditionKind::HealthUnknown), status.timestamp);
        let is_unknown = chaos
            && env.chance(if was_unknown {
                1000 - SHIM_RETURNS
            } else {
                SHIM_HANGS
            });
        if is_unknown != was_unknown {
            let condition =
                is_unknown.then(|| Condition::new(ConditionKind::HealthUnknown, "no reply"));
            self.set(id, TaskState::Running, Vec::from_iter(condition), started);
        }
    }

    /// The state of a task here; one whose container should be here and is not has failed.
    fn observed(&mut self, task: &Task, now: Timestamp) -> TaskState {
        if let Some(status) = self.local.get(&task.id) {
            return status.state;
        }
        let found = adopt(task.status.state, None);
        if found > task.status.state {
            self.set(task.id.clone(), found, vanished(), now);
        }
        found
    }

    fn set(
        &mut self,
        id: TaskId,
        state: TaskState,
        conditions: Vec<Condition>,
        timestamp: Timestamp,
    ) {
        let mut status = TaskStatus {
            timestamp,
            state,
            container: self.local.get(&id).and_then(|last| last.container.clone()),
            ..TaskStatus::default()
        };
        status.set_conditions(conditions);
        self.local.insert(id.clone(), status.clone());
        self.outbox.insert(id, status);
    }
}

/// Whether the task's container exits when its work is done.
fn ends(task: &Task) -> bool {
    let command = &task.spec.container.command;
    (task.job_iteration.is_some() && *command != ENDLESS) || *command == [ONE_SHOT]
}

fn vanished() -> Vec<Condition> {
    vec![Condition::new(
        ConditionKind::Vanished,
        "the container is gone",
    )]
}
