//! Images in the local store, found by name, ID or digest. An image of which a part is missing
//! counts as not there.

use containerd_client::services::v1::Image as StoredImage;
use swarm_agent_images::image::lookup::{by_digest, whole_id};
use swarm_agent_images::image::{ImageConfig, ImageDefaults, chain_ids};
use swarm_agent_images::registry::{Content, ImageManifest, Manifest, Search};

use super::ImageStore;
use super::records::{
    self, FORMER_NAME_LABEL, ORIGIN_LABEL, PARENT_LABEL, PUSHED, is_dangling, is_pulled, label,
    store_name,
};
use crate::{BlobInfo, Error, Image, ImageBlobs, ImageReference};

/// A complete image: its layers are unpacked, or can be.
#[derive(Clone, Debug)]
pub(crate) struct LocalImage {
    pub(crate) image: Image,
    pub(crate) defaults: ImageDefaults,
    /// The snapshot its containers start from; empty for an image without layers.
    pub(crate) top_snapshot: String,
    pub(crate) selected: Selected,
    pub(super) stored: StoredImage,
}

/// The image of one platform.
#[derive(Clone, Debug)]
pub(crate) struct Selected {
    pub(crate) blobs: ImageBlobs,
    pub(crate) config: Vec<u8>,
}

impl Selected {
    pub(super) fn new(manifest: &Manifest, parts: &ImageManifest, config: Vec<u8>) -> Self {
        let blobs = ImageBlobs {
            manifest: manifest.info(),
            config: BlobInfo::from(&parts.config),
            layers: parts.layers.iter().map(BlobInfo::from).collect(),
        };
        Self { blobs, config }
    }

    /// The configuration, which must have as many layers as the manifest.
    pub(super) fn parse_config(&self) -> Result<ImageConfig, String> {
        let config = ImageConfig::parse(&self.config).map_err(|error| error.to_string())?;
        let (found, wanted) = (config.diff_ids().len(), self.blobs.layers.len());
        if found == wanted {
            Ok(config)
        } else {
            Err(format!("{found} layers, the manifest has {wanted}"))
        }
    }
}

/// Counts an image that cannot be read as missing. Only a lost connection to containerd is an
/// error.
pub(super) fn if_readable(
    image: Result<Option<LocalImage>, Error>,
) -> Result<Option<LocalImage>, Error> {
    match image {
        Err(error) if !matches!(error, Error::Unreachable { .. }) => {
            tracing::warn!(%error, "ignoring an image that cannot be read");
            Ok(None)
        }
        image => image,
    }
}

pub(super) fn unusable(image: &str, reason: &dyn std::fmt::Display) -> Error {
    Error::UnusableImage {
        image: image.to_owned(),
        reason: reason.to_string(),
    }
}

pub(super) fn missing(image: &str) -> Error {
    Error::NoSuchImage {
        image: image.to_owned(),
        failure: None,
    }
}

impl ImageStore {
    /// A name goes before an ID that begins like it.
    pub(crate) async fn find_image(&self, reference: &str) -> Result<LocalImage, Error> {
        if whole_id(reference).is_none()
            && let Some(found) = self
                .named_image(&store_name(&ImageReference::parse(reference)?))
                .await?
        {
            return Ok(found);
        }
        let mut all = self.local_images().await?;
        let images: Vec<&Image> = all.iter().map(|local| &local.image).collect();
        let position = by_digest(&images, reference).ok_or_else(|| missing(reference))?;
        Ok(all.swap_remove(position))
    }

    pub(super) async fn named_image(&self, name: &str) -> Result<Option<LocalImage>, Error> {
        match self.stored_image(name).await? {
            Some(stored) => self.complete(&stored).await,
            None => Ok(None),
        }
    }

    /// All complete images, sorted by name.
    pub(crate) async fn local_images(&self) -> Result<Vec<LocalImage>, Error> {
        let mut images = Vec::new();
        for stored in self.stored_images(Vec::new()).await? {
            images.extend(if_readable(self.complete(&stored).await)?);
        }
        images.sort_by(|a, b| a.stored.name.cmp(&b.stored.name));
        Ok(images)
    }

