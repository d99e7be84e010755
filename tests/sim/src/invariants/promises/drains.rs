//! Without faults, a drained node has no task, unless a label keeps one with its data.

use swarm_model::{
    store::Store,
    types::{Availability, Task, TaskState},
    volumes::mounted,
};

pub(crate) fn check(store: &Store) -> Result<(), String> {
    let has_label = |task: &Task| {
        let mut volumes = mounted(task)
            .into_iter()
            .filter_map(|mount| store.volume(&mount.name));
        volumes.any(|volume| volume.policy().requires_home())
    };
    let drained = store
        .nodes()
        .filter(|node| node.spec.availability == Availability::Drain);
    let tasks = drained.flat_map(|node| store.tasks_of_node(&node.id));
    // A task without volumes stays while its replacement cannot be prepared.
    let mut running =
        tasks.filter(|task| task.status.state == TaskState::Running && !mounted(task).is_empty());

    match running.find(|task| task.is_wanted() && !has_label(task)) {
        Some(task) => Err(format!("{} stays on a drained node", task.name())),
        None => Ok(()),
    }
}
