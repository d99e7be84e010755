//! [`ImageOperations`] over containerd.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::mpsc;

use super::{Engine, joined};
use crate::{
    BlobInfo, ByteStream, ContainerId, Error, Image, ImageOperations, ImageReference, NewImage,
    PullRequest, PushStep,
};

pub(super) struct Operations(pub(super) Arc<Engine>);

#[async_trait]
impl ImageOperations for Operations {
    async fn tag(&self, reference: &str, name: &ImageReference) -> Result<Image, Error> {
        self.0.tag(reference, name).await
    }

    async fn push(
        &self,
        request: &PullRequest,
        platform: &str,
        progress: &mpsc::Sender<(String, PushStep)>,
    ) -> Result<BlobInfo, Error> {
        self.0.push(request, platform, progress).await
    }

    async fn mark_pushed(&self, name: &ImageReference, digest: &str) -> Result<(), Error> {
        self.0.mark_pushed(&name.to_string(), digest, digest).await
    }

    async fn save(&self, references: &[String], platform: &str) -> Result<ByteStream, Error> {
        self.0.save(references, platform).await
    }

    async fn load(&self, archive: ByteStream, platform: &str) -> Result<Vec<Image>, Error> {
        self.0.load(archive, platform).await
    }

    async fn import(
        &self,
        files: ByteStream,
        new: &NewImage,
        platform: &str,
    ) -> Result<Image, Error> {
        self.0.import(files, new, platform).await
    }

    /// Runs to its end even if the caller stops waiting, so that the container is resumed.
    async fn commit(&self, id: &ContainerId, new: &NewImage, pause: bool) -> Result<Image, Error> {
        let (engine, id, new) = (Arc::clone(&self.0), id.clone(), new.clone());
        let commit = async move { engine.commit_container(&id, &new, pause).await };
        joined(tokio::spawn(commit)).await
    }
}
