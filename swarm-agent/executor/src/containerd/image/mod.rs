//! Images in containerd.
//!
//! | file | what |
//! |---|---|
//! | `transfer` | save, load, import and push |
//! | `pull`, `gc` | from a registry or another node; removal when the disk fills |
//! | `names`, `store`, `records` | names that come and go; finding an image; containerd's records |
//! | `unpack`, `content`, `lease` | snapshots; blobs; what keeps both until an image has a name |

pub(crate) mod content;
pub(crate) mod gc;
pub(crate) mod lease;
mod names;
pub(crate) mod pull;
pub(crate) mod records;
pub(crate) mod store;
pub(crate) mod transfer;
pub(crate) mod unpack;

use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::BoxStream;
use swarm_agent_images::registry::{Search, foreign_platform};
use tokio_stream::wrappers::BroadcastStream;

use self::pull::Purpose;
use super::ContainerdExecutor;
use super::operations::Operations;
use crate::{
    BlobSource, BlobStream, Error, Image, ImageBlobs, ImageOperations, ImageStore, PullOutcome,
    PullProgress, PullRequest,
};

#[async_trait]
impl ImageStore for ContainerdExecutor {
    async fn pull(&self, request: &PullRequest) -> Result<PullOutcome, Error> {
        self.engine.pull(request, Purpose::Task).await
    }

    async fn pull_or_fail(&self, request: &PullRequest, platform: &str) -> Result<Image, Error> {
        let platform = foreign_platform(platform)?;
        let outcome = self.engine.pull(request, Purpose::User { platform });
        Ok(outcome.await?.image().clone())
    }

    async fn pull_from(
        &self,
        reference: &str,
        manifest_digest: &str,
        source: &dyn BlobSource,
    ) -> Result<Image, Error> {
        let engine = &self.engine;
        engine.pull_from(reference, manifest_digest, source).await
    }

    fn pull_failure(&self, request: &PullRequest) -> Option<crate::PullFailure> {
        self.engine.pulls.last_failure(&request.image)
    }

    fn pulling(&self) -> BoxStream<'static, PullProgress> {
        let steps = BroadcastStream::new(self.engine.pulling.subscribe());
        // A slow listener misses some steps.
        steps
            .filter_map(|step| std::future::ready(step.ok()))
            .boxed()
    }

    async fn images(&self) -> Result<Vec<Image>, Error> {
        let images = self.engine.local_images().await?;
        Ok(images.into_iter().map(|local| local.image).collect())
    }

    async fn find_image(&self, reference: &str) -> Result<Image, Error> {
        Ok(self.engine.find_image(reference).await?.image)
    }

    async fn image_blobs(&self, reference: &str, platform: &str) -> Result<ImageBlobs, Error> {
        let search = Search::of(&foreign_platform(platform)?);
        let local = self.engine.find_image(reference).await?;
        self.engine.image_blobs(&local, search).await
    }

    async fn read_blob(&self, digest: &str, offset: u64) -> Result<BlobStream, Error> {
        self.engine.api.stream_content(digest, offset).await
    }

    async fn keep_image(&self, reference: &str) -> Result<(), Error> {
        self.engine.keep_image(reference).await
    }

    async fn remove_image(&self, image: &str) -> Result<(), Error> {
        self.engine.remove_image(image).await
    }

    fn operations(&self) -> Option<Arc<dyn ImageOperations>> {
        Some(Arc::new(Operations(Arc::clone(&self.engine))))
    }
}
