//! Images in the local store, found by name or digest. An image of which a part is missing counts
//! as not there.

use containerd_client::services::v1::{
    CreateImageRequest, DeleteImageRequest, GetImageRequest, Image as StoredImage,
    ListImagesRequest, UpdateImageRequest,
};
use tonic::Code;

use crate::containerd::Engine;
use crate::containerd::client::unless_missing;
use crate::image::{ImageConfig, ImageDefaults, chain_ids};
use crate::registry::{Content, ImageManifest, Manifest, Search};
use crate::{Error, Image, ImageReference, Timestamp, sys::time};

/// On an image that was pulled through an index: that index's digest. The image's target is the
/// manifest of this platform. `ctr` makes the index itself the target.
pub(crate) const INDEX_LABEL: &str = "swarm.index";

/// A complete image: everything a container needs is in the stores.
#[derive(Clone, Debug)]
pub(crate) struct LocalImage {
    pub(crate) image: Image,
    pub(crate) defaults: ImageDefaults,
    /// The snapshot its containers start from; empty for an image without layers.
    pub(crate) top_snapshot: String,
    pub(crate) last_used: Timestamp,
}

/// When an image was last pulled, or lost a container: each of them updates the image, and
/// containerd notes when.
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

/// The digest by which the registry knows the image.
fn registry_digest<'a>(stored: &'a StoredImage, target: &'a str) -> &'a str {
    let pinned = stored.name.split_once('@').map(|(_, digest)| digest);
    let index = stored.labels.get(INDEX_LABEL).map(String::as_str);
    pinned.or(index).unwrap_or(target)
}

/// Counts an image that cannot be read as missing. Only a lost connection to containerd is an
/// error.
pub(crate) fn if_readable(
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

fn unusable(stored: &StoredImage, reason: &dyn std::fmt::Display) -> Error {
    Error::UnusableImage {
        image: stored.name.clone(),
        reason: reason.to_string(),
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
        match reference.digest() {
            Some(digest) => self.name_by_digest(reference, digest).await,
            None => Ok(None),
        }
    }

    /// Gives the name `reference` to the image with this digest, if that is here under any name.
    pub(crate) async fn name_by_digest(
        &self,
        reference: &ImageReference,
        digest: &str,
    ) -> Result<Option<LocalImage>, Error> {
        let filters = vec![
            format!("target.digest=={digest}"),
            format!("labels.\"{INDEX_LABEL}\"=={digest}"),
        ];
        for mut stored in self.stored_images(filters).await? {
            stored.name = store_name(reference);
            if stored
                .target
                .as_ref()
                .is_some_and(|own| own.digest == digest)
            {
                stored.labels.remove(INDEX_LABEL);
            }
            if let Some(complete) = if_readable(self.complete(&stored).await)? {
                self.save_image(stored).await?;
                return Ok(Some(complete));
            }
        }
        Ok(None)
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

    /// Those that match any of the filters; all without a filter.
    async fn stored_images(&self, filters: Vec<String>) -> Result<Vec<StoredImage>, Error> {
        let request = self.api.request(ListImagesRequest { filters });
        let listed = self.api.images().list(request).await;
        let listed = listed.map_err(self.api.failed("list images"))?;
        Ok(listed.into_inner().images)
    }

    /// The manifest and the configuration for this machine. Of an index, the store usually has
    /// only some entries.
    async fn parts(
        &self,
        stored: &StoredImage,
        target: &str,
    ) -> Result<Option<(ImageManifest, Vec<u8>)>, Error> {
        let mut search = Search::new();
        let (mut digest, mut entry) = (target.to_owned(), None);
        loop {
            let bytes = self.api.read_content(&digest).await?;
            let manifest = bytes.map(Manifest::parse).transpose();
            let manifest = manifest.map_err(|failure| unusable(stored, &failure))?;
            match manifest.map(|manifest| manifest.content) {
                Some(Content::Index(entries)) => search.descend(&entries),
                Some(Content::Image(parts)) => {
                    if let Some(config) = self.api.read_content(&parts.config.digest).await?
                        && entry.is_none_or(|entry| search.accepts(&entry, &config))
                    {
                        return Ok(Some((*parts, config)));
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

    /// `None` when a part is missing, for example because the operator removed it with `ctr`.
    async fn complete(&self, stored: &StoredImage) -> Result<Option<LocalImage>, Error> {
        let Some(target) = &stored.target else {
            return Ok(None);
        };
        let Some((manifest, bytes)) = self.parts(stored, &target.digest).await? else {
            return Ok(None);
        };
        let unusable = |error: serde_json::Error| unusable(stored, &error);
        let config = ImageConfig::parse(&bytes).map_err(unusable)?;
        let document = serde_json::from_slice(&bytes).map_err(unusable)?;
        let top_snapshot = chain_ids(config.diff_ids()).pop().unwrap_or_default();
        if !top_snapshot.is_empty() && !self.has_snapshot(&top_snapshot).await? {
            return Ok(None);
        }
        let defaults = config.defaults();
        let layers = manifest.layers.into_iter();
        let layers: Vec<(String, u64)> = layers.map(|layer| (layer.digest, layer.size)).collect();
        let sizes = layers.iter().map(|(_, size)| *size);
        let image = Image {
            reference: stored.name.clone(),
            manifest_digest: registry_digest(stored, &target.digest).to_owned(),
            config_digest: manifest.config.digest,
            size_bytes: sizes.fold(manifest.config.size, u64::saturating_add),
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
        let mut images = Vec::new();
        for stored in self.stored_images(Vec::new()).await? {
            images.extend(if_readable(self.complete(&stored).await)?);
        }
        images.sort_by(|a, b| a.image.reference.cmp(&b.image.reference));
        Ok(images)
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
    async fn update_image(&self, image: StoredImage) -> Result<(), Error> {
        let update = UpdateImageRequest {
            image: Some(image),
            ..UpdateImageRequest::default()
        };
        unless_missing(self.api.images().update(self.api.request(update)).await)
            .map_err(self.api.failed("update image"))?;
        Ok(())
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

    /// Removes the name. containerd's garbage collection removes the content, unless something else
    /// uses it. Returns false if there was no such image.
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
