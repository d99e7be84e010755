//! Without faults, a drained node has no container, unless a label keeps one with its data.

use swarm_model::{
    store::Store,
    types::{Availability, Task},
    volumes::mounted,
};

use super::placeable::is_blocked;

/// Whether a volume of the task has the policy `keep` or `move`.
pub(super) fn is_held_by_label(store: &Store, task: &Task) -> bool {
    let mounts = mounted(task).into_iter();
    let mut volumes = mounts.filter_map(|mount| store.volume(&mount.name));
    volumes.any(|volume| volume.policy().requires_home())
}

pub(crate) fn check(store: &Store, containers: &[Task]) -> Result<(), String> {
    let is_drained = |task: &&Task| {
        let node = store.node(&task.node);
        node.is_some_and(|node| node.spec.availability == Availability::Drain)
    };
    // A task without volumes stays while its replacement cannot be prepared.
    let awaits_replacement = |task: &Task| {
        let service = store.service(&task.service);
        mounted(task).is_empty() && service.is_some_and(|service| is_blocked(store, service))
    };

    let mut left = containers.iter().filter(is_drained);
    match left.find(|task| !is_held_by_label(store, task) && !awaits_replacement(task)) {
        Some(task) => Err(format!("{} stays on a drained node", task.name())),
        None => Ok(()),
    }
}
