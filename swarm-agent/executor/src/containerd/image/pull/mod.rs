//! Decides where an image comes from. As on a Docker node, a digest that is present under its
//! repository's name is used without a request. A tag is resolved in the registry, because tags
//! move. If that fails, a task starts from the node's copy, and the outcome says so.
//!
//! A slow registry gets the full timeout. The short one applies only while it is known to be down.

mod download;
mod in_flight;
mod layer;
mod source;

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt as _};
use tokio::time::timeout;

use self::download::Download;
pub(super) use self::in_flight::Pulls;
use swarm_agent_images::image::lookup::whole_id;
use swarm_agent_images::registry::{Manifest, Repository, Search, credentials_after, version};
use tokio_stream::wrappers::BroadcastStream;

use self::source::Source;
use super::lease::Lease;
use super::names::Scope;
use super::records::{
    INDEX_LABEL, ORIGIN_LABEL, PLATFORM_LABEL, PULLED, label, new_record, store_name,
};
use super::store::if_readable;
use crate::containerd::image::ImageStore;
use crate::spec::PullRequest;
use crate::{
    BlobSource, Error, Image, ImageReference, PullFailure, PullOutcome, PullProgress, PullStep,
};

/// Who wants an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It starts from the node's copy if the registry cannot provide the image.
    Task,
    /// `platform` is empty for this machine's.
    User { platform: String },
}

impl Purpose {
    fn platform(&self) -> &str {
        match self {
            Self::Task => "",
            Self::User { platform } => platform,
        }
    }
}

impl ImageStore {
    pub(crate) async fn pull(
        self: &Arc<Self>,
        request: &PullRequest,
        purpose: Purpose,
    ) -> Result<PullOutcome, Error> {
        if purpose == Purpose::Task && whole_id(&request.image).is_some() {
            let local = self.find_image(&request.image).await?;
            return Ok(PullOutcome::Present(local.image));
        }
        let key = (request.clone(), purpose.clone());
        let start = || {
            let store = Arc::clone(self);
            let request = request.clone();
            async move { store.pull_alone(&request, &purpose).await }.boxed()
        };
        self.pulls.join(key, start).await
    }

    pub(crate) async fn pull_from(
        &self,
        reference: &str,
        manifest_digest: &str,
        source: &dyn BlobSource,
    ) -> Result<Image, Error> {
        let id = whole_id(reference);
        let name = id.is_none().then(|| ImageReference::parse(reference));
        let name = name.transpose()?;
        let image = name
            .as_ref()
            .map_or_else(|| reference.to_owned(), ToString::to_string);
        let lease = Lease::begin(&self.api, &image).await?;
        let download = Download {
            store: self,
            source: Source::Other(source),
            image: &image,
            lease: lease.id(),
        };
        let pull = async {
            let top = download.manifest(manifest_digest).await?;
            let selected = download.select(top, Search::of("")).await?;
            let found = selected.blobs.config.digest.clone();
            if let Some(expected) = id.filter(|id| *id != found) {
                let what = "image configuration";
                return Err(PullFailure::DigestMismatch {
                    what,
                    expected,
                    found,
                });
            }
            let record = new_record(name.as_ref(), &selected.blobs.manifest);
            download.finish(&selected, record).await
        };
        let pulled = pull.await;
        lease.end(is_resumable(&pulled)).await;
        pulled.map_err(|failure| Error::NoSuchImage {
            image: reference.to_owned(),
            failure: Some(failure),
        })
    }

    async fn pull_alone(
        self: &Arc<Self>,
        request: &PullRequest,
        purpose: &Purpose,
    ) -> Result<PullOutcome, Error> {
        let reference = ImageReference::parse(&request.image)?;
        let (platform, is_task) = (purpose.platform(), *purpose == Purpose::Task);
        if let Some(credentials) = request.auth.as_ref().filter(|_| is_task) {
            self.pulls.remember(&reference, credentials);
        }
        let copy = match self.use_local_image(&reference, platform).await? {
            Some(image) if reference.digest().is_some() => return Ok(PullOutcome::Present(image)),
            copy => copy.filter(|_| is_task),
        };
        let fetching = async {
            let failure = match self
                .fetch(request, &reference, platform, copy.is_some())
                .await
            {
                Err(failure) if is_task => failure,
                fetched => return fetched,
            };
            let own = credentials_after(failure, reference.domain(), &self.config.registries);
            let request = PullRequest {
                auth: Some(own.await?),
                image: request.image.clone(),
            };
            self.fetch(&request, &reference, platform, copy.is_some())
                .await
        };
        let failure = match fetching.await {
            Ok(image) => return Ok(PullOutcome::Pulled(image)),
            Err(failure) => failure,
        };
        // It may have been removed meanwhile.
        match self.use_local_image(&reference, platform).await? {
            Some(image) if is_task => {
                tracing::warn!(image = %request.image, %failure, "pull failed, keeping the local image");
                Ok(PullOutcome::Kept { image, failure })
            }
            Some(_) | None => Err(Error::NoSuchImage {
                image: request.image.clone(),
                failure: Some(failure),
            }),
        }
    }

    /// The image if it is here. It then counts as used now, so that it stays until its container is
    /// made. One that cannot be read is replaced by the pull.
    async fn use_local_image(
        &self,
        reference: &ImageReference,
        platform: &str,
    ) -> Result<Option<Image>, Error> {
        let name = store_name(reference);
        let _not_removed = self.locks.lock(&name).await;
        let named = if_readable(self.named_image(&name).await)?;
        if let Some(local) = named.filter(|it| label(&it.stored, PLATFORM_LABEL) == platform) {
            self.touch_image(reference).await?;
            return Ok(Some(local.image));
        }
        let Some(digest) = reference.digest() else {
            return Ok(None);
        };
        let found = self.with_digest(reference, digest, platform, Scope::Repository);
        let Some(local) = found.await? else {
            return Ok(None);
        };
        self.name_image(local.stored).await?;
        Ok(Some(local.image))
    }

