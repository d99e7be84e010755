//! This node's volumes.

use async_trait::async_trait;
use swarm_api::volume::{NodeVolume, VolumeCreate};
use swarm_model::types::VolumeDriver;

use super::HostError;

/// What the routes need of this node's volumes.
#[async_trait]
pub trait Volumes: Send + Sync + 'static {
    /// The local volumes of this node.
    async fn volumes(&self) -> Result<Vec<NodeVolume>, HostError>;

    /// The volumes of its plugins, and a warning for each plugin that has failed.
    async fn plugin_volumes(&self) -> Result<(Vec<NodeVolume>, Vec<String>), HostError>;

    /// A volume of any driver.
    async fn volume(&self, name: &str) -> Result<Option<NodeVolume>, HostError>;

    /// Makes a volume, and says whether it is new. One of this name that exists stays as it is.
    async fn create_volume(&self, request: VolumeCreate) -> Result<(NodeVolume, bool), HostError>;

    /// Removes a volume that no container has, and returns its driver; `None` if there is no such
    /// volume. With `force`, one whose plugin is gone is forgotten.
    async fn remove_volume(
        &self,
        name: &str,
        force: bool,
    ) -> Result<Option<VolumeDriver>, HostError>;

    /// Whether the swarm keeps the volume, so that only its name removes it, and no prune.
    fn is_kept(&self, name: &str) -> bool;

    /// A service that waits for this node's copy of the volume, or runs with it.
    fn service_of(&self, name: &str) -> Option<String>;
}
