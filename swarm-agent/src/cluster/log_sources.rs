//! The containers whose output a request of `service logs` includes. Each is read once.

use std::collections::BTreeSet;

use futures::{StreamExt, stream::BoxStream};
use swarm_agent_executor::{Container, ContainerId, Error, Event, Executor, LogLine};
use swarm_model::id::{NodeId, ServiceId, TaskId};
use swarm_proto::client::LogSubscription;

use crate::worker::spec::TASK_LABEL;

/// Label that names a container's service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.id";

/// One container's lines, each with the task it belongs to.
pub(super) type Lines = BoxStream<'static, (Owner, Result<LogLine, Error>)>;

/// The task that printed a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) service: ServiceId,
    pub(super) task: TaskId,
}

/// Opens the logs that one request selects.
pub(super) struct LogSources<'a> {
    executor: &'a dyn Executor,
    node: &'a NodeId,
    request: &'a LogSubscription,
    /// A container that is being started is in the list and has an event, too.
    opened: BTreeSet<ContainerId>,
    /// The latest reason why output is missing.
    pub(super) problem: Option<String>,
}

impl<'a> LogSources<'a> {
    pub(super) fn new(
        executor: &'a dyn Executor,
        node: &'a NodeId,
        request: &'a LogSubscription,
    ) -> Self {
        Self {
            executor,
            node,
            request,
            opened: BTreeSet::new(),
            problem: None,
        }
    }

    /// The lines of all selected containers that are not read yet.
    pub(super) async fn open_all(&mut self) -> Result<Vec<Lines>, Error> {
        let mut streams = Vec::new();
        for container in self.executor.list().await? {
            streams.extend(self.open(container).await);
        }
        Ok(streams)
    }

    /// The lines that an event adds.
    pub(super) async fn open_after(&mut self, event: Event) -> Vec<Lines> {
        if let Event::Started { id, .. } = &event
            && let Ok(container) = self.executor.inspect(id).await
        {
            return self.open(container).await.into_iter().collect();
        }
        if let Event::Deleted { id } = &event {
            self.opened.remove(id);
        }
        if event == Event::Resynced {
            return self.open_all().await.unwrap_or_default();
        }
        Vec::new()
    }

    async fn open(&mut self, container: Container) -> Option<Lines> {
        let owner = owner(&container).filter(|owner| self.is_selected(owner))?;
        if self.opened.contains(&container.id) {
            return None;
        }
        let query = &self.request.options;
        match self.executor.logs(&container.id, query).await {
            Ok(lines) => {
                self.opened.insert(container.id);
                Some(lines.map(move |line| (owner.clone(), line)).boxed())
            }
            Err(error) => {
                self.problem = Some(error.to_string());
                None
            }
        }
    }

    fn is_selected(&self, owner: &Owner) -> bool {
        let selector = &self.request.selector;
        selector.services.contains(&owner.service)
            || selector.tasks.contains(&owner.task)
            || selector.nodes.contains(self.node)
    }
}

fn owner(container: &Container) -> Option<Owner> {
    let label = |name: &str| container.spec.labels.get(name);
    Some(Owner {
        service: label(SERVICE_LABEL)?.parse().ok()?,
        task: label(TASK_LABEL)?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use swarm_agent_executor::{ContainerSetup, ImageStore, LogQuery, PullRequest};
    use swarm_fake_executor::{Behaviour, FakeExecutor, Reaction};
    use swarm_proto::client::LogSelector;

    use super::*;

    /// Any identifier of the swarm.
    const ID: &str = "0123456789abcdefghijklmno";

    async fn start(executor: &FakeExecutor, name: &str) -> Event {
        let mut setup = ContainerSetup::default();
        setup.spec.image = "web".to_owned();
        for label in [SERVICE_LABEL, TASK_LABEL] {
            setup.spec.labels.insert(label.to_owned(), ID.to_owned());
        }
        let id = ContainerId::new(name).unwrap();
        executor.create(&id, &setup).await.unwrap();
        let pid = executor.start(&id).await.unwrap();
        Event::Started { id, pid }
    }

    #[tokio::test]
    async fn each_container_is_read_once_also_after_missed_events() {
        let executor = FakeExecutor::default();
        let behaviour = Behaviour::new(Reaction::RunUntilStopped(0));
        executor.add_image("web", behaviour).unwrap();
        let image = "web".to_owned();
        let pull = PullRequest { image, auth: None };
        executor.pull(&pull).await.unwrap();
        let request = LogSubscription {
            id: String::new(),
            selector: LogSelector {
                services: vec![ID.parse().unwrap()],
                ..LogSelector::default()
            },
            options: LogQuery::default(),
            close: false,
        };
        let node = ID.parse().unwrap();
        let mut sources = LogSources::new(&executor, &node, &request);

        let listed = start(&executor, "listed").await;
        assert_eq!(sources.open_all().await.unwrap().len(), 1);
        assert_eq!(sources.open_after(listed).await.len(), 0);

        let later = start(&executor, "later").await;
        assert_eq!(sources.open_after(later).await.len(), 1);

        start(&executor, "missed").await;
        assert_eq!(sources.open_after(Event::Resynced).await.len(), 1);
    }
}
