//! Images in the local store, found by name or digest. An image of which a part is missing counts as not there.

use containerd_client::services::v1::{
    DeleteImageRequest, GetImageRequest, Image as StoredImage, ListImagesRequest,
};
use oci_client::manifest::OciImageManifest;

use super::Engine;
use super::client::unless_missing;
use super::pull::INDEX_LABEL;
use crate::image::{ImageConfig, ImageDefaults, chain_ids};
use crate::{Error, Image, ImageReference, Timestamp, time};

/// A complete image: everything a container needs is in the stores.
#[derive(Clone, Debug)]
pub(crate) struct LocalImage {
    pub(crate) image: Image,
    pub(crate) defaults: ImageDefaults,
    /// The snapshot its containers start from; empty for an image without layers.
    pub(crate) top_snapshot: String,
    pub(crate) last_used: Timestamp,
}

/// When an image was last pulled, or lost a container: each of them updates the image, and containerd notes when.
pub(crate) fn last_used(stored: &StoredImage) -> Timestamp {
    let updated = stored.updated_at.as_ref();
    updated.map_or_else(time::now, |time| time::from_parts(time.seconds, time.nanos))
}

/// The image's name in containerd's image store. A tag beside a digest is left out.
pub(crate) fn store_name(reference: &ImageReference) -> String {
    match reference.digest() {
        Some(digest) => format!("{}/{}@{digest}", reference.domain(), reference.path()),
        None => reference.to_string(),
    }
}

impl Engine {
    pub(crate) async fn local_image(
        &self,
        reference: &ImageReference,
    ) -> Result<Option<LocalImage>, Error> {
        let name = store_name(reference);
        if let Some(stored) = self.stored_image(&name).await? {
            return self.complete(&stored).await;
        }
        let Some(digest) = reference.digest() else {
            return Ok(None);
        };
        // The image may have been pulled under another name, such as a tag.
        let Some(mut stored) = self.stored_by_digest(digest).await? else {
            return Ok(None);
        };
        stored.name = name;
        let complete = self.complete(&stored).await?;
        if complete.is_some() {
            self.save_image(stored).await?;
        }
        Ok(complete)
    }

    pub(crate) async fn stored_image(&self, name: &str) -> Result<Option<StoredImage>, Error> {
        let name = name.to_owned();
        let request = self.api.request(GetImageRequest { name });
        let found = unless_missing(self.api.images().get(request).await)
            .map_err(self.api.failed("get image"))?;
        Ok(found.and_then(|response| response.into_inner().image))
    }

    /// Notes that the image is used now, if it is here.
    pub(crate) async fn touch_image(&self, reference: &ImageReference) -> Result<(), Error> {
        match self.stored_image(&store_name(reference)).await? {
            Some(stored) => self.update_image(stored).await,
            None => Ok(()),
        }
    }

    async fn stored_by_digest(&self, digest: &str) -> Result<Option<StoredImage>, Error> {
        let filters = vec![
            format!("target.digest=={digest}"),
            format!("labels.\"{INDEX_LABEL}\"=={digest}"),
        ];
        let request = self.api.request(ListImagesRequest { filters });
        let images = self
            .api
            .images()
            .list(request)
            .await
            .map_err(self.api.failed("list images"))?
            .into_inner()
            .images;
        Ok(images.into_iter().next())
    }

    /// `None` when a part is missing, for example because somebody removed it with `ctr`.
    async fn complete(&self, stored: &StoredImage) -> Result<Option<LocalImage>, Error> {
        let Some(target) = &stored.target else {
            return Ok(None);
        };
        let Some(bytes) = self.api.read_content(&target.digest).await? else {
            return Ok(None);
        };
        let unusable = |error: serde_json::Error| Error::UnusableImage {
            image: stored.name.clone(),
            reason: error.to_string(),
        };
        let manifest: OciImageManifest = serde_json::from_slice(&bytes).map_err(unusable)?;
        let Some(bytes) = self.api.read_content(&manifest.config.digest).await? else {
            return Ok(None);
        };
        let config = ImageConfig::parse(&bytes).map_err(unusable)?;
        let document = serde_json::from_slice(&bytes).map_err(unusable)?;
        let top_snapshot = chain_ids(config.diff_ids()).pop().unwrap_or_default();
        if !top_snapshot.is_empty() && !self.has_snapshot(&top_snapshot).await? {
            return Ok(None);
        }
        let defaults = config.defaults();
        let layers: Vec<(String, u64)> = manifest
            .layers
            .iter()
            .map(|layer| (layer.digest.clone(), u64::try_from(layer.size).unwrap_or(0)))
            .collect();
        let layer_bytes: u64 = layers.iter().map(|(_, size)| size).sum();
        let image = Image {
            reference: stored.name.clone(),
            manifest_digest: target.digest.clone(),
            config_digest: manifest.config.digest,
            size_bytes: layer_bytes + u64::try_from(manifest.config.size).unwrap_or(0),
            labels: defaults.labels.clone(),
            exposed_ports: defaults.exposed_ports.clone(),
            layers,
            document,
        };
        Ok(Some(LocalImage {
            image,
            defaults,
            top_snapshot,
            last_used: last_used(stored),
        }))
    }

    /// All complete images, sorted by name.
    pub(crate) async fn local_images(&self) -> Result<Vec<LocalImage>, Error> {
        let request = self.api.request(ListImagesRequest::default());
        let stored = self
            .api
            .images()
            .list(request)
            .await
            .map_err(self.api.failed("list images"))?
            .into_inner()
            .images;
        let mut images = Vec::new();
        for stored in stored {
            match self.complete(&stored).await {
                Err(error @ Error::UnusableImage { .. }) => tracing::warn!(%error, "not listed"),
                complete => images.extend(complete?),
            }
        }
        images.sort_by(|a, b| a.image.reference.cmp(&b.image.reference));
        Ok(images)
    }

    pub(crate) async fn remove_image(&self, image: &str) -> Result<(), Error> {
        if self
            .delete_image(&store_name(&ImageReference::parse(image)?))
            .await?
        {
            return Ok(());
        }
        Err(Error::NoSuchImage {
            image: image.to_owned(),
            failure: None,
        })
    }

    /// Removes the name. containerd's garbage collection removes the content, unless something else uses it. Returns false if
    /// there was no such image.
    pub(crate) async fn delete_image(&self, name: &str) -> Result<bool, Error> {
        let request = DeleteImageRequest {
            name: name.to_owned(),
            sync: true,
            ..DeleteImageRequest::default()
        };
        let deleted = unless_missing(self.api.images().delete(self.api.request(request)).await)
            .map_err(self.api.failed("delete image"))?;
        Ok(deleted.is_some())
    }
}
