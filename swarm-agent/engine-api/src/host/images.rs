//! This node's images, and the registries that they come from.

use std::collections::BTreeSet;

use async_trait::async_trait;
use futures::stream::BoxStream;
use serde_json::Value;
use swarm_api::image::{
    Image, ImageDigest,
    login::Login,
    pull::{LayerStep, PushStep},
    request::{NewImage, Search},
};
use swarm_model::image_reference::ImageReference;

use super::{FileStream, HostError};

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

/// What happens while an image is pushed.
#[derive(Clone, Debug)]
pub enum PushEvent {
    /// A step of a layer, which is named by its digest.
    Layer(String, PushStep),
    /// The registry has the image.
    Done {
        /// Digest of its manifest.
        digest: String,
        /// Size of its manifest in bytes.
        size: u64,
    },
    /// The push failed.
    Failed(HostError),
}

/// Where the tar archive of an import comes from.
#[derive(derive_more::Debug)]
pub enum ImportSource {
    /// The client sends it.
    Upload(#[debug(skip)] FileStream),
    /// This node downloads it.
    Url(String),
}

/// What the routes need of this node's images. `auth` is the client's `X-Registry-Auth`, empty for
/// none. A `platform` is `OS/ARCHITECTURE[/VARIANT]`, or empty.
#[async_trait]
pub trait Images: Send + Sync + 'static {
    /// Images on this node, one entry for each.
    async fn images(&self) -> Result<Vec<Image>, HostError>;

    /// The local images that services need, as last assigned. `None` without assignments.
    fn assigned_digests(&self) -> Option<BTreeSet<String>>;
    /// The references of the images that the promotion of a standby copy, or the wake of a
    /// service, would need.
    fn standby_images(&self) -> Vec<String>;
    /// Pulls an image. Dropping the stream cancels the pull.
    fn pull_image(
        &self,
        reference: &str,
        auth: &str,
        platform: &str,
    ) -> BoxStream<'static, PullEvent>;

    /// Pushes a tag. Dropping the stream cancels the push.
    fn push_image(&self, name: &str, auth: &str, platform: &str) -> BoxStream<'static, PushEvent>;

    /// Gives an image another name.
    async fn tag_image(&self, reference: &str, name: &ImageReference) -> Result<(), HostError>;

    /// Makes an image stay, untagged, when it loses its names.
    async fn keep_image(&self, id: &str) -> Result<(), HostError>;

    /// Removes a name of an image, or by its identifier an image that has no name left. Does
    /// nothing if there is no such name.
    async fn remove_image(&self, name: &str) -> Result<(), HostError>;

    /// Streams images as a tar archive.
    async fn save_images(
        &self,
        references: &[String],
        platform: &str,
    ) -> Result<FileStream, HostError>;

    /// Stores the images of an archive. Returns an entry for each name or untagged image.
    async fn load_images(
        &self,
        archive: FileStream,
        platform: &str,
    ) -> Result<Vec<Image>, HostError>;

    /// Makes an image of a file system, and returns its identifier.
    async fn import_image(
        &self,
        source: ImportSource,
        new: &NewImage,
        platform: &str,
    ) -> Result<String, HostError>;

    /// Makes an image of a container's files, and returns its identifier.
    async fn commit(
        &self,
        container: &str,
        new: &NewImage,
        pause: bool,
    ) -> Result<String, HostError>;

    /// The tags of a repository in its registry.
    async fn remote_tags(&self, repository: &str, auth: &str) -> Result<Vec<String>, HostError>;

    /// A registry's list of results.
    async fn search(&self, search: &Search, auth: &str) -> Result<Value, HostError>;

    /// Resolves a reference in its registry.
    async fn image_digest(&self, reference: &str, auth: &str) -> Result<ImageDigest, HostError>;

    /// Checks credentials with a registry.
    async fn log_in(&self, login: &Login) -> Result<(), HostError>;
}
