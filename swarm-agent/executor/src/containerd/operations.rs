//! The public traits [`ImageStore`] and [`ImageOperations`] over containerd.

use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use swarm_agent_images::registry::{Search, foreign_platform};
use tokio::sync::mpsc;

use super::image::pull::Purpose;
use super::{ContainerdExecutor, Engine, joined};
use crate::{
    BlobInfo, BlobSource, BlobStream, ByteStream, ContainerId, Error, Image, ImageBlobs,
    ImageOperations, ImageReference, ImageStore, NewImage, PullFailure, PullOutcome, PullProgress,
    PullRequest, PushStep,
};

#[async_trait]
impl ImageStore for ContainerdExecutor {
    async fn pull(&self, request: &PullRequest) -> Result<PullOutcome, Error> {
        self.engine.images.pull(request, Purpose::Task).await
    }

    async fn pull_or_fail(&self, request: &PullRequest, platform: &str) -> Result<Image, Error> {
        let platform = foreign_platform(platform)?;
        let outcome = self.engine.images.pull(request, Purpose::User { platform });
        Ok(outcome.await?.image().clone())
    }

    async fn pull_from(
        &self,
        reference: &str,
        manifest_digest: &str,
        source: &dyn BlobSource,
    ) -> Result<Image, Error> {
        let images = &self.engine.images;
        images.pull_from(reference, manifest_digest, source).await
    }

    fn pull_failure(&self, request: &PullRequest) -> Option<PullFailure> {
        self.engine.images.last_pull_failure(&request.image)
    }

    fn pulling(&self) -> BoxStream<'static, PullProgress> {
        self.engine.images.pull_progress()
    }

    async fn images(&self) -> Result<Vec<Image>, Error> {
        let images = self.engine.images.local_images().await?;
        Ok(images.into_iter().map(|local| local.image).collect())
    }

    async fn find_image(&self, reference: &str) -> Result<Image, Error> {
        Ok(self.engine.images.find_image(reference).await?.image)
    }

    async fn image_blobs(&self, reference: &str, platform: &str) -> Result<ImageBlobs, Error> {
        let search = Search::of(&foreign_platform(platform)?);
        let local = self.engine.images.find_image(reference).await?;
        self.engine.images.image_blobs(&local, search).await
    }

    async fn read_blob(&self, digest: &str, offset: u64) -> Result<BlobStream, Error> {
        self.engine.api.stream_content(digest, offset).await
    }

    async fn keep_image(&self, reference: &str) -> Result<(), Error> {
        self.engine.images.keep_image(reference).await
    }

    async fn remove_image(&self, image: &str) -> Result<(), Error> {
        self.engine.images.remove_image(image).await
    }

    fn operations(&self) -> Option<Arc<dyn ImageOperations>> {
        Some(Arc::new(Operations(Arc::clone(&self.engine))))
    }
}

struct Operations(Arc<Engine>);

#[async_trait]
impl ImageOperations for Operations {
    async fn tag(&self, reference: &str, name: &ImageReference) -> Result<Image, Error> {
        self.0.images.tag(reference, name).await
    }

    async fn push(
        &self,
        request: &PullRequest,
        platform: &str,
        progress: &mpsc::Sender<(String, PushStep)>,
    ) -> Result<BlobInfo, Error> {
        self.0.images.push(request, platform, progress).await
    }

    async fn mark_pushed(&self, name: &ImageReference, digest: &str) -> Result<(), Error> {
        self.0
            .images
            .mark_pushed(&name.to_string(), digest, digest)
            .await
    }

    async fn save(&self, references: &[String], platform: &str) -> Result<ByteStream, Error> {
        self.0.images.save(references, platform).await
    }

    async fn load(&self, archive: ByteStream, platform: &str) -> Result<Vec<Image>, Error> {
        self.0.images.load(archive, platform).await
    }

    async fn import(
        &self,
        files: ByteStream,
        new: &NewImage,
        platform: &str,
    ) -> Result<Image, Error> {
        self.0.images.import(files, new, platform).await
    }

    /// Runs to its end even if the caller stops waiting, so that the container is resumed.
    async fn commit(&self, id: &ContainerId, new: &NewImage, pause: bool) -> Result<Image, Error> {
        let (engine, id, new) = (Arc::clone(&self.0), id.clone(), new.clone());
        let commit = async move { engine.commit_container(&id, &new, pause).await };
        joined(tokio::spawn(commit)).await
    }
}
