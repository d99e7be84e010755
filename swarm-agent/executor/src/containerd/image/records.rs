//! containerd's image records: a name, the manifest or index that it points to, and our labels.

use std::collections::HashMap;

use containerd_client::services::v1::namespaces_client::NamespacesClient;
use containerd_client::services::v1::{
    CreateImageRequest, DeleteImageRequest, GetImageRequest, GetNamespaceRequest,
    Image as StoredImage, ListImagesRequest, Namespace, UpdateImageRequest, UpdateNamespaceRequest,
};
use prost_types::FieldMask;
use swarm_agent_images::registry::is_index;
use swarm_executor_base::sys::time;
use tonic::Code;

use super::ImageStore;
use crate::containerd::client::unless_missing;
use crate::containerd::image::content::descriptor;
use crate::{BlobInfo, Error, ImageReference, Timestamp};

/// The digest by which the image's registry knows it, if that is not the record's target. A pull
/// through an index makes the manifest of one platform the target; `ctr` and BuildKit the index.
pub(super) const INDEX_LABEL: &str = "swarm.index";
/// [`PULLED`] or [`PUSHED`]. An image without it may exist nowhere else.
pub(super) const ORIGIN_LABEL: &str = "swarm.origin";
pub(super) const PULLED: &str = "pulled";
pub(super) const PUSHED: &str = "pushed";
/// The platform that the image was pulled for, unless it is this machine's.
pub(super) const PLATFORM_LABEL: &str = "swarm.platform";
/// The ID of the image whose container was committed.
pub(super) const PARENT_LABEL: &str = "swarm.parent";
/// The name that an untagged image has lost. Its digest still finds it in that repository.
pub(super) const FORMER_NAME_LABEL: &str = "swarm.former-name";
/// On the namespace: its pulled images have [`ORIGIN_LABEL`].
const HAS_ORIGINS_LABEL: &str = "swarm.image-origins";

/// containerd needs a name for every image. dockerd and BuildKit use this one for untagged ones.
const DANGLING_PREFIX: &str = "moby-dangling@";

/// The image's name in containerd's image store. A tag beside a digest is left out.
pub(super) fn store_name(reference: &ImageReference) -> String {
    match reference.digest() {
        Some(digest) => format!("{}/{}@{digest}", reference.domain(), reference.path()),
        None => reference.to_string(),
    }
}

fn dangling_name(target: &str) -> String {
    format!("{DANGLING_PREFIX}{target}")
}

/// Takes a record's name away.
pub(super) fn untag(stored: &mut StoredImage) {
    let dangling = dangling_name(target(stored));
    let name = std::mem::replace(&mut stored.name, dangling);
    if !is_dangling(&name) {
        stored.labels.insert(FORMER_NAME_LABEL.into(), name);
    }
}

pub(super) fn is_dangling(name: &str) -> bool {
    name.starts_with(DANGLING_PREFIX)
}

/// A record without labels. Without a name the image is untagged.
pub(super) fn new_record(name: Option<&ImageReference>, target: &BlobInfo) -> StoredImage {
    StoredImage {
        name: name.map_or_else(|| dangling_name(&target.digest), store_name),
        target: Some(descriptor(target)),
        ..StoredImage::default()
    }
}

pub(super) fn target(stored: &StoredImage) -> &str {
    stored.target.as_ref().map_or("", |target| &target.digest)
}

/// Empty if the record does not have it.
pub(super) fn label<'a>(stored: &'a StoredImage, key: &str) -> &'a str {
    stored.labels.get(key).map_or("", String::as_str)
}

/// The digest by which the registry knows the image.
pub(super) fn registry_digest(stored: &StoredImage) -> &str {
    let pinned = stored.name.split_once('@').map(|(_, digest)| digest);
    let index = stored.labels.get(INDEX_LABEL).map(String::as_str);
    pinned.or(index).unwrap_or_else(|| target(stored))
}

/// When an image was last pulled, or lost a container: each of them updates the image unless
/// that was done a moment ago, and containerd notes when.
pub(super) fn last_used(stored: &StoredImage) -> Timestamp {
    let updated = stored.updated_at.as_ref();
    updated.map_or_else(time::now, |time| time::from_parts(time.seconds, time.nanos))
}

pub(super) fn is_pulled(stored: &StoredImage) -> bool {
    label(stored, ORIGIN_LABEL) == PULLED
}

/// Only pulled images are updated when they are used.
pub(super) fn tagged_at(stored: &StoredImage) -> Timestamp {
    if is_pulled(stored) {
        Timestamp::default()
    } else {
        last_used(stored)
    }
}

