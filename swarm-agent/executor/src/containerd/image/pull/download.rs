//! Brings an image from a registry into containerd: manifest, configuration and layers into the
//! content store, layers unpacked into snapshots, then the image's name. A lease holds everything
//! until the name does; labels hold it afterwards.

use std::collections::HashMap;

use containerd_client::services::v1::Image as StoredImage;
use containerd_client::types;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};

use crate::containerd::Engine;
use crate::containerd::client::Api;
use crate::containerd::image::content::{Blob, WriteError};
use crate::containerd::image::store::{INDEX_LABEL, store_name};
use crate::image::{ImageConfig, chain_ids};
use crate::registry::{Content, Descriptor, ImageManifest, Manifest, Repository, Search};
use crate::{Image, ImageReference, PullFailure};

/// Layers fetched at the same time, Docker's default.
const PARALLEL_DOWNLOADS: usize = 3;

/// One image that is being pulled.
pub(super) struct Download<'a> {
    pub(super) engine: &'a Engine,
    pub(super) repository: &'a Repository,
    pub(super) image: &'a ImageReference,
    pub(super) lease: &'a str,
}

/// The image of one platform.
struct Selected {
    manifest: Manifest,
    parts: Box<ImageManifest>,
    config: Vec<u8>,
}

impl Download<'_> {
    pub(super) fn api(&self) -> &Api {
        &self.engine.api
    }

    /// `top` is the manifest or index that the image's reference means.
    pub(super) async fn run(&self, top: Manifest) -> Result<Image, PullFailure> {
        let digest = top.digest.clone();
        let selected = self.select(top).await?;
        self.store(&selected).await?;
        let manifest = selected.manifest;
        let index = (digest != manifest.digest).then(|| (INDEX_LABEL.to_owned(), digest));
        let stored = StoredImage {
            name: store_name(self.image),
            labels: index.into_iter().collect(),
            target: Some(types::Descriptor {
                media_type: manifest.media_type,
                digest: manifest.digest,
                size: i64::try_from(manifest.bytes.len()).unwrap_or(0),
                ..types::Descriptor::default()
            }),
            ..StoredImage::default()
        };
        let _not_removed = self.engine.images.lock(&stored.name).await;
        self.engine.save_image(stored).await?;
        let local = self.engine.local_image(self.image).await?;
        let incomplete = || PullFailure::Store("the image is incomplete after its pull".to_owned());
        Ok(local.ok_or_else(incomplete)?.image)
    }

    async fn select(&self, top: Manifest) -> Result<Selected, PullFailure> {
        let mut search = Search::new();
        let (mut manifest, mut entry) = (top, None);
        loop {
            match manifest.content.clone() {
                Content::Index(entries) => search.descend(&entries),
                Content::Image(parts) => {
                    let config = self.config(&parts.config).await?;
                    if entry.is_none_or(|entry| search.accepts(&entry, &config)) {
                        return Ok(Selected {
                            manifest,
                            parts,
                            config,
                        });
                    }
                }
            }
            let next = search.next().ok_or_else(Search::failure)?;
            manifest = match self.api().read_content(&next.digest).await? {
                Some(bytes) => Manifest::parse(bytes)?,
                None => self.repository.manifest(&next.digest).await?,
            };
            entry = Some(next);
        }
    }

    async fn config(&self, descriptor: &Descriptor) -> Result<Vec<u8>, PullFailure> {
        match self.api().read_content(&descriptor.digest).await? {
            Some(bytes) => Ok(bytes),
            None => self.repository.config(descriptor).await,
        }
    }

    /// Stores the image's blobs, then unpacks its layers into snapshots.
    async fn store(&self, image: &Selected) -> Result<(), PullFailure> {
        let (manifest, parts) = (&image.manifest, &image.parts);
        let config = parse_config(&image.config, parts)?;
        let diff_ids = config.diff_ids();
        let chain = chain_ids(diff_ids);
        let labels = config_labels(&self.engine.config.snapshotter, chain.last());
        self.store_bytes(&parts.config.digest, &image.config, labels)
            .await?;
        // Before the layers, so that the pull after a failed one need not fetch it again.
        self.store_bytes(&manifest.digest, &manifest.bytes, manifest_labels(parts))
            .await?;
        let layers = parts.layers.iter().zip(diff_ids);
        // Boxed here: the compiler cannot see that a borrowing closure's future is Send.
        let downloads: Vec<_> = layers
            .map(|(layer, diff_id)| self.layer(layer, diff_id).boxed())
            .collect();
        stream::iter(downloads)
            .buffer_unordered(PARALLEL_DOWNLOADS)
            .try_collect::<()>()
            .await?;
        let (engine, layers) = (self.engine, &parts.layers);
        let unpacked = engine.unpack(layers, diff_ids, &chain, self.lease, self.image);
        Ok(unpacked.await?)
    }

    async fn store_bytes(
        &self,
        digest: &str,
        bytes: &[u8],
        labels: HashMap<String, String>,
    ) -> Result<(), PullFailure> {
        let blob = Blob::new(digest, bytes.len() as u64, labels);
        let _writing = self.engine.images.lock(digest).await;
        if self.api().has_content(digest, self.lease).await? {
            // It may have been stored for another snapshotter, and has to keep these layers, too.
            return Ok(self.api().add_labels(&blob).await?);
        }
        let body = stream::iter([Ok(bytes.to_vec().into())]).boxed();
        let written = self.api().write_content(&blob, self.lease, 0, body).await;
        written.map_err(|error| match error {
            WriteError::Source(failure) => failure,
            WriteError::Store(error) => error.into(),
            WriteError::Busy | WriteError::Damaged => {
                PullFailure::Store(format!("containerd did not accept {digest}"))
            }
        })
    }
}

/// The configuration, which must have as many layers as its manifest.
fn parse_config(bytes: &[u8], manifest: &ImageManifest) -> Result<ImageConfig, PullFailure> {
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

/// The configuration keeps the unpacked layers.
fn config_labels(snapshotter: &str, top: Option<&String>) -> HashMap<String, String> {
    let label = format!("containerd.io/gc.ref.snapshot.{snapshotter}");
    top.map(|chain_id| (label, chain_id.clone()))
        .into_iter()
        .collect()
}

/// The manifest keeps the configuration and the layers.
fn manifest_labels(manifest: &ImageManifest) -> HashMap<String, String> {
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
