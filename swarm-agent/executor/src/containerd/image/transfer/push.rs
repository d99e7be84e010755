//! `docker push`: the blobs that the registry lacks, then the manifests, the tagged one last.

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use swarm_agent_images::registry::{Content, Repository, Uploaded, version};
use tokio::sync::mpsc;

use super::tree::Tree;
use crate::containerd::image::ImageStore;
use crate::containerd::image::lease::Lease;
use crate::containerd::image::records::{INDEX_LABEL, ORIGIN_LABEL, PUSHED, target};
use crate::containerd::image::store::missing;
use crate::{
    BlobInfo, BlobStream, Error, Image, ImageReference, PullFailure, PullRequest, PushStep,
};

/// Blobs uploaded at the same time, Docker's default.
const PARALLEL_UPLOADS: usize = 5;
/// Bytes of a layer between two reports.
const REPORT_BYTES: u64 = 1 << 20;

type Progress = mpsc::Sender<(String, PushStep)>;

/// One image that is being pushed.
struct Push<'a> {
    store: &'a ImageStore,
    name: &'a ImageReference,
    repository: Repository,
    /// The images of this node, of which the registry may have some in other repositories.
    known: Vec<Image>,
    progress: &'a Progress,
}

impl ImageStore {
    pub(crate) async fn push(
        &self,
        request: &PullRequest,
        platform: &str,
        progress: &Progress,
    ) -> Result<BlobInfo, Error> {
        let name = ImageReference::parse(&request.image)?;
        let lease = Lease::temporary(&self.api).await?;
        let export = self.export(&name.to_string(), platform, lease.id()).await?;
        if name.digest().is_some() || export.local.image.reference != name.to_string() {
            return Err(missing(&request.image));
        }
        let repository = Repository::to_push(&self.config.registries, &name, request.auth.as_ref());
        let known = self.local_images().await?.into_iter();
        let push = Push {
            store: self,
            name: &name,
            repository: repository.map_err(Error::Registry)?,
            known: known.map(|local| local.image).collect(),
            progress,
        };
        push.run(&export.tree).await.map_err(refusal)?;
        let stored = &export.local.stored;
        self.mark_pushed(&stored.name, target(stored), &export.top.digest)
            .await?;
        Ok(export.top)
    }

    /// Records that the registry has the image with the digest `local` as `digest`.
    pub(crate) async fn mark_pushed(
        &self,
        name: &str,
        local: &str,
        digest: &str,
    ) -> Result<(), Error> {
        let _naming = self.locks.lock(name).await;
        let current = self.stored_image(name).await?;
        let Some(stored) = current.filter(|current| target(current) == local) else {
            return Ok(());
        };
        let other = if digest == local { "" } else { digest };
        let labels = [(ORIGIN_LABEL, PUSHED), (INDEX_LABEL, other)];
        self.label_record(stored, &labels).await
    }
}

pub(crate) fn refusal(failure: PullFailure) -> Error {
    let PullFailure::Unauthorized { registry, reason } = failure else {
        return Error::Registry(failure);
    };
    let denied = "push access denied, repository does not exist or may require 'docker login'";
    let reason = reason.map_or_else(|| denied.to_owned(), |it| format!("{denied}: {it}"));
    Error::Registry(PullFailure::Registry { registry, reason })
}

impl Push<'_> {
    async fn run(&self, tree: &Tree) -> Result<(), PullFailure> {
        let is_layer = |blob: &&BlobInfo| {
            let mut contents = tree.manifests.iter().map(|manifest| &manifest.content);
            !contents.any(|it| matches!(it, Content::Image(it) if it.config.digest == blob.digest))
        };
        let (layers, configs): (Vec<_>, Vec<_>) = tree.blobs.iter().partition(is_layer);
        // Boxed here: the compiler cannot see that a borrowing closure's future is Send.
        let mut uploads = Vec::new();
        for layer in layers.into_iter().rev() {
            self.report(layer, PushStep::Preparing).await;
            uploads.push(self.layer(layer).boxed());
        }
        let uploads = stream::iter(uploads).buffer_unordered(PARALLEL_UPLOADS);
        uploads.try_collect::<()>().await?;
        for config in configs {
            let open = || self.open(config).boxed();
            self.repository.upload(config, None, &open).await?;
        }
        for (position, manifest) in tree.manifests.iter().enumerate().rev() {
            let version = match position {
                0 => version(self.name),
                _ => &manifest.digest,
            };
            self.repository.put_manifest(version, manifest).await?;
        }
        Ok(())
    }

    async fn layer(&self, layer: &BlobInfo) -> Result<(), PullFailure> {
        let open = || {
            let chunks = self.open(layer);
            async { Ok(self.counted(layer, chunks.await?)) }.boxed()
        };
        let source = self.mount_source(layer);
        let uploaded = self.repository.upload(layer, source.as_deref(), &open);
        let step = match uploaded.await? {
            Uploaded::Present => PushStep::Present,
            Uploaded::Mounted => PushStep::Mounted(source.unwrap_or_default()),
            Uploaded::Sent => PushStep::Pushed,
        };
        self.report(layer, step).await;
        Ok(())
    }

    async fn open(&self, blob: &BlobInfo) -> Result<BlobStream, PullFailure> {
        Ok(self.store.api.stream_content(&blob.digest, 0).await?)
    }

    fn counted(&self, layer: &BlobInfo, chunks: BlobStream) -> BlobStream {
        let (progress, digest) = (self.progress.clone(), layer.digest.clone());
        let (mut done_bytes, total_bytes) = (0, layer.size);
        let counted = chunks.inspect_ok(move |chunk| {
            let reports = done_bytes / REPORT_BYTES;
            done_bytes += chunk.len() as u64;
            if done_bytes / REPORT_BYTES > reports {
                let step = PushStep::Pushing {
                    done_bytes,
                    total_bytes,
                };
                // A slow client misses some.
                drop(progress.try_send((digest.clone(), step)));
            }
        });
        counted.boxed()
    }

    /// Another repository of the same registry that has had the layer.
    fn mount_source(&self, layer: &BlobInfo) -> Option<String> {
        let shared = self.known.iter().filter(|it| it.pullable || it.pushed);
        let having = shared.filter(|it| it.layers.iter().any(|(own, _)| *own == layer.digest));
        let mut names = having.filter_map(|it| ImageReference::parse(&it.reference).ok());
        let other =
            names.find(|it| it.domain() == self.name.domain() && it.path() != self.name.path());
        other.map(|name| name.path().to_owned())
    }

    async fn report(&self, layer: &BlobInfo, step: PushStep) {
        // The caller may not listen.
        drop(self.progress.send((layer.digest.clone(), step)).await);
    }
}
