//! This node's images, and the registries that they come from.

use async_trait::async_trait;
use futures::stream::BoxStream;
use swarm_api::image::{Image, ImageDigest, login::Login, pull::LayerStep};

use super::HostError;

/// What happens while an image is pulled.
#[derive(Clone, Debug)]
pub enum PullEvent {
    /// A step of a layer, which is named by its digest.
    Layer(String, LayerStep),
    /// The image is here.
    Done {
        /// Digest of its manifest.
        digest: String,
        /// Whether the node had another image of this name, or none.
        is_new: bool,
    },
    /// The pull failed.
    Failed(HostError),
}

/// What the routes need of this node's images.
#[async_trait]
pub trait Images: Send + Sync + 'static {
    /// Images on this node, one entry for each.
    async fn images(&self) -> Result<Vec<Image>, HostError>;

    /// Pulls an image. `auth` is the client's `X-Registry-Auth`, empty for none. Dropping the
    /// stream cancels the pull.
    fn pull_image(&self, reference: &str, auth: &str) -> BoxStream<'static, PullEvent>;

    /// Removes a name of an image. Does nothing if there is no such name.
    async fn remove_image(&self, name: &str) -> Result<(), HostError>;

    /// Resolves a reference in its registry. `auth` is the client's `X-Registry-Auth`, empty for
    /// none.
    async fn image_digest(&self, reference: &str, auth: &str) -> Result<ImageDigest, HostError>;

    /// Checks credentials with a registry.
    async fn log_in(&self, login: &Login) -> Result<(), HostError>;
}
