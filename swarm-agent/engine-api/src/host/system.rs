//! This node's properties, disk usage and metrics.

use super::HostError;
use async_trait::async_trait;
use swarm_api::system::{disk_usage::Sizes, facts::HostFacts, metrics::Metrics};

/// What the routes need of this node's properties, disk usage and metrics.
#[async_trait]
pub trait System: Send + Sync + 'static {
    /// Facts for `/info` and `/version`.
    async fn facts(&self) -> HostFacts;

    /// Measures what containers and volumes use of the disk.
    async fn disk_usage(&self) -> Result<Sizes, HostError>;

    /// Adds what only this node can tell: its data path and, on a manager, its log.
    async fn measure(&self, metrics: &mut Metrics) -> Result<(), HostError>;
}
