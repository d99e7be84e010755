//! This node's networks.

use async_trait::async_trait;
use swarm_model::{
    local_networks::NetworkRecord,
    types::{Network, NetworkSpec},
};

use super::HostError;

/// What the routes need of this node's networks.
#[async_trait]
pub trait Networks: Send + Sync + 'static {
    /// Networks of the cluster that reach this node, for nodes that cannot ask the cluster: the
    /// mesh's, and those of its tasks.
    async fn assigned_networks(&self) -> Result<Vec<Network>, HostError>;

    /// Networks of this node alone.
    async fn local_networks(&self) -> Result<Vec<NetworkRecord>, HostError>;

    /// Whether a network plugin has the scope `global`. Fails with status 404 if this node lacks it.
    async fn is_global_plugin(&self, name: &str) -> Result<bool, HostError>;

    /// Creates a network of this node alone, and returns its identifier.
    async fn create_network(&self, spec: NetworkSpec) -> Result<String, HostError>;

    /// Removes such a network by its identifier, unless a running container is connected to it.
    async fn remove_network(&self, id: &str) -> Result<(), HostError>;
}
