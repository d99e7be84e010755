//! This node's networks.

use async_trait::async_trait;
use swarm_api::network::local::LocalNetwork;
use swarm_core::model::Network;

use super::HostError;

/// What the routes need of this node's networks.
#[async_trait]
pub trait Networks: Send + Sync + 'static {
    /// Networks of the cluster that reach this node, for nodes that cannot ask the cluster: the
    /// mesh's, and those of its tasks.
    async fn assigned_networks(&self) -> Result<Vec<Network>, HostError>;

    /// Networks of this node alone.
    async fn local_networks(&self) -> Result<Vec<LocalNetwork>, HostError>;
}
