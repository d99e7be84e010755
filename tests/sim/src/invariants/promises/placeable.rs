//! Without faults, every task that Docker would place runs, unless a label holds it or its data is on
//! a lost host.

use std::collections::BTreeSet;

use swarm_model::{
    constraint::Constraint,
    labels::start,
    store::Store,
    types::{Availability, Node, NodeState, RestartCondition, Service, ServiceMode, Task},
    volumes::{mounted, prototype},
};

use super::{changes::MISSING, drains::is_held_by_label};

/// A service with fewer containers than Docker would run.
#[derive(Debug)]
pub(crate) struct Shortfall {
    pub(crate) service: String,
    /// The volumes of the slots without a container.
    pub(crate) volumes: BTreeSet<String>,
    is_held_by_label: bool,
    /// The errors that `service ps` shows.
    errors: Vec<String>,
}

impl std::fmt::Display for Shortfall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (service, errors) = (&self.service, &self.errors);
        write!(
            f,
            "{service} lacks a task that Docker would run: {errors:?}"
        )
    }
}

/// `stranded` are the volumes on the disk of a host that is off.
pub(crate) fn check(
    store: &Store,
    containers: &[Task],
    stranded: &BTreeSet<String>,
) -> Result<(), String> {
    let is_unexcused = |shortfall: &Shortfall| {
        !shortfall.is_held_by_label && shortfall.volumes.is_disjoint(stranded)
    };
    let unexcused = shortfalls(store, containers).into_iter().find(is_unexcused);
    unexcused.map_or(Ok(()), |shortfall| Err(shortfall.to_string()))
}

pub(crate) fn shortfalls(store: &Store, containers: &[Task]) -> Vec<Shortfall> {
    let of_service = |service: &Service| {
        let own = containers.iter().filter(|task| task.service == service.id);
        let running: BTreeSet<u64> = own.map(|task| task.slot).collect();
        if running.len() as u64 >= replicas_in_docker(store, service) {
            return None;
        }

        let tasks = store.tasks_of_service(&service.id);
        let waiting: Vec<&Task> = tasks
            .filter(|task| task.is_wanted() && !running.contains(&task.slot))
            .collect();
        let mounts = waiting.iter().flat_map(|task| mounted(task));
        Some(Shortfall {
            service: service.spec.annotations.name.clone(),
            volumes: mounts.map(|mount| mount.name).collect(),
            is_held_by_label: is_held_by_label(store, &prototype(service, 1)),
            errors: waiting.iter().map(|task| task.status.err.clone()).collect(),
        })
    };
    store.services().filter_map(of_service).collect()
}

/// Whether the next task of a service cannot start, or waits for one of our labels.
pub(super) fn is_blocked(store: &Store, service: &Service) -> bool {
    let tasks = store.tasks_of_service(&service.id);
    let specs = tasks.filter(|task| task.is_wanted()).map(|task| &task.spec);
    let mut specs = specs.chain([&service.spec.task]);

    specs.any(|spec| spec.container.image.contains(MISSING))
        || service.spec.annotations.labels.contains_key(start::AFTER)
        || service.is_asleep()
}

/// Docker's scheduler, for services without reservations. Jobs and one-shot services count as 0.
fn replicas_in_docker(store: &Store, service: &Service) -> u64 {
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return 0;
    };
    let (placement, restart) = (&service.spec.task.placement, &service.spec.task.restart);
    let is_one_shot = restart
        .as_ref()
        .is_some_and(|policy| policy.condition == RestartCondition::None);
    if is_one_shot || is_blocked(store, service) {
        return 0;
    }

    let constraints = Constraint::parse_all(&placement.constraints);
    let fits = |node: &&Node| {
        node.status.state != NodeState::Down
            && node.spec.availability == Availability::Active
            && (constraints.iter()).all(|constraint| constraint.matches(node))
    };
    let per_node = match placement.max_replicas {
        0 => replicas,
        limit => limit,
    };
    replicas.min(per_node * store.nodes().filter(fits).count() as u64)
}
