//! The control service's calls for tasks.

use swarm_manager_core::control;
use swarm_model::{
    error::ControlError,
    requests::{PortConflicts, TaskScope, find_task},
    store::Store,
    types::Task,
};

use super::Reader;
use crate::clock::now;

impl Reader {
    pub(super) async fn tasks(&self, scope: TaskScope) -> Result<Vec<Task>, ControlError> {
        self.read(|store| {
            let show = as_shown(store);
            Ok(match &scope {
                TaskScope::All => store.tasks().map(show).collect(),
                TaskScope::Service(service) => store.tasks_of_service(service).map(show).collect(),
                TaskScope::Node(node) => store.tasks_of_node(node).map(show).collect(),
            })
        })
        .await
    }

    pub(super) async fn task(&self, reference: String) -> Result<Task, ControlError> {
        self.read(|store| find_task(store, &reference).map(as_shown(store)))
            .await
    }
}

/// Returns a function that adds to a task what follows from other objects, such as port conflicts.
fn as_shown(store: &Store) -> impl Fn(&Task) -> Task {
    let conflicts = PortConflicts::find(store);
    let ejections = control::Ejections::find(store);
    let now = now();

    move |task| {
        let task = ejections.shown_in(task.clone());
        let task = control::shown_task(store, task, now);
        conflicts.shown_in(store, task)
    }
}