    /// Gives the name `image` to the local image with the digest that its registry has reported.
    async fn confirm(
        &self,
        image: &ImageReference,
        digest: &str,
        platform: &str,
    ) -> Result<Option<Image>, Error> {
        let name = store_name(image);
        let _not_removed = self.locks.lock(&name).await;
        let found = self.with_digest(image, digest, platform, Scope::Node);
        let Some(local) = found.await? else {
            return Ok(None);
        };
        let mut record = local.stored;
        record.labels.insert(ORIGIN_LABEL.into(), PULLED.into());
        self.name_image(record).await?;
        Ok(self.named_image(&name).await?.map(|local| local.image))
    }

    async fn fetch(
        self: &Arc<Self>,
        request: &PullRequest,
        image: &ImageReference,
        platform: &str,
        has_copy: bool,
    ) -> Result<Image, PullFailure> {
        let repository = Repository::new(&self.config.registries, image, request.auth.as_ref())?;
        let repository = Arc::new(repository);
        self.pulls.observe(&request.image, &repository);
        if let Some(digest) = image.digest() {
            // The node may have this content from a repository that the client cannot read.
            let top = repository.manifest(digest).await?;
            return match self.confirm(image, digest, platform).await? {
                Some(local) => Ok(local),
                None => self.download(&repository, image, top, platform).await,
            };
        }
        let mut stored = None;
        if let Some(digest) = &self.look_up(&repository, image, has_copy).await? {
            if let Some(local) = self.confirm(image, digest, platform).await? {
                return Ok(local);
            }
            stored = self.api.read_content(digest).await?;
        }
        let top = match stored {
            Some(bytes) => Manifest::parse(bytes)?,
            None => repository.manifest(version(image)).await?,
        };
        self.download(&repository, image, top, platform).await
    }

    /// `top` is the manifest or index that the image's reference means.
    async fn download(
        &self,
        repository: &Repository,
        image: &ImageReference,
        top: Manifest,
        platform: &str,
    ) -> Result<Image, PullFailure> {
        let lease = Lease::begin(&self.api, &store_name(image)).await?;
        let name = image.domain();
        let download = Download {
            store: self,
            source: Source::Registry { repository, name },
            image: &image.to_string(),
            lease: lease.id(),
        };
        let pull = async {
            let digest = top.digest.clone();
            let selected = download.select(top, Search::of(platform)).await?;
            let mut record = new_record(Some(image), &selected.blobs.manifest);
            record.labels.insert(ORIGIN_LABEL.into(), PULLED.into());
            if digest != selected.blobs.manifest.digest {
                record.labels.insert(INDEX_LABEL.into(), digest);
            }
            if !platform.is_empty() {
                record.labels.insert(PLATFORM_LABEL.into(), platform.into());
            }
            download.finish(&selected, record).await
        };
        let pulled = pull.await;
        lease.end(is_resumable(&pulled)).await;
        pulled
    }

    /// The digest that a tag has now, if the registry reports it.
    async fn look_up(
        self: &Arc<Self>,
        repository: &Arc<Repository>,
        image: &ImageReference,
        has_copy: bool,
    ) -> Result<Option<String>, PullFailure> {
        let timeouts = self.config.registries.timeouts;
        let outage = self.pulls.outage(image.domain()).filter(|_| has_copy);
        let store = Arc::clone(self);
        let repository = Arc::clone(repository);
        let image = image.clone();
        let lookup = async move {
            let (registry, limit) = (image.domain(), timeouts.with_copy);
            let digest = repository.digest(version(&image));
            let found = if has_copy {
                timeout(limit, digest).await.unwrap_or_else(|_| {
                    Err(PullFailure::Unavailable {
                        registry: registry.to_owned(),
                        reason: format!("no manifest within {limit:?}"),
                    })
                })
            } else {
                digest.await
            };
            store.pulls.record(registry, found.as_ref().err());
            found
        };
        let Some(failure) = outage else {
            return lookup.await;
        };
        // The lookup goes on without the task, so that a slow response still ends the outage.
        match timeout(timeouts.during_outage, tokio::spawn(lookup.boxed())).await {
            Ok(Ok(found)) => found,
            Ok(Err(_)) | Err(_) => Err(failure),
        }
    }

    pub(crate) fn last_pull_failure(&self, image: &str) -> Option<PullFailure> {
        self.pulls.last_failure(image)
    }

    /// Returns the steps of all pulls from now on. A slow listener misses some.
    pub(crate) fn pull_progress(&self) -> BoxStream<'static, PullProgress> {
        let steps = BroadcastStream::new(self.progress.subscribe());
        steps
            .filter_map(|step| std::future::ready(step.ok()))
            .boxed()
    }

    fn report(&self, image: &str, layer: &str, step: PullStep) {
        // There may be no listener.
        drop(self.progress.send(PullProgress {
            image: image.to_owned(),
            layer: layer.to_owned(),
            step,
        }));
    }
}

/// A full disk is not helped by layers that wait for the next pull.
fn is_resumable(pulled: &Result<Image, PullFailure>) -> bool {
    !matches!(pulled, Ok(_) | Err(PullFailure::Store(_)))
}
