//! [`Lifecycle`]: standalone containers go to `standalone`, and those of tasks to the executor.

use std::sync::Arc;

use async_trait::async_trait;
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use swarm_agent_engine_api::{HostError, Lifecycle, RemoveOptions, StopOptions, WaitCondition};
use swarm_agent_executor::{ContainerId, Event, SIGKILL, Status, parse_signal};
use swarm_api::{
    HttpError,
    container::{
        WaitResponse,
        create::{ContainerCreate, ContainerCreated, ContainerUpdate},
    },
};
use swarm_model::standalone::networking::EndpointConfig;

use super::{LocalHost, containers::container_id};
use crate::{
    cluster::membership::failed,
    standalone::containers::{Containers, Entry, error::container_error, stop::stop_process},
};

const OF_TASK: &str = "this container belongs to a task, and only its service changes it: see \"docker service update\", which also restarts it with --force";
const NETWORKS_OF_TASK: &str = "a task has the networks of its service: see --network-add and --network-rm of \"docker service update\"";

impl LocalHost {
    /// Changes a standalone container, and gives `refusal` for any other.
    async fn change<T, F>(
        &self,
        id: &str,
        refusal: &str,
        change: impl FnOnce(Arc<Containers>, Arc<Entry>) -> F,
    ) -> Result<T, HostError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, HostError>> + Send + 'static,
    {
        let id = container_id(id)?;
        if let Some(entry) = self.containers.get(&id) {
            return to_the_end(change(Arc::clone(&self.containers), entry)).await;
        }
        let found = self.executor().inspect(&id).await;
        found.map_err(container_error)?;
        Err(HttpError::new(501, refusal).into())
    }

    /// The identifier, if it is not that of a standalone container.
    fn of_task(&self, id: &str) -> Result<Option<ContainerId>, HostError> {
        Ok(Some(container_id(id)?).filter(|id| self.containers.get(id).is_none()))
    }

    fn wait_for_task(
        &self,
        id: ContainerId,
        condition: WaitCondition,
    ) -> BoxFuture<'static, WaitResponse> {
        let executor = Arc::clone(&self.member.parts().executor);
        let mut events = executor.events();
        let waited = async move {
            let exit = executor.wait(&id).await;
            while condition == WaitCondition::Removed && executor.inspect(&id).await.is_ok() {
                let is_news =
                    |event: &Event| matches!(event, Event::Deleted { .. } | Event::Resynced);
                while events.next().await.is_some_and(|event| !is_news(&event)) {}
            }
            match exit {
                Ok(exit) => WaitResponse::new(exit.code.into(), None),
                Err(error) => WaitResponse::new(-1, Some(error.to_string())),
            }
        };
        waited.boxed()
    }
}

/// The HTTP server drops a request whose client has gone. A change must not stop halfway.
async fn to_the_end<T: Send + 'static>(
    change: impl Future<Output = Result<T, HostError>> + Send + 'static,
) -> Result<T, HostError> {
    let ended = tokio::spawn(change).await;
    ended.map_err(|error| failed("changing the container", &error))?
}

#[async_trait]
impl Lifecycle for LocalHost {
    async fn create_container(
        &self,
        name: Option<String>,
        request: ContainerCreate,
    ) -> Result<ContainerCreated, HostError> {
        let warnings = match request.definition() {
            Ok((definition, _)) => self.check_homes(&definition.spec).await?,
            // The creation says what is wrong, once it has added the node's defaults.
            Err(_) => Vec::new(),
        };
        let containers = Arc::clone(&self.containers);
        let created = async move { Box::pin(containers.create(name, request)).await };
        let mut created = to_the_end(Box::pin(created)).await?;
        created.warnings.extend(warnings);
        Ok(created)
    }

    async fn start_container(&self, id: &str) -> Result<bool, HostError> {
        self.change(id, OF_TASK, |all, one| async move { all.start(&one).await })
            .await
    }

    async fn stop_container(&self, id: &str, options: StopOptions) -> Result<(), HostError> {
        if let Some(id) = self.of_task(id)? {
            return stop_process(self.executor(), &id, &options).await;
        }
        self.change(id, OF_TASK, |all, one| async move {
            all.stop(&one, &options).await
        })
        .await
    }

    async fn restart_container(&self, id: &str, options: StopOptions) -> Result<(), HostError> {
        self.change(id, OF_TASK, |all, one| async move {
            all.restart(&one, &options).await
        })
        .await
    }

    async fn kill_container(&self, id: &str, signal: &str) -> Result<(), HostError> {
        let signal = match signal {
            "" => SIGKILL,
            name => parse_signal(name).map_err(container_error)?,
        };
        if let Some(id) = self.of_task(id)? {
            let killed = self.executor().kill(&id, signal).await;
            return killed.map_err(container_error);
        }
        self.change(id, OF_TASK, |all, one| async move {
            all.kill(&one, signal).await
        })
        .await
    }

    async fn set_paused(&self, id: &str, is_paused: bool) -> Result<(), HostError> {
        self.change(id, OF_TASK, |all, one| async move {
            all.set_paused(&one, is_paused).await
        })
        .await
    }

    fn wait_container(
        &self,
        id: &str,
        condition: WaitCondition,
    ) -> Result<BoxFuture<'static, WaitResponse>, HostError> {
        let id = container_id(id)?;
        Ok(match self.containers.get(&id) {
            Some(entry) => entry.wait(condition),
            None => self.wait_for_task(id, condition),
        })
    }

    async fn remove_container(&self, id: &str, options: RemoveOptions) -> Result<(), HostError> {
        if let Some(id) = self.of_task(id)? {
            let executor = self.executor();
            let deleted = async {
                let is_running =
                    matches!(executor.inspect(&id).await?.status, Status::Running { .. });
                // As in Docker, only `rm -v` takes the anonymous volumes.
                if !options.volumes && (options.force || !is_running) {
                    executor.keep_anonymous_volumes(&id).await?;
                }
                executor.delete(&id, options.force).await
            };
            return deleted.await.map_err(container_error);
        }
        self.change(id, OF_TASK, |all, one| async move {
            all.remove(&one, options).await
        })
        .await
    }

    async fn remove_link(&self, id: &str, alias: String) -> Result<(), HostError> {
        self.change(id, OF_TASK, |all, one| async move {
            all.remove_link(&one, &alias).await
        })
        .await
    }

    async fn rename_container(&self, id: &str, name: String) -> Result<(), HostError> {
        self.change(id, OF_TASK, |all, one| async move {
            all.rename(&one, &name).await
        })
        .await
    }

    async fn update_container(
        &self,
        id: &str,
        update: ContainerUpdate,
    ) -> Result<Vec<String>, HostError> {
        self.change(id, OF_TASK, |all, one| async move {
            all.update(&one, &update).await
        })
        .await
    }

    async fn connect_container(&self, id: &str, endpoint: EndpointConfig) -> Result<(), HostError> {
        self.change(id, NETWORKS_OF_TASK, |all, one| async move {
            all.connect_network(&one, endpoint).await
        })
        .await
    }

    async fn disconnect_container(&self, id: &str, network: String) -> Result<(), HostError> {
        self.change(id, NETWORKS_OF_TASK, |all, one| async move {
            all.disconnect_network(&one, &network).await
        })
        .await
    }
}
