//! The node's images, as tasks, containers and other nodes need them.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use swarm_executor_base::{Error, PullFailure};

use crate::{Image, ImageBlobs, ImageOperations, PullOutcome, PullProgress, PullRequest};

/// The bytes of a blob, in chunks of at most 1 MiB.
pub type BlobStream = BoxStream<'static, Result<Bytes, PullFailure>>;

/// Something other than a registry that has the blobs of an image.
#[async_trait]
pub trait BlobSource: Send + Sync {
    /// A manifest, a configuration or a layer, from `offset` on.
    async fn blob(&self, digest: &str, offset: u64) -> Result<BlobStream, PullFailure>;
}

/// The local image store. A `reference` to a local image is a name, an image ID or a prefix of one,
/// or the digest of the image's index or manifest. A `platform` is `OS/ARCHITECTURE[/VARIANT]`, or
/// empty for this machine's.
#[async_trait]
pub trait ImageStore: Send + Sync {
    /// Pulls an image. An ID needs no registry, nor does a digest that the local store has in the
    /// named repository. Otherwise the registry is asked; if it cannot provide the image, one of
    /// the same name in the local store is used.
    async fn pull(&self, request: &PullRequest) -> Result<PullOutcome, Error>;
    /// Like [`ImageStore::pull`], for a user who asked for the pull itself: an image in the local
    /// store neither makes up for a failure nor shortens the wait for the registry.
    async fn pull_or_fail(&self, request: &PullRequest, _platform: &str) -> Result<Image, Error> {
        match self.pull(request).await? {
            PullOutcome::Pulled(image) | PullOutcome::Present(image) => Ok(image),
            PullOutcome::Kept { failure, .. } => Err(Error::NoSuchImage {
                image: request.image.clone(),
                failure: Some(failure),
            }),
        }
    }
    /// Pulls the image with a manifest from `source`, with the checks of a pull from a registry. It
    /// is stored under the name `reference`, or untagged if that is its ID. After a failure, the
    /// next call resumes the layers that have partly arrived.
    async fn pull_from(
        &self,
        reference: &str,
        manifest_digest: &str,
        source: &dyn BlobSource,
    ) -> Result<Image, Error>;
    /// The last failure of a pull that goes on trying.
    fn pull_failure(&self, _request: &PullRequest) -> Option<PullFailure> {
        None
    }
    /// What all pulls do from now on.
    fn pulling(&self) -> BoxStream<'static, PullProgress>;

    /// One entry for each name of an image.
    async fn images(&self) -> Result<Vec<Image>, Error>;
    async fn find_image(&self, reference: &str) -> Result<Image, Error>;
    /// Fails unless all these blobs are in the store.
    async fn image_blobs(&self, reference: &str, platform: &str) -> Result<ImageBlobs, Error>;
    async fn read_blob(&self, digest: &str, offset: u64) -> Result<BlobStream, Error>;

    /// Makes an image stay, untagged, when it loses its names: to a builder, or while a container
    /// uses it.
    async fn keep_image(&self, reference: &str) -> Result<(), Error>;
    /// Removes a name, or with a whole image ID what keeps the image untagged. The image goes with
    /// the last of them.
    async fn remove_image(&self, image: &str) -> Result<(), Error>;

    /// `None` for a store whose images have no content.
    fn operations(&self) -> Option<Arc<dyn ImageOperations>> {
        None
    }
}
