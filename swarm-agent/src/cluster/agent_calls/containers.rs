//! Lists this node's standalone containers for a manager.

use swarm_agent_executor::{Container, Executor, Status};
use swarm_model::{
    agent_call::{ReplyItem, StandaloneContainer},
    types::MountKind,
};

use crate::state::{ContainerDefinition, StateDir};

pub(super) async fn list(
    executor: &dyn Executor,
    state: &StateDir,
) -> anyhow::Result<Vec<ReplyItem>> {
    let (containers, state) = (executor.list().await?, state.clone());
    let read = move || {
        let mut items = Vec::new();
        for container in containers {
            // A task's container has no definition.
            if let Some(definition) = state.container_definition(container.id.as_str())? {
                items.push(ReplyItem::Container(row(container, definition)));
            }
        }
        anyhow::Ok(items)
    };
    tokio::task::spawn_blocking(read).await?
}

fn row(container: Container, definition: ContainerDefinition) -> StandaloneContainer {
    let state = match container.status {
        Status::Created => "created",
        Status::Running { .. } if container.paused => "paused",
        Status::Running { .. } => "running",
        Status::Exited { .. } | Status::Lost { .. } => "exited",
    };
    let mounts = container.spec.mounts.into_iter();
    let volumes = mounts.filter_map(|mount| match mount.kind {
        MountKind::Volume(volume) => Some(volume.source).filter(|name| !name.is_empty()),
        MountKind::Bind(_) | MountKind::Tmpfs(_) => None,
    });
    let endpoints = definition.networking.endpoints.into_iter();
    StandaloneContainer {
        id: container.id.as_str().to_owned(),
        name: definition.name,
        image: container.spec.image,
        state: state.to_owned(),
        networks: endpoints.map(|endpoint| endpoint.network).collect(),
        volumes: volumes.collect(),
    }
}
