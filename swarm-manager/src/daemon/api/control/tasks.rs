//! The control service's calls for tasks.

use swarm_manager_core::control;
use swarm_model::{
    id::{NodeId, ServiceId},
    types::Task,
};
use swarm_proto::{Wire as _, wire};
use tonic::Response;

use super::{ControlApi, Items, Reply};
use crate::{clock::now, daemon::api::malformed};

pub(super) async fn list(
    api: &ControlApi,
    request: wire::ListTasksRequest,
) -> Reply<Items<wire::Task>> {
    let service = ServiceId::from_wire(request.service).map_err(malformed)?;
    let node = NodeId::from_wire(request.node).map_err(malformed)?;
    api.list(|store, _| {
        let matching = |task: &&Task| node.is_empty() || task.node == node;
        let tasks: Vec<Task> = if service.is_empty() && node.is_empty() {
            store.tasks().cloned().collect()
        } else if service.is_empty() {
            store.tasks_of_node(&node).cloned().collect()
        } else {
            let tasks = store.tasks_of_service(&service);
            tasks.filter(matching).cloned().collect()
        };
        let held = swarm_model::requests::PortConflicts::find(store);
        let (ejections, now) = (control::Ejections::find(store), now());
        let tasks = tasks.into_iter().map(|task| ejections.shown_in(task));
        let tasks = tasks.map(|task| control::shown_task(store, task, now));
        tasks.map(|task| held.shown_in(store, task)).collect()
    })
    .await
}

pub(super) async fn get(api: &ControlApi, request: wire::Reference) -> Reply<wire::Task> {
    let reference = request.text;
    let task: Task = api
        .read(|store, _| {
            let task = swarm_model::requests::find_task(store, &reference)?.clone();
            let task = control::Ejections::find(store).shown_in(task);
            let task = control::shown_task(store, task, now());
            Ok(swarm_model::requests::PortConflicts::find(store).shown_in(store, task))
        })
        .await?;
    Ok(Response::new(task.to_wire()))
}