    /// The image of one platform, if all its blobs are here.
    pub(crate) async fn image_blobs(
        &self,
        local: &LocalImage,
        mut search: Search,
    ) -> Result<ImageBlobs, Error> {
        let (name, target) = (&local.stored.name, records::target(&local.stored));
        let selected = self.select(name, target, &mut search).await?;
        match selected.filter(|selected| search.allows(&selected.config)) {
            Some(selected) if self.has_layers(&selected.blobs).await? => Ok(selected.blobs),
            Some(_) => Err(unusable(name, &"a layer is missing in the content store")),
            None => Err(Error::NoSuchImage {
                image: name.clone(),
                failure: Some(search.failure()),
            }),
        }
    }

    /// The best image below a manifest or index that is complete. Of an index, the store usually
    /// has only some entries. `name` is for messages.
    pub(crate) async fn select(
        &self,
        name: &str,
        target: &str,
        search: &mut Search,
    ) -> Result<Option<Selected>, Error> {
        let (mut digest, mut entry) = (target.to_owned(), None);
        loop {
            let bytes = self.api.read_content(&digest).await?;
            let manifest = bytes.map(Manifest::parse).transpose();
            let manifest = manifest.map_err(|failure| unusable(name, &failure))?;
            match manifest.as_ref().map(|found| (found, &found.content)) {
                Some((_, Content::Index(entries))) => search.descend(entries),
                Some((manifest, Content::Image(parts))) => {
                    if let Some(config) = self.api.read_content(&parts.config.digest).await?
                        && entry.is_none_or(|entry| search.accepts(&entry, &config))
                        && let selected = Selected::new(manifest, parts, config)
                        && self.has_files(name, &selected).await?
                    {
                        return Ok(Some(selected));
                    }
                }
                None => {}
            }
            let Some(next) = search.next() else {
                return Ok(None);
            };
            digest.clone_from(&next.digest);
            entry = Some(next);
        }
    }

    async fn has_files(&self, name: &str, image: &Selected) -> Result<bool, Error> {
        let config = image.parse_config();
        let config = config.map_err(|reason| unusable(name, &reason))?;
        let Some(top) = chain_ids(config.diff_ids()).pop() else {
            return Ok(true);
        };
        Ok(self.has_snapshot(&top).await? || self.has_layers(&image.blobs).await?)
    }

    pub(super) async fn has_layers(&self, image: &ImageBlobs) -> Result<bool, Error> {
        for layer in &image.layers {
            if self.api.content_info(&layer.digest).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// `None` when a part is missing, for example because the operator removed it with `ctr`.
    pub(super) async fn complete(&self, stored: &StoredImage) -> Result<Option<LocalImage>, Error> {
        let (name, target) = (&stored.name, records::target(stored));
        let Some(selected) = self.select(name, target, &mut Search::any()).await? else {
            return Ok(None);
        };
        let unusable = |error: serde_json::Error| unusable(name, &error);
        let config = ImageConfig::parse(&selected.config).map_err(unusable)?;
        let (defaults, blobs) = (config.defaults(), &selected.blobs);
        let sizes = blobs.layers.iter().map(|layer| layer.size);
        let layers = blobs.layers.iter();
        let image = Image {
            reference: if is_dangling(name) { "" } else { name }.to_owned(),
            former_reference: label(stored, FORMER_NAME_LABEL).to_owned(),
            manifest_digest: records::registry_digest(stored).to_owned(),
            stored_digests: vec![target.to_owned(), blobs.manifest.digest.clone()],
            config_digest: blobs.config.digest.clone(),
            parent: label(stored, PARENT_LABEL).to_owned(),
            pullable: is_pulled(stored),
            tagged_at: records::tagged_at(stored),
            pushed: label(stored, ORIGIN_LABEL) == PUSHED,
            size_bytes: sizes.fold(blobs.config.size, u64::saturating_add),
            labels: defaults.labels.clone(),
            exposed_ports: defaults.exposed_ports.clone(),
            layers: layers.map(|it| (it.digest.clone(), it.size)).collect(),
            document: serde_json::from_slice(&selected.config).map_err(unusable)?,
        };
        Ok(Some(LocalImage {
            image,
            defaults,
            top_snapshot: chain_ids(config.diff_ids()).pop().unwrap_or_default(),
            selected,
            stored: stored.clone(),
        }))
    }
}
