//! No task of a rollout gets a node before there was a moment, after its deployment, at which all
//! that the service waits for was healthy or had completed. Each deployment of the scenario has an
//! image of its own, by which a task's rollout is known.

use std::collections::BTreeSet;

use swarm_model::{
    labels::start::{AFTER, RELEASE},
    store::Store,
    types::{Service, ServiceMode, Task, TaskState, UpdateState, Version},
};

use super::{Count, commit::Commit};

/// An image, and the run if it is a job's.
type Rollout = (String, Option<Version>);

fn rollout(service: &Service) -> Rollout {
    let iteration = service.job_status.map(|job| job.iteration);
    (service.spec.task.container.image.clone(), iteration)
}

fn rollout_of(task: &Task) -> Rollout {
    (task.spec.container.image.clone(), task.job_iteration)
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Rollouts {
    /// Those whose conditions were not met when they were deployed.
    held: BTreeSet<Rollout>,
    /// Those whose conditions were met at some time.
    allowed: BTreeSet<Rollout>,
}

impl Rollouts {
    pub(super) fn check(&mut self, commit: Commit<'_>, count: Count<'_>) -> Result<(), String> {
        let store = commit.store;
        for service in store.services() {
            let rollout = rollout(service);
            if self.allowed.contains(&rollout) {
                continue;
            }
            if !may_start(store, service) {
                self.held.insert(rollout);
                continue;
            }
            if self.held.contains(&rollout) {
                count("rollouts that have waited");
            }
            self.allowed.insert(rollout);
        }
        for (old, task) in commit.tasks() {
            let is_placed = |task: &Task| task.status.state >= TaskState::Assigned;
            if !is_placed(task) || old.is_some_and(is_placed) || task.status.state.is_terminal() {
                continue;
            }
            if !self.allowed.contains(&rollout_of(task)) {
                let (name, image) = (task.name(), &task.spec.container.image);
                return Err(format!(
                    "task {name} of {image} starts before its dependencies"
                ));
            }
            let service = store.service(&task.service);
            if service.is_some_and(|service| !self.allowed.contains(&rollout(service))) {
                count("replacements beside a held update");
            }
        }
        Ok(())
    }
}

fn may_start(store: &Store, service: &Service) -> bool {
    let labels = &service.spec.annotations.labels;
    let mut conditions = labels.get(AFTER).into_iter().flat_map(|it| it.split(','));
    conditions.all(|condition| {
        let name = condition.split(':').next().unwrap_or_default();
        store.service_by_name(name).is_some_and(|other| {
            let release = other.spec.annotations.labels.get(RELEASE);
            let is_outdated = other.spec.mode.is_job() && release != labels.get(RELEASE);
            !is_outdated && is_up(store, other)
        })
    })
}

/// Whether all tasks of the service's current rollout run, or have succeeded if it is a job.
pub(crate) fn is_up(store: &Store, service: &Service) -> bool {
    let nodes = store.nodes().len() as u64;
    let (wanted, state) = match service.spec.mode {
        ServiceMode::Replicated { replicas } => (replicas, TaskState::Running),
        ServiceMode::Global => (nodes, TaskState::Running),
        ServiceMode::ReplicatedJob {
            total_completions, ..
        } => (total_completions, TaskState::Complete),
        ServiceMode::GlobalJob => (nodes, TaskState::Complete),
    };
    let current = rollout(service);
    let tasks = store.tasks_of_service(&service.id);
    let up = tasks.filter(|task| task.status.state == state && rollout_of(task) == current);
    let places: BTreeSet<String> = up.map(Task::name).collect();
    wanted > 0 && places.len() as u64 >= wanted
}

/// Checks that every rollout has ended.
pub(crate) fn check_ended(store: &Store) -> Result<(), String> {
    let has_ended = |service: &Service| {
        let status = service.update_status.as_ref();
        let ends = [UpdateState::Completed, UpdateState::RollbackCompleted];
        is_up(store, service) && status.is_none_or(|status| ends.contains(&status.state))
    };
    match store.services().find(|service| !has_ended(service)) {
        Some(service) => Err(format!(
            "the rollout of {} does not end: {:?}, {:?}",
            service.spec.task.container.image, service.start_hold, service.update_status
        )),
        None => Ok(()),
    }
}
