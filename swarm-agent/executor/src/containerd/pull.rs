//! Brings an image from a registry into containerd: manifest, configuration and layers into the content
//! store, layers unpacked into snapshots, then the image's name. A lease holds everything until the name
//! does; labels hold it afterwards (containerd, "Garbage Collection").
//!
//! Policy, as on a Docker node: a digest that is here is used without asking; otherwise the registry is
//! asked, because a tag may have moved, and when that fails an image that is here is used all the same. Then, for a while, other
//! images of that registry are used without asking: they start at once although the registry is away.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use containerd_client::services::v1::{
    CreateImageRequest, CreateRequest, DeleteRequest, Image as StoredImage, UpdateImageRequest,
};
use containerd_client::types::Descriptor;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use oci_client::manifest::{OciDescriptor, OciImageManifest, OciManifest};
use tonic::Code;

use super::Engine;
use super::client::unless_missing;
use super::content::{Blob, Body};
use super::local::{LocalImage, store_name};
use super::registry::{Manifest, Repository};
use crate::image::{ImageConfig, chain_ids};
use crate::spec::PullRequest;
use crate::{Error, Image, ImageReference, PullFailure, PullOutcome, PullProgress, PullStep, time};

/// Layers fetched at the same time, Docker's default.
const PARALLEL_DOWNLOADS: usize = 3;
/// Bytes of a layer between two reports.
const REPORT_BYTES: u64 = 1 << 20;
/// A lease expires after this time if its pull could not delete it.
const LEASE_LIFETIME: Duration = Duration::from_hours(1);
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A task whose image is here already must not wait long for a registry that is gone.
const CONNECT_TIMEOUT_WITH_COPY: Duration = Duration::from_secs(1);
/// Nor for one that takes connections and does not answer.
const ANSWER_TIMEOUT_WITH_COPY: Duration = Duration::from_secs(5);

pub(crate) const LEASE_LABEL: &str = "swarm.pull";
pub(crate) const INDEX_LABEL: &str = "swarm.index";

impl Engine {
    pub(crate) async fn pull(
        engine: &Arc<Self>,
        request: &PullRequest,
    ) -> Result<PullOutcome, Error> {
        let start = || {
            let (engine, request) = (Arc::clone(engine), request.clone());
            async move { engine.pull_alone(&request).await }.boxed()
        };
        engine.pulls.join(request, start).await
    }

    async fn pull_alone(&self, request: &PullRequest) -> Result<PullOutcome, Error> {
        let reference = ImageReference::parse(&request.image)?;
        if reference.digest().is_some()
            && let Some(image) = self.use_local_image(&reference).await?
        {
            return Ok(PullOutcome::Present(image));
        }
        if let Some(failure) = self.pulls.away(reference.domain())
            && let Some(image) = self.use_local_image(&reference).await?
        {
            return Ok(PullOutcome::Kept { image, failure });
        }
        let failure = match self.pull_leased(request, &reference).await {
            Ok(local) => return Ok(PullOutcome::Pulled(local.image)),
            Err(failure) => failure,
        };
        self.pulls.note(&failure);
        match self.use_local_image(&reference).await? {
            Some(image) => {
                tracing::warn!(image = %request.image, %failure, "pull failed, keeping the local image");
                Ok(PullOutcome::Kept { image, failure })
            }
            None => Err(Error::NoSuchImage {
                image: request.image.clone(),
                failure: Some(failure),
            }),
        }
    }

    /// The image if it is here. It then counts as used now, so that it stays until its container is made.
    async fn use_local_image(&self, reference: &ImageReference) -> Result<Option<Image>, Error> {
        let _not_removed = self.images.lock(&store_name(reference)).await;
        let local = self.local_image(reference).await?;
        if local.is_some() {
            self.touch_image(reference).await?;
        }
        Ok(local.map(|local| local.image))
    }