impl ImageStore {
    pub(super) async fn stored_image(&self, name: &str) -> Result<Option<StoredImage>, Error> {
        let name = name.to_owned();
        let request = self.api.request(GetImageRequest { name });
        let found = unless_missing(self.api.images().get(request).await)
            .map_err(self.api.failed("get image"))?;
        Ok(found.and_then(|response| response.into_inner().image))
    }

    /// Those that match any of the filters; all without a filter.
    pub(super) async fn stored_images(
        &self,
        filters: Vec<String>,
    ) -> Result<Vec<StoredImage>, Error> {
        let request = self.api.request(ListImagesRequest { filters });
        let listed = self.api.images().list(request).await;
        let listed = listed.map_err(self.api.failed("list images"))?;
        Ok(listed.into_inner().images)
    }

    /// Creates or replaces a record.
    pub(super) async fn save_record(&self, image: StoredImage) -> Result<(), Error> {
        let create = CreateImageRequest {
            image: Some(image.clone()),
            ..CreateImageRequest::default()
        };
        match self.api.images().create(self.api.request(create)).await {
            Ok(_) => Ok(()),
            Err(status) if status.code() == Code::AlreadyExists => {
                self.update_record(image, None).await
            }
            Err(status) => Err(self.api.failed("create image")(status)),
        }
    }

    /// Changes nothing but these labels, because a builder may move the name meanwhile. An empty
    /// value removes its label.
    pub(super) async fn label_record(
        &self,
        mut image: StoredImage,
        labels: &[(&str, &str)],
    ) -> Result<(), Error> {
        let pairs = labels.iter();
        image.labels = pairs.map(|&(k, v)| (k.into(), v.into())).collect();
        let paths = labels.iter().map(|(key, _)| format!("labels.{key}"));
        let paths = paths.collect();
        self.update_record(image, Some(FieldMask { paths })).await
    }

    /// Notes that the image is used now, if the garbage collector may remove it.
    pub(crate) async fn touch_image(&self, reference: &ImageReference) -> Result<(), Error> {
        let retention = self.config.images;
        let is_outdated = |it: &StoredImage| retention.is_outdated(last_used(it), time::now());
        let stored = self.stored_image(&store_name(reference)).await?;
        match stored.filter(is_pulled).filter(is_outdated) {
            Some(stored) => self.label_record(stored, &[("swarm.unset", "")]).await,
            None => Ok(()),
        }
    }

    /// Succeeds as well if there is no such image.
    async fn update_record(
        &self,
        image: StoredImage,
        update_mask: Option<FieldMask>,
    ) -> Result<(), Error> {
        let update = UpdateImageRequest {
            image: Some(image),
            update_mask,
            ..UpdateImageRequest::default()
        };
        unless_missing(self.api.images().update(self.api.request(update)).await)
            .map_err(self.api.failed("update image"))?;
        Ok(())
    }

    /// Removes the name. containerd's garbage collection removes the content, unless something else
    /// uses it. Returns false if there was no such image.
    pub(super) async fn delete_record(&self, name: &str) -> Result<bool, Error> {
        let request = DeleteImageRequest {
            name: name.to_owned(),
            sync: true,
            ..DeleteImageRequest::default()
        };
        let deleted = unless_missing(self.api.images().delete(self.api.request(request)).await)
            .map_err(self.api.failed("delete image"))?;
        Ok(deleted.is_some())
    }

    /// Releases before 0.3.0 only pulled images, and did not mark them. They are marked once, before
    /// anything can be built or loaded.
    pub(crate) async fn mark_earlier_pulls(&self) -> Result<(), Error> {
        let mut namespaces = NamespacesClient::new(self.api.channel());
        let name = self.config.namespace.clone();
        let request = self.api.request(GetNamespaceRequest { name: name.clone() });
        let found = namespaces.get(request).await;
        let found = found.map_err(self.api.failed("get namespace"))?;
        let found = found.into_inner().namespace.unwrap_or_default();
        if found.labels.contains_key(HAS_ORIGINS_LABEL) {
            return Ok(());
        }
        for stored in self.stored_images(Vec::new()).await? {
            // What `ctr` has pulled or imported has an index or annotations.
            let own = stored.target.as_ref();
            if own.is_some_and(|own| own.annotations.is_empty() && !is_index(&own.media_type)) {
                self.label_record(stored, &[(ORIGIN_LABEL, PULLED)]).await?;
            }
        }
        let labels = HashMap::from([(HAS_ORIGINS_LABEL.to_owned(), "true".to_owned())]);
        let request = self.api.request(UpdateNamespaceRequest {
            namespace: Some(Namespace { name, labels }),
            update_mask: Some(FieldMask {
                paths: vec![format!("labels.{HAS_ORIGINS_LABEL}")],
            }),
        });
        let updated = namespaces.update(request).await;
        updated
            .map(drop)
            .map_err(self.api.failed("label namespace"))
    }
}
