//! What builds need of the agent.

use std::{fmt::Display, path::Path};

use async_trait::async_trait;
use swarm_agent_engine_api::HostError;
use swarm_model::image_reference::ImageReference;

/// The node's image store and networks.
#[async_trait]
pub trait Node: Send + Sync + 'static {
    /// Makes the image with this name, if there is one, stay untagged when a build takes the name.
    async fn keep_image(&self, name: &str) -> Result<(), HostError>;

    /// The ID of the image whose index or manifest has this digest.
    async fn image_id(&self, digest: &str) -> Result<Option<String>, HostError>;

    /// Records that the registry has the image with this name and digest.
    async fn mark_pushed(&self, name: &ImageReference, digest: &str) -> Result<(), HostError>;

    /// The AppArmor profile of containers, if the host has AppArmor.
    async fn apparmor_profile(&self) -> Result<Option<String>, HostError>;

    /// Connects the network namespace of a build step to the network `bridge`.
    async fn connect_step(&self, id: &str, namespace: &Path) -> Result<(), HostError>;

    /// Undoes [`Self::connect_step`]. Succeeds if the step is not connected.
    async fn disconnect_step(&self, id: &str) -> Result<(), HostError>;
}

/// For `map_err`: the error of an operation.
pub(crate) fn failed<E: Display>(what: impl Into<String>) -> impl FnOnce(E) -> HostError {
    move |error| HostError::Failed {
        what: what.into(),
        reason: error.to_string(),
    }
}
