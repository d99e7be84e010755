//! The executor's events as Docker reports them.

use std::collections::BTreeMap;

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use swarm_agent_executor::{self as executor, ContainerId, ImageReference};
use swarm_api::{
    container::{Container, ContainerState},
    json::enum_names::EnumName as _,
    system::events::Event,
};
use swarm_model::{health_check::HealthStatus, time::Timestamp};
use swarm_proto::now;
use tokio::sync::broadcast::{Receiver, error::RecvError};

use super::standalone;
use crate::{engine::LocalHost, standalone::containers::Notice};

/// What happens to the containers from now on.
pub(super) fn events(host: LocalHost) -> BoxStream<'static, Event> {
    let (source, notices) = (host.executor().events(), host.containers.notices());
    let begin = async move {
        let mut present = host.executor().list().await.unwrap_or_default();
        present.retain(|found| !host.containers.is_standalone(&found.id));
        let assigned = host.assigned();
        let known = (present.into_iter())
            .map(|found| (found.id.clone(), host.describe(found, &assigned)))
            .collect();
        let watcher = Watcher {
            host,
            source,
            notices,
            known,
        };
        stream::unfold(watcher, |mut watcher| async move {
            Some((stream::iter(watcher.next().await?), watcher))
        })
    };
    begin.flatten_stream().flatten().boxed()
}

struct Watcher {
    host: LocalHost,
    source: executor::EventStream,
    notices: Receiver<Notice>,
    /// Containers of tasks as they were first seen, because they may be gone when an event is
    /// handled.
    known: BTreeMap<ContainerId, Container>,
}

impl Watcher {
    /// The executor's events come first: a `kill` precedes the exit that it causes.
    async fn next(&mut self) -> Option<Vec<Event>> {
        tokio::select! {
            biased;
            event = self.source.next() => Some(self.translate(event?).await.unwrap_or_default()),
            notice = self.notices.recv() => match notice {
                Ok(notice) => Some(standalone::events(&self.host, &notice)),
                Err(RecvError::Lagged(_)) => Some(Vec::new()),
                Err(RecvError::Closed) => None,
            },
        }
    }

    async fn translate(&mut self, event: executor::Event) -> Option<Vec<Event>> {
        use executor::Event as Of;
        let at = now();
        Some(match event {
            // For a standalone container these come as notices, when its network has followed.
            Of::Created { id }
            | Of::Started { id, .. }
            | Of::Exited { id, .. }
            | Of::Stopped { id }
                if self.host.containers.is_standalone(&id) =>
            {
                return None;
            }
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
            Of::VolumeCreated { name, driver } => {
                vec![Event::of_volume("create", &name, &driver, at)]
            }
            Of::ImageCollected {
                name,
                image_id,
                is_deleted,
            } => collected(&name, &image_id, is_deleted, at),
            Of::Resynced => return None,
        })
    }

    async fn container(&mut self, id: &ContainerId) -> Option<&mut Container> {
        if !self.known.contains_key(id) {
            let found = self.host.executor().inspect(id).await.ok()?;
            let described = self.host.describe(found, &self.host.assigned());
            self.known.insert(id.clone(), described);
        }
        self.known.get_mut(id)
    }

    async fn plain(&mut self, id: &ContainerId, action: &str) -> Option<Event> {
        if let Some(entry) = self.host.containers.get(id) {
            let container = standalone::container(entry.made.clone(), &entry);
            return Some(Event::of_container(&container, action, None, now()));
        }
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
            .map(|it| (it.network_id.clone(), it.network.as_str()))
            .collect();
        if networks.is_empty() {
            let name = container.node_network.api_name();
            networks.push((self.host.network_id(name), name));
        }
        let mut events = Event::of_mounts(container, starts, at);
        events.extend(networks.into_iter().map(|(id, name)| {
            let driver = self.host.networks.driver(&id);
            Event::of_endpoint(container, [&id, name, driver.name()], starts, at)
        }));
        Some(events)
    }
}

/// The events of `docker rmi NAME`.
fn collected(name: &str, id: &str, is_deleted: bool, at: Timestamp) -> Vec<Event> {
    let name = ImageReference::parse(name).map_or_else(|_| name.to_owned(), |it| it.familiar());
    let event = |action, name| Event::of_host("image", action, id, at).with("name", name);
    let mut events = vec![event("untag", name.as_str())];
    events.extend(is_deleted.then(|| event("delete", id)));
    events
}
