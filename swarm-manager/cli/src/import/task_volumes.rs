//! The volumes whose names are not in a service's specification: anonymous ones, and those that a
//! template names.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::container::mount::Mount;
use swarm_api::swarm::service::Service;
use swarm_model::import::{HELD_AT, holder_prefix, is_anonymous, saved_name, slot_volume};
use swarm_model::types::Annotations;

use super::world::{Host, World};

/// A service may have had more replicas once. Their volumes are looked for up to this slot.
const FORMER_SLOTS: u64 = 100;

/// Our names for the anonymous volumes of a service's tasks on a host, by Docker's names. After an
/// interrupted run, only holders may be left of the tasks.
pub(super) fn anonymous(host: &Host, service_id: &str, name: &str) -> BTreeMap<String, String> {
    let (prefix, mut found) = (holder_prefix(service_id), BTreeMap::new());
    for container in host.containers() {
        let saved = container.name.strip_prefix(&prefix);
        for (target, volume) in container.volumes.iter().filter(|it| is_anonymous(it.1)) {
            if container.service == service_id {
                found.insert(volume.clone(), saved_name(name, target, volume));
            } else if let Some(saved) = saved.filter(|_| target == HELD_AT) {
                found.insert(volume.clone(), saved.to_owned());
            }
        }
    }
    found
}

fn replicas(service: &Service) -> u64 {
    let replicated = service.spec.mode.replicated.as_ref();
    replicated.and_then(|it| it.replicas).unwrap_or(1)
}

/// The volumes that a host has for the slots up to `last`.
fn on_host(world: &World, host: &Host, service: &Service, source: &str, last: u64) -> Vec<String> {
    let annotations = Annotations {
        name: service.spec.name.clone(),
        labels: service.spec.labels.clone(),
    };
    let hostname = world.docker_name(&host.survey.docker_node);
    let names = (1..=last).filter_map(|slot| slot_volume(source, &annotations, hostname, slot));
    names
        .filter(|it| host.survey.docker_volumes.contains(it))
        .collect()
}

/// All volumes that a templated mount has named, also for slots that have no running task.
pub(super) fn templated(world: &World, service: &Service, mount: &Mount) -> BTreeSet<String> {
    let (last, mut names) = (replicas(service).max(FORMER_SLOTS), BTreeSet::new());
    for host in &world.hosts {
        let running = host.survey.containers.iter();
        let own = running.filter(|container| container.service == service.id);
        names.extend(own.filter_map(|it| it.volumes.get(&mount.target).cloned()));
        names.extend(on_host(world, host, service, &mount.source, last));
    }
    names
}

/// Why our tasks, which get the slots from 1 on and stay on `nodes`, would not have the volumes
/// that Docker's have.
pub(super) fn slot_problem(
    world: &World,
    service: &Service,
    source: &str,
    nodes: &BTreeSet<String>,
) -> Option<String> {
    let tasks = world.docker.tasks_of(&service.id);
    let current = tasks.filter(|it| ["ready", "running"].contains(&&*it.desired_state));
    let highest = current.map(|it| it.slot).max().unwrap_or_default();
    if highest > replicas(service) {
        return Some(format!(
            "a task has the slot {highest}, which it would not get here: scale it to {highest} in Docker"
        ));
    }
    let (mut here, mut elsewhere) = (BTreeSet::new(), BTreeMap::new());
    for host in &world.hosts {
        let names = on_host(world, host, service, source, replicas(service));
        if nodes.contains(&host.survey.docker_node) {
            here.extend(names);
        } else {
            elsewhere.extend(names.into_iter().map(|name| (name, &host.name)));
        }
    }
    let (name, node) = elsewhere.iter().find(|(name, _)| !here.contains(*name))?;
    Some(format!(
        "its volume {name} is on {node}, where none of its tasks runs"
    ))
}
