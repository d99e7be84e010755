//! Decides where an image comes from. As on a Docker node, a digest that is present is used without
//! a request. A tag is resolved in the registry, because tags move. If that fails, a task starts
//! from the node's copy, and the outcome says so.
//!
//! A slow registry gets the full timeout. The short one applies only while it is known to be down.

mod download;
mod in_flight;
mod layer;
mod lease;

use std::sync::Arc;

use futures::FutureExt;
use tokio::time::timeout;

use self::download::Download;
pub(crate) use self::in_flight::Pulls;
use self::lease::Lease;
use super::store::store_name;
use crate::containerd::Engine;
use crate::registry::{Manifest, Repository, version};
use crate::spec::PullRequest;
use crate::{Error, Image, ImageReference, PullFailure, PullOutcome, PullProgress, PullStep};

/// What a pull does if the registry cannot provide the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fallback {
    LocalImage,
    Fail,
}

impl Engine {
    pub(crate) async fn pull(
        self: &Arc<Self>,
        request: &PullRequest,
        fallback: Fallback,
    ) -> Result<PullOutcome, Error> {
        let start = || {
            let (engine, request) = (Arc::clone(self), request.clone());
            async move { engine.pull_alone(&request, fallback).await }.boxed()
        };
        self.pulls.join((request.clone(), fallback), start).await
    }

    async fn pull_alone(
        self: &Arc<Self>,
        request: &PullRequest,
        fallback: Fallback,
    ) -> Result<PullOutcome, Error> {
        let reference = ImageReference::parse(&request.image)?;
        let copy = match self.use_local_image(&reference).await? {
            Some(image) if reference.digest().is_some() => return Ok(PullOutcome::Present(image)),
            copy => copy.filter(|_| fallback == Fallback::LocalImage),
        };
        let failure = match self.fetch(request, &reference, copy.is_some()).await {
            Ok(image) => return Ok(PullOutcome::Pulled(image)),
            Err(failure) => failure,
        };
        // It may have been removed meanwhile.
        match self.use_local_image(&reference).await? {
            Some(image) if fallback == Fallback::LocalImage => {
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
    async fn use_local_image(&self, reference: &ImageReference) -> Result<Option<Image>, Error> {
        let _not_removed = self.images.lock(&store_name(reference)).await;
        let local = super::store::if_readable(self.local_image(reference).await)?;
        if local.is_some() {
            self.touch_image(reference).await?;
        }
        Ok(local.map(|local| local.image))
    }

    async fn fetch(
        self: &Arc<Self>,
        request: &PullRequest,
        image: &ImageReference,
        has_copy: bool,
    ) -> Result<Image, PullFailure> {
        let repository = Repository::new(&self.config.registries, image, request.auth.as_ref())?;
        let repository = Arc::new(repository);
        let digest = match image.digest() {
            Some(digest) => Some(digest.to_owned()),
            None => self.look_up(&repository, image, has_copy).await?,
        };
        let mut stored = None;
        if let Some(digest) = &digest {
            let _not_removed = self.images.lock(&store_name(image)).await;
            if let Some(local) = self.name_by_digest(image, digest).await? {
                return Ok(local.image);
            }
            stored = self.api.read_content(digest).await?;
        }
        let top = match stored {
            Some(bytes) => Manifest::parse(bytes)?,
            None => repository.manifest(version(image)).await?,
        };
        let lease = Lease::begin(&self.api, &store_name(image)).await?;
        let download = Download {
            engine: self,
            repository: &repository,
            image,
            lease: lease.id(),
        };
        let pulled = download.run(top).await;
        // A full disk is not helped by layers that wait for the next pull.
        let keep = !matches!(pulled, Ok(_) | Err(PullFailure::Store(_)));
        lease.end(keep).await;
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
        let (engine, repository, image) = (Arc::clone(self), Arc::clone(repository), image.clone());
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
            engine.pulls.record(registry, found.as_ref().err());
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

    pub(crate) fn report(&self, image: &ImageReference, layer: &str, step: PullStep) {
        // There may be no listener.
        drop(self.pulling.send(PullProgress {
            image: image.to_string(),
            layer: layer.to_owned(),
            step,
        }));
    }
}
