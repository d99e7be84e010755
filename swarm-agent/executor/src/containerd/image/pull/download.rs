//! Brings an image into containerd: manifest, configuration and layers into the content store,
//! layers unpacked into snapshots, then the image's name. A lease holds everything until the name
//! does; labels hold it afterwards.

use containerd_client::services::v1::Image as StoredImage;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use swarm_agent_images::image::compose::PLUGIN_CONFIG;
use swarm_agent_images::registry::{Content, Descriptor, Manifest, Search};

use super::source::Source;
use crate::containerd::client::Api;
use crate::containerd::image::ImageStore;
use crate::containerd::image::content::manifest_labels;
use crate::containerd::image::store::Selected;
use crate::{Image, PullFailure, PullStep};

/// Layers fetched at the same time, Docker's default.
const PARALLEL_DOWNLOADS: usize = 3;

/// One image that is being pulled.
pub(super) struct Download<'a> {
    pub(super) store: &'a ImageStore,
    pub(super) source: Source<'a>,
    /// The complete reference, for reports.
    pub(super) image: &'a str,
    pub(super) lease: &'a str,
}

impl Download<'_> {
    pub(super) fn api(&self) -> &Api {
        &self.store.api
    }

    pub(super) fn report(&self, layer: &str, step: PullStep) {
        self.store.report(self.image, layer, step);
    }

    /// Finds a platform's image below a manifest or index, and stores its manifest and its
    /// configuration: before the layers, so that the pull after a failed one has them.
    pub(super) async fn select(
        &self,
        top: Manifest,
        mut search: Search,
    ) -> Result<Selected, PullFailure> {
        let (mut manifest, mut entry) = (top, None);
        loop {
            match &manifest.content {
                Content::Index(entries) => search.descend(entries),
                Content::Image(parts) if parts.config.media_type == PLUGIN_CONFIG => {
                    return Err(PullFailure::Malformed {
                        what: "the image",
                        reason: String::from("it is a plugin, which `plugin install` pulls"),
                    });
                }
                Content::Image(parts) => {
                    let config = self.config(&parts.config).await?;
                    let is_wanted = match &entry {
                        Some(entry) => search.accepts(entry, &config),
                        None => !search.is_foreign() || search.allows(&config),
                    };
                    if is_wanted {
                        let store = self.store;
                        store.store_bytes(&config, [].into(), self.lease).await?;
                        let labels = manifest_labels(&manifest);
                        store
                            .store_bytes(&manifest.bytes, labels, self.lease)
                            .await?;
                        return Ok(Selected::new(&manifest, parts, config));
                    }
                }
            }
            let next = search.next().ok_or_else(|| search.failure())?;
            manifest = self.manifest(&next.digest).await?;
            entry = Some(next);
        }
    }

    pub(super) async fn manifest(&self, digest: &str) -> Result<Manifest, PullFailure> {
        match self.api().read_content(digest).await? {
            Some(bytes) => Manifest::parse(bytes),
            None => self.source.manifest(digest).await,
        }
    }

    async fn config(&self, descriptor: &Descriptor) -> Result<Vec<u8>, PullFailure> {
        match self.api().read_content(&descriptor.digest).await? {
            Some(bytes) => Ok(bytes),
            None => self.source.config(descriptor).await,
        }
    }

    /// Stores and unpacks the image's layers, and then saves its record.
    pub(super) async fn finish(
        &self,
        image: &Selected,
        record: StoredImage,
    ) -> Result<Image, PullFailure> {
        // Before the download of layers that could not be unpacked.
        image
            .parse_config()
            .map_err(|reason| PullFailure::Malformed {
                what: "image configuration",
                reason,
            })?;
        let layers = image.blobs.layers.iter();
        // Boxed here: the compiler cannot see that a borrowing closure's future is Send.
        let downloads: Vec<_> = layers.map(|layer| self.layer(layer).boxed()).collect();
        stream::iter(downloads)
            .buffer_unordered(PARALLEL_DOWNLOADS)
            .try_collect::<()>()
            .await?;
        let unpacked = |layer: &str| self.report(layer, PullStep::Complete);
        self.store.unpack(image, self.lease, &unpacked).await?;
        Ok(self.store.name_and_find(record).await?)
    }
}
