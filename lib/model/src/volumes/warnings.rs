//! What users should know about the data of their tasks, nodes and services.

use alloc::{format, string::String, vec::Vec};

use super::{mounted, prototype};
use crate::{
    constraint::Constraint,
    id::NodeId,
    labels,
    store::Store,
    types::{
        Availability, Cluster, MoveRetry, Node, NodeState, Service, ServiceMode, ServiceSpec, Task,
        UpdateOrder, Volume, VolumeData, VolumePolicy,
    },
};

/// The most slots whose volumes a warning about a service covers.
const MAX_SLOTS: u64 = 100;

/// The state of a move, or why the leader has not moved the volume yet.
fn of_move(store: &Store, volume: &Volume) -> Option<String> {
    let name = &volume.name;
    let Some(moving) = &volume.moving else {
        let has_failed = volume.policy() == VolumePolicy::Move
            && volume.retry != MoveRetry::default()
            && !volume.message.is_empty();
        return has_failed.then(|| format!("volume {name}: {}", volume.message));
    };
    let target = store.node(&moving.target)?.description.as_ref()?;
    Some(format!("volume {name} is moving to {}", target.hostname))
}

/// What `service ps` adds to the error of a task.
pub fn of_task(store: &Store, task: &Task) -> Vec<String> {
    let own = Some(task.volume_warning.clone()).filter(|text| !text.is_empty());
    let is_live = task.is_wanted() && !task.status.state.is_terminal() && !task.node.is_empty();
    let mounts = if is_live { mounted(task) } else { Vec::new() };
    let volumes = mounts.iter().filter_map(|mount| store.volume(&mount.name));
    let moves = volumes.filter_map(|volume| {
        if volume.node == task.node {
            return of_move(store, volume);
        }
        let is_kept = volume.policy().is_strict() && volume.data == VolumeData::Present;
        let is_followed = !store.service(&task.service)?.spec.mode.is_per_node();
        let (name, home) = (&volume.name, &volume.hostname);
        (is_kept && is_followed && !volume.node.is_empty())
            .then(|| format!("volume {name} is kept on {home}, where the next task must run"))
    });
    own.into_iter().chain(moves).collect()
}

/// What `node inspect` adds to the status of a node.
pub fn of_node(store: &Store, node: &NodeId) -> Vec<String> {
    let volumes = store.volumes_of_node(node).filter(|it| it.node == *node);
    volumes.filter_map(|it| of_move(store, it)).collect()
}

/// What a client is told when it creates or updates a service.
pub fn service_warnings(
    spec: &ServiceSpec,
    swarm: &Cluster,
    volumes: &[Volume],
    nodes: &[Node],
) -> Vec<String> {
    let mut warnings = of_plugins(spec);
    let ServiceMode::Replicated { replicas } = spec.mode else {
        return warnings;
    };
    let service = Service {
        spec: spec.clone(),
        ..Service::default()
    };
    let own = labels::volume::policy(&spec.annotations.labels, Some(swarm));
    let starts_first = (spec.update.as_ref()).is_some_and(|it| it.order == UpdateOrder::StartFirst);
    for slot in 1..=replicas.min(MAX_SLOTS) {
        let mounts = mounted(&prototype(&service, slot)).into_iter();
        for mount in mounts.filter(|mount| slot == 1 || mount.is_per_slot) {
            let volume = volumes.iter().find(|volume| volume.name == mount.name);
            let policy = volume.map_or(own, |volume| volume.policy().max(own));
            let is_followed = own == VolumePolicy::Prefer && (replicas == 1 || mount.is_per_slot);
            let is_shared = volume.is_some_and(|volume| volume.data == VolumeData::Shared);
            if is_shared || !(is_followed || policy.is_strict()) {
                continue;
            }
            if starts_first && slot == 1 && mount.is_writable {
                warnings.push(start_first(&mount.name, policy));
            }
            warnings.extend(volume.and_then(|volume| away(spec, volume, policy, nodes)));
        }
    }
    warnings
}

/// The volumes that the service's own policy does not cover.
fn of_plugins(spec: &ServiceSpec) -> Vec<String> {
    let label = labels::volume::POLICY;
    if !spec.annotations.labels.contains_key(label) {
        return Vec::new();
    }
    let mounts = spec.task.container.plugin_mounts();
    let named = mounts.filter(|(_, mount)| !mount.source.is_empty());
    let warnings = named.map(|(plugin, mount)| {
        let name = &mount.source;
        format!(
            "{label} has no effect on volume {name}, which belongs to the plugin {plugin}: it has no home, and two tasks may write to it"
        )
    });
    warnings.collect()
}

fn start_first(name: &str, policy: VolumePolicy) -> String {
    let label = labels::volume::POLICY;
    if policy.is_strict() {
        format!("updates are stop-first, because {label} allows one writer of volume {name}")
    } else {
        format!(
            "with start-first, two tasks write to volume {name} during an update; the label {label}=keep prevents that"
        )
    }
}

/// The warning for a home that cannot take the service's tasks.
fn away(
    spec: &ServiceSpec,
    volume: &Volume,
    policy: VolumePolicy,
    nodes: &[Node],
) -> Option<String> {
    let (name, home) = (&volume.name, &volume.hostname);
    let constraints = Constraint::parse_all(&spec.task.placement.constraints);
    let (reason, can_move) = match nodes.iter().find(|node| node.id == volume.node) {
        _ if volume.data == VolumeData::Expected => return None,
        None => ("has left the swarm", false),
        Some(node) if node.status.state == NodeState::Down => ("is down", false),
        Some(node) if node.spec.availability == Availability::Drain => ("is drained", true),
        Some(node) if !constraints.iter().all(|it| it.matches(node)) => {
            ("does not meet the constraints", true)
        }
        Some(node) if node.spec.availability == Availability::Pause && !policy.is_strict() => {
            ("is paused", false)
        }
        Some(_) => return None,
    };
    let consequence = match policy {
        VolumePolicy::Move if can_move => "the data moves to another node",
        VolumePolicy::Move | VolumePolicy::Keep => "a new task stays pending",
        VolumePolicy::Cache | VolumePolicy::Prefer => "a new task starts without that data",
    };
    Some(format!(
        "volume {name} is on {home}, which {reason}: {consequence}"
    ))
}
