//! A fake of [`Lifecycle`]. It has only containers of tasks; `tests/netns` has standalone ones.

use async_trait::async_trait;
use futures::{FutureExt as _, future::BoxFuture};
use swarm_agent_engine_api::{Lifecycle, RemoveOptions, StopOptions, WaitCondition};
use swarm_api::{
    HttpError,
    container::{
        WaitResponse,
        create::{ContainerCreate, ContainerCreated, ContainerUpdate},
    },
};
use swarm_model::standalone::networking::EndpointConfig;

use super::{FakeHost, Result};

fn only_tasks<T>() -> Result<T> {
    Err(HttpError::new(501, "this host has only containers of tasks").into())
}

#[async_trait]
impl Lifecycle for FakeHost {
    async fn create_container(
        &self,
        _name: Option<String>,
        _request: ContainerCreate,
    ) -> Result<ContainerCreated> {
        only_tasks()
    }

    async fn start_container(&self, _id: &str) -> Result<bool> {
        only_tasks()
    }

    async fn stop_container(&self, id: &str, options: StopOptions) -> Result<()> {
        let seconds = options.timeout.map(|timeout| timeout.as_secs());
        self.record(format!("stop {} {seconds:?}", &id[..12]));
        Ok(())
    }

    async fn restart_container(&self, _id: &str, _options: StopOptions) -> Result<()> {
        only_tasks()
    }

    async fn kill_container(&self, id: &str, signal: &str) -> Result<()> {
        self.record(format!("kill {} {signal}", &id[..12]));
        Ok(())
    }

    async fn set_paused(&self, _id: &str, _is_paused: bool) -> Result<()> {
        only_tasks()
    }

    fn wait_container(
        &self,
        _id: &str,
        _condition: WaitCondition,
    ) -> Result<BoxFuture<'static, WaitResponse>> {
        Ok(std::future::ready(WaitResponse::new(3, None)).boxed())
    }

    async fn remove_container(&self, id: &str, options: RemoveOptions) -> Result<()> {
        assert!(options.force, "all containers run");
        let is_it = |status: &swarm_model::types::ContainerStatus| status.container_id == id;
        self.0
            .lock()
            .tasks
            .retain(|_, task| !task.status.container.as_ref().is_some_and(is_it));
        Ok(())
    }

    async fn remove_link(&self, _id: &str, _alias: String) -> Result<()> {
        only_tasks()
    }

    async fn rename_container(&self, _id: &str, _name: String) -> Result<()> {
        only_tasks()
    }

    async fn update_container(&self, _id: &str, _update: ContainerUpdate) -> Result<Vec<String>> {
        only_tasks()
    }

    async fn connect_container(&self, _id: &str, _endpoint: EndpointConfig) -> Result<()> {
        only_tasks()
    }

    async fn disconnect_container(&self, _id: &str, _network: String) -> Result<()> {
        only_tasks()
    }
}