    async fn pull_leased(
        &self,
        request: &PullRequest,
        reference: &ImageReference,
    ) -> Result<LocalImage, PullFailure> {
        let lease = self.create_lease().await.map_err(store_failure)?;
        let pulled = self.pull_into(request, reference, &lease).await;
        let delete = DeleteRequest {
            id: lease.clone(),
            sync: false,
        };
        if let Err(status) = self.api.leases().delete(self.api.request(delete)).await {
            tracing::warn!(%lease, %status, "cannot delete a lease, it will expire");
        }
        pulled
    }

    async fn create_lease(&self) -> Result<String, Error> {
        let id = format!("swarm-{}", crate::state::random_hex()?);
        let expires = time::now() + LEASE_LIFETIME;
        let labels = HashMap::from([
            (LEASE_LABEL.to_owned(), "true".to_owned()),
            ("containerd.io/gc.expire".to_owned(), time::rfc3339(expires)),
        ]);
        let request = CreateRequest {
            id: id.clone(),
            labels,
        };
        self.api
            .leases()
            .create(self.api.request(request))
            .await
            .map_err(self.api.failed("create lease"))?;
        Ok(id)
    }

    async fn pull_into(
        &self,
        request: &PullRequest,
        reference: &ImageReference,
        lease: &str,
    ) -> Result<LocalImage, PullFailure> {
        let (repository, top) = self.find(request, reference).await?;
        let (index, manifest) = match &top.parsed {
            OciManifest::Image(_) => (None, top),
            OciManifest::ImageIndex(list) => {
                let entry = list.manifests.iter().find(|entry| {
                    entry.platform.as_ref().is_some_and(|platform| {
                        platform.os.to_string() == "linux"
                            && platform.architecture.to_string() == architecture()
                    })
                });
                let entry = entry.ok_or(PullFailure::NoPlatform { wanted: PLATFORM })?;
                let digest = entry.digest.clone();
                (Some(top.digest), repository.manifest(Some(&digest)).await?)
            }
        };
        let OciManifest::Image(parsed) = &manifest.parsed else {
            return Err(PullFailure::Malformed {
                what: "manifest",
                reason: "an index inside an index".to_owned(),
            });
        };
        self.store(&repository, &manifest, parsed, lease).await?;
        let _not_removed = self.images.lock(&store_name(reference)).await;
        self.name_image(reference, &manifest, parsed, index.as_deref())
            .await
            .map_err(store_failure)?;
        let local = self.local_image(reference).await.map_err(store_failure)?;
        local.ok_or_else(|| PullFailure::Store("the image is incomplete after its pull".to_owned()))
    }

    /// Asks a mirror or the registry what the reference means now.
    async fn find(
        &self,
        request: &PullRequest,
        reference: &ImageReference,
    ) -> Result<(Repository, Manifest), PullFailure> {
        let copy = self.stored_image(&store_name(reference)).await;
        let has_copy = copy.map_err(store_failure)?.is_some();
        let timeout = if has_copy {
            CONNECT_TIMEOUT_WITH_COPY
        } else {
            CONNECT_TIMEOUT
        };
        let found = Repository::find(request, reference, &self.config.registries, timeout);
        if !has_copy {
            return found.await;
        }
        let answer = tokio::time::timeout(ANSWER_TIMEOUT_WITH_COPY, found).await;
        answer.unwrap_or_else(|_silent| Err(no_answer(reference)))
    }

