//! The life of this node's containers. Those of tasks can only be stopped, killed, awaited and
//! removed.

use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use swarm_api::container::{
    WaitResponse,
    create::{ContainerCreate, ContainerCreated, ContainerUpdate},
};
use swarm_model::standalone::networking::EndpointConfig;

use super::HostError;

/// How a container is stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopOptions {
    /// Name or number; empty for the container's stop signal.
    pub signal: String,
    /// When it is killed; `None` for the container's grace period.
    pub timeout: Option<Duration>,
}

/// How a container is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RemoveOptions {
    /// Kill it if it runs.
    pub force: bool,
    /// Remove its anonymous volumes. Those of a task always go with it.
    pub volumes: bool,
}

/// What a client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitCondition {
    /// An exit, unless the container is stopped already.
    NotRunning,
    /// An exit in the future.
    NextExit,
    /// Its removal.
    Removed,
}

/// What the routes need to change this node's containers, which they name by whole identifiers.
#[async_trait]
pub trait Lifecycle: Send + Sync + 'static {
    /// Creates a standalone container. Without a name it gets one.
    async fn create_container(
        &self,
        name: Option<String>,
        request: ContainerCreate,
    ) -> Result<ContainerCreated, HostError>;

    /// Starts a container. Returns whether it was stopped before.
    async fn start_container(&self, id: &str) -> Result<bool, HostError>;

    /// Asks a container to stop, and kills it if it does not.
    async fn stop_container(&self, id: &str, options: StopOptions) -> Result<(), HostError>;

    /// Stops a container if it runs, and starts it.
    async fn restart_container(&self, id: &str, options: StopOptions) -> Result<(), HostError>;

    /// Sends a signal (name or number; empty is SIGKILL) to a container's first process.
    async fn kill_container(&self, id: &str, signal: &str) -> Result<(), HostError>;

    /// Freezes or thaws a container's processes.
    async fn set_paused(&self, id: &str, is_paused: bool) -> Result<(), HostError>;

    /// Begins to wait. What happens after this call is not missed, however late the result is
    /// polled.
    fn wait_container(
        &self,
        id: &str,
        condition: WaitCondition,
    ) -> Result<BoxFuture<'static, WaitResponse>, HostError>;

    /// Removes a container.
    async fn remove_container(&self, id: &str, options: RemoveOptions) -> Result<(), HostError>;

    /// Removes one `--link` of a container.
    async fn remove_link(&self, id: &str, alias: String) -> Result<(), HostError>;

    /// Gives a container another name.
    async fn rename_container(&self, id: &str, name: String) -> Result<(), HostError>;

    /// Changes a container's limits and restart policy. Returns warnings.
    async fn update_container(
        &self,
        id: &str,
        update: ContainerUpdate,
    ) -> Result<Vec<String>, HostError>;

    /// Adds a network to a container.
    async fn connect_container(&self, id: &str, endpoint: EndpointConfig) -> Result<(), HostError>;

    /// Takes a network, given by name or identifier, from a container.
    async fn disconnect_container(&self, id: &str, network: String) -> Result<(), HostError>;
}
