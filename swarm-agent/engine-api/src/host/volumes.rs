//! This node's volumes.

use async_trait::async_trait;
use swarm_api::volume::{NodeVolume, VolumeCreate};

use super::HostError;

/// What the routes need of this node's volumes.
#[async_trait]
pub trait Volumes: Send + Sync + 'static {
    /// Volumes of this node.
    async fn volumes(&self) -> Result<Vec<NodeVolume>, HostError>;

    /// Makes a volume. One of this name that exists stays as it is.
    async fn create_volume(&self, request: VolumeCreate) -> Result<NodeVolume, HostError>;

    /// Removes a volume that no container has.
    async fn remove_volume(&self, name: &str) -> Result<(), HostError>;

    /// Whether the swarm keeps the volume, so that only its name removes it, and no prune.
    fn is_kept(&self, name: &str) -> bool;
}