    /// Stores the image's blobs, then unpacks its layers into snapshots.
    async fn store(
        &self,
        repository: &Repository,
        manifest: &Manifest,
        parsed: &OciImageManifest,
        lease: &str,
    ) -> Result<(), PullFailure> {
        let config_bytes = self.fetch_config(repository, &parsed.config).await?;
        let config = parse_config(&config_bytes, parsed)?;
        let chain = chain_ids(config.diff_ids());
        let config_blob = blob(
            &parsed.config,
            config_labels(&self.config.snapshotter, chain.last()),
        );
        self.store_bytes(&config_blob, config_bytes, lease).await?;
        let layers = parsed.layers.iter().zip(config.diff_ids());
        // Boxed here: the compiler cannot see that a borrowing closure's future is Send.
        let downloads: Vec<_> = layers
            .map(|(layer, diff_id)| Box::pin(self.store_layer(repository, layer, diff_id, lease)))
            .collect();
        stream::iter(downloads)
            .buffer_unordered(PARALLEL_DOWNLOADS)
            .try_collect::<()>()
            .await?;
        let manifest_blob = Blob {
            digest: manifest.digest.clone(),
            size_bytes: manifest.bytes.len() as u64,
            labels: manifest_labels(parsed),
        };
        self.store_bytes(&manifest_blob, manifest.bytes.to_vec(), lease)
            .await?;
        let (diff_ids, image) = (config.diff_ids(), repository.image());
        self.unpack(&parsed.layers, diff_ids, &chain, lease, image)
            .await
            .map_err(store_failure)
    }

    async fn fetch_config(
        &self,
        repository: &Repository,
        descriptor: &OciDescriptor,
    ) -> Result<Vec<u8>, PullFailure> {
        let here = self
            .api
            .read_content(&descriptor.digest)
            .await
            .map_err(store_failure)?;
        if let Some(bytes) = here {
            return Ok(bytes);
        }
        repository.config(descriptor).await
    }

    async fn store_bytes(
        &self,
        blob: &Blob,
        bytes: Vec<u8>,
        lease: &str,
    ) -> Result<(), PullFailure> {
        if self
            .api
            .has_content(&blob.digest, lease)
            .await
            .map_err(store_failure)?
        {
            // It may have been stored for another snapshotter, and has to keep these layers, too.
            return self.api.add_labels(blob).await.map_err(store_failure);
        }
        let body = stream::once(async { Ok(bytes.into()) }).boxed();
        self.api.write_content(blob, lease, body).await
    }

    async fn store_layer(
        &self,
        repository: &Repository,
        layer: &OciDescriptor,
        diff_id: &str,
        lease: &str,
    ) -> Result<(), PullFailure> {
        // Images share layers: two pulls of different images must not fetch the same one.
        let _writing = self.images.lock(&layer.digest).await;
        let report = |step| self.report(repository.image(), &layer.digest, step);
        if self
            .api
            .has_content(&layer.digest, lease)
            .await
            .map_err(store_failure)?
        {
            report(PullStep::Present);
            return Ok(());
        }
        let labels = HashMap::from([("containerd.io/uncompressed".to_owned(), diff_id.to_owned())]);
        let body = self.counted(repository.image(), layer, repository.blob(layer).await?);
        self.api
            .write_content(&blob(layer, labels), lease, body)
            .await?;
        report(PullStep::Downloaded);
        Ok(())
    }

    pub(crate) fn report(&self, image: &ImageReference, layer: &str, step: PullStep) {
        // There may be no listener.
        drop(self.pulling.send(PullProgress {
            image: image.to_string(),
            layer: layer.to_owned(),
            step,
        }));
    }

    /// Tells from time to time how much of a layer has arrived.
    fn counted(&self, image: &ImageReference, layer: &OciDescriptor, body: Body) -> Body {
        let (image, digest) = (image.to_string(), layer.digest.clone());
        let total_bytes = u64::try_from(layer.size).unwrap_or(0);
        let pulling = self.pulling.clone();
        let (mut done_bytes, mut next_report) = (0, REPORT_BYTES);
        let counted = body.inspect_ok(move |chunk| {
            done_bytes += chunk.len() as u64;
            if done_bytes < next_report {
                return;
            }
            next_report = done_bytes + REPORT_BYTES;
            // There may be no listener.
            drop(pulling.send(PullProgress {
                image: image.clone(),
                layer: digest.clone(),
                step: PullStep::Downloading {
                    done_bytes,
                    total_bytes,
                },
            }));
        });
        counted.boxed()
    }

