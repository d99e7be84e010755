//! The executor's events as Docker reports them.

use std::collections::BTreeMap;

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use swarm_agent_executor::{self as executor, ContainerId};
use swarm_api::{
    container::{Container, ContainerState},
    json::enum_names::EnumName as _,
    system::events::Event,
};
use swarm_core::{time::Timestamp, worker::HealthStatus};
use swarm_proto::now;

use crate::engine::LocalHost;

/// What happens to the containers from now on.
pub(super) fn events(host: LocalHost) -> BoxStream<'static, Event> {
    let begin = async move {
        let source = host.executor().events();
        let present = host.executor().list().await.unwrap_or_default();
        let ids: Vec<_> = present.iter().map(|found| found.id.clone()).collect();
        let known = ids.into_iter().zip(host.describe(present)).collect();
        let watcher = Watcher { host, known };
        stream::unfold((source, watcher), |(mut source, mut watcher)| async move {
            let events = watcher.translate(source.next().await?).await;
            Some((stream::iter(events.unwrap_or_default()), (source, watcher)))
        })
    };
    begin.flatten_stream().flatten().boxed()
}

struct Watcher {
    host: LocalHost,
    /// Containers as they were first seen, because they may be gone when an event is handled.
    known: BTreeMap<ContainerId, Container>,
}

impl Watcher {
    async fn translate(&mut self, event: executor::Event) -> Option<Vec<Event>> {
        use executor::Event as Of;
        let at = now();
        Some(match event {
            Of::Created { id } => vec![self.plain(&id, "create").await?],
            Of::Started { id, pid } => {
                self.container(&id).await?.state = ContainerState::Running {
                    pid,
                    started_at: at,
                };
                let mut events = self.attachments(&id, true, at)?;
                events.push(self.plain(&id, "start").await?);
                events
            }
            Of::Exited { id, exit } => {
                let container = self.container(&id).await?;
                let died = Event::of_container(container, "die", Some(exit.code), at);
                let (ContainerState::Running { started_at, .. }
                | ContainerState::Exited { started_at, .. }) = container.state
                else {
                    return Some(vec![died]);
                };
                let mut events = self.attachments(&id, false, at)?;
                events.push(died.with(
                    "execDuration",
                    exit.at.since(started_at).as_secs().to_string(),
                ));
                events
            }
            Of::Signalled { id, signal } => vec![
                self.plain(&id, "kill")
                    .await?
                    .with("signal", signal.to_string()),
            ],
            Of::Paused { id } => vec![self.plain(&id, "pause").await?],
            Of::Resumed { id } => vec![self.plain(&id, "unpause").await?],
            Of::Stopped { id } => vec![self.plain(&id, "stop").await?],
            Of::HealthChanged { id, status } => {
                let action = match status {
                    HealthStatus::Starting => return None,
                    HealthStatus::Healthy => "health_status: healthy",
                    HealthStatus::Unhealthy => "health_status: unhealthy",
                };
                vec![self.plain(&id, action).await?]
            }
            Of::OutOfMemory { id } => vec![self.plain(&id, "oom").await?],
            Of::Deleted { id } => vec![Event::of_container(
                &self.known.remove(&id)?,
                "destroy",
                None,
                at,
            )],
            Of::VolumeCreated { name } => vec![Event::of_volume("create", &name, at)],
            Of::Resynced => return None,
        })
    }

    async fn container(&mut self, id: &ContainerId) -> Option<&mut Container> {
        if !self.known.contains_key(id) {
            let found = self.host.executor().inspect(id).await.ok()?;
            self.known
                .insert(id.clone(), self.host.describe(vec![found]).pop()?);
        }
        self.known.get_mut(id)
    }

    async fn plain(&mut self, id: &ContainerId, action: &str) -> Option<Event> {
        Some(Event::of_container(
            self.container(id).await?,
            action,
            None,
            now(),
        ))
    }

    fn attachments(&self, id: &ContainerId, starts: bool, at: Timestamp) -> Option<Vec<Event>> {
        let container = self.known.get(id)?;
        let networks = container.networks.iter();
        let mut networks: Vec<_> = networks
            .map(|it| (it.network_id.clone(), it.network.clone()))
            .collect();
        if networks.is_empty() {
            let name = container.node_network.api_name();
            networks.push((self.host.network_id(name), name.to_owned()));
        }
        Some(Event::of_attachments(container, &networks, starts, at))
    }
}
