//! What only users do with images. Tasks and containers need none of it.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use swarm_executor_base::{ContainerId, Error};
use swarm_model::image_reference::ImageReference;
use tokio::sync::mpsc;

use crate::{BlobInfo, Image, NewImage, PullRequest};

/// An archive. An error breaks it off.
pub type ByteStream = BoxStream<'static, std::io::Result<Bytes>>;

/// What happens to a layer of an image that is being pushed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushStep {
    Preparing,
    Pushing {
        done_bytes: u64,
        total_bytes: u64,
    },
    Pushed,
    /// The repository has it already.
    Present,
    /// The registry took it from this other repository.
    Mounted(String),
}

/// References and platforms are those of [`crate::ImageStore`]. A call that fails or is dropped
/// leaves no image behind; an image that is returned survives a power cut.
#[async_trait]
pub trait ImageOperations: Send + Sync {
    async fn tag(&self, reference: &str, name: &ImageReference) -> Result<Image, Error>;
    /// Pushes one tag, and reports on its layers by digest. Without a `platform`, an index is
    /// pushed whole if all of it is here. Returns the manifest or index that the tag has now.
    async fn push(
        &self,
        request: &PullRequest,
        platform: &str,
        progress: &mpsc::Sender<(String, PushStep)>,
    ) -> Result<BlobInfo, Error>;
    /// Records a push by BuildKit, unless the name has another image by now.
    async fn mark_pushed(&self, name: &ImageReference, digest: &str) -> Result<(), Error>;
    /// A tar archive that is both an OCI image layout and in Docker's older format. Images that are
    /// referred to by a tag have that name in it.
    async fn save(&self, references: &[String], platform: &str) -> Result<ByteStream, Error>;
    /// Takes either format, also compressed. Returns an entry for each name or untagged image.
    async fn load(&self, archive: ByteStream, platform: &str) -> Result<Vec<Image>, Error>;
    /// Makes an image of a tar archive with a file system.
    async fn import(
        &self,
        files: ByteStream,
        new: &NewImage,
        platform: &str,
    ) -> Result<Image, Error>;
    /// Makes an image of a container's files, without its mounts.
    async fn commit(&self, id: &ContainerId, new: &NewImage, pause: bool) -> Result<Image, Error>;
}