    async fn name_image(
        &self,
        reference: &ImageReference,
        manifest: &Manifest,
        parsed: &OciImageManifest,
        index: Option<&str>,
    ) -> Result<(), Error> {
        let target = Descriptor {
            media_type: parsed
                .media_type
                .clone()
                .unwrap_or_else(|| MANIFEST_TYPE.to_owned()),
            digest: manifest.digest.clone(),
            size: i64::try_from(manifest.bytes.len()).unwrap_or(0),
            ..Descriptor::default()
        };
        let labels = index.map(|digest| (INDEX_LABEL.to_owned(), digest.to_owned()));
        let image = StoredImage {
            name: store_name(reference),
            labels: labels.into_iter().collect(),
            target: Some(target),
            ..StoredImage::default()
        };
        self.save_image(image).await
    }

    pub(crate) async fn save_image(&self, image: StoredImage) -> Result<(), Error> {
        let create = CreateImageRequest {
            image: Some(image.clone()),
            ..CreateImageRequest::default()
        };
        let created = self.api.images().create(self.api.request(create)).await;
        match created {
            Ok(_) => Ok(()),
            Err(status) if status.code() == Code::AlreadyExists => self.update_image(image).await,
            Err(status) => Err(self.api.failed("create image")(status)),
        }
    }

    /// Succeeds as well if there is no such image.
    pub(crate) async fn update_image(&self, image: StoredImage) -> Result<(), Error> {
        let update = UpdateImageRequest {
            image: Some(image),
            ..UpdateImageRequest::default()
        };
        unless_missing(self.api.images().update(self.api.request(update)).await)
            .map_err(self.api.failed("update image"))?;
        Ok(())
    }
}

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

#[cfg(target_arch = "x86_64")]
const PLATFORM: &str = "linux/amd64";
#[cfg(target_arch = "aarch64")]
const PLATFORM: &str = "linux/arm64";

fn architecture() -> &'static str {
    PLATFORM.trim_start_matches("linux/")
}

fn no_answer(reference: &ImageReference) -> PullFailure {
    PullFailure::Unreachable {
        registry: reference.domain().to_owned(),
        reason: "it takes connections and does not answer".to_owned(),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn store_failure(error: Error) -> PullFailure {
    PullFailure::Store(error.to_string())
}

/// The configuration, which must have as many layers as its manifest.
fn parse_config(bytes: &[u8], manifest: &OciImageManifest) -> Result<ImageConfig, PullFailure> {
    let malformed = |reason: String| PullFailure::Malformed {
        what: "image configuration",
        reason,
    };
    let config = ImageConfig::parse(bytes).map_err(|error| malformed(error.to_string()))?;
    let (found, wanted) = (config.diff_ids().len(), manifest.layers.len());
    if found == wanted {
        Ok(config)
    } else {
        Err(malformed(format!(
            "{found} layers, the manifest has {wanted}"
        )))
    }
}

fn blob(descriptor: &OciDescriptor, labels: HashMap<String, String>) -> Blob {
    let size_bytes = u64::try_from(descriptor.size).unwrap_or(0);
    Blob {
        digest: descriptor.digest.clone(),
        size_bytes,
        labels,
    }
}

/// The configuration keeps the unpacked layers.
fn config_labels(snapshotter: &str, top: Option<&String>) -> HashMap<String, String> {
    let label = format!("containerd.io/gc.ref.snapshot.{snapshotter}");
    top.map(|chain_id| (label, chain_id.clone()))
        .into_iter()
        .collect()
}

/// The manifest keeps the configuration and the layers.
fn manifest_labels(manifest: &OciImageManifest) -> HashMap<String, String> {
    let layers = manifest.layers.iter().enumerate().map(|(index, layer)| {
        (
            format!("containerd.io/gc.ref.content.l.{index}"),
            layer.digest.clone(),
        )
    });
    let config = (
        "containerd.io/gc.ref.content.config".to_owned(),
        manifest.config.digest.clone(),
    );
    layers.chain([config]).collect()
}
