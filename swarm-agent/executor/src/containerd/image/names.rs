//! Gives names to images and takes them away. An image whose last name moves to another image
//! stays, untagged.

use containerd_client::services::v1::Image as StoredImage;
use swarm_agent_images::image::lookup::{is_in_repository, whole_id};

use super::ImageStore;
use super::lease::Lease;
use super::records::{
    FORMER_NAME_LABEL, INDEX_LABEL, ORIGIN_LABEL, PARENT_LABEL, PLATFORM_LABEL, PUSHED,
    is_dangling, is_pulled, label, registry_digest, store_name, target, untag,
};
use super::store::{LocalImage, if_readable, missing};
use crate::{Error, Image, ImageReference};

/// The local images that may stand in for a digest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those of the named repository, also if they have lost their tags.
    Repository,
    /// All, because the registry has confirmed that the repository has the digest.
    Node,
}

impl ImageStore {
    pub(crate) async fn tag(&self, reference: &str, name: &ImageReference) -> Result<Image, Error> {
        let mut record = self.find_image(reference).await?.stored;
        let lease = Lease::temporary(&self.api).await?;
        // The image may be removed meanwhile.
        if !self.api.has_content(target(&record), lease.id()).await? {
            return Err(missing(reference));
        }
        record.name = store_name(name);
        let kept = [PARENT_LABEL, PLATFORM_LABEL];
        record.labels.retain(|key, _| kept.contains(&key.as_str()));
        let image = self.name_and_find(record).await;
        lease.end(false).await;
        image
    }

    /// Saves the record of an image that is complete.
    pub(super) async fn name_and_find(&self, record: StoredImage) -> Result<Image, Error> {
        let name = record.name.clone();
        let _naming = self.locks.lock(&name).await;
        self.name_image(record).await?;
        let local = self.named_image(&name).await?;
        Ok(local.ok_or_else(|| missing(&name))?.image)
    }

    /// Points a name to an image. The caller holds the lock of the name.
    pub(super) async fn name_image(&self, mut new: StoredImage) -> Result<(), Error> {
        match self.stored_image(&new.name).await? {
            Some(old) if target(&old) != target(&new) => self.keep_replaced(old).await?,
            Some(old) if label(&new, ORIGIN_LABEL).is_empty() => {
                // The registry still has the image, but a user has put it here, too.
                new.labels.extend(old.labels);
                if let Some(origin) = new.labels.get_mut(ORIGIN_LABEL) {
                    PUSHED.clone_into(origin);
                }
            }
            Some(_) | None => {}
        }
        self.save_record(new).await
    }

    /// Keeps an image that is about to lose a name. One from a registry keeps its digest there.
    async fn keep_replaced(&self, mut old: StoredImage) -> Result<(), Error> {
        let same = vec![format!("target.digest=={}", target(&old))];
        let others = self.stored_images(same).await?;
        // The garbage collector may remove a name that was pulled.
        let keeps = |other: &StoredImage| is_pulled(&old) || !is_pulled(other);
        let is_kept = others.iter().any(|it| it.name != old.name && keeps(it));
        if is_kept || if_readable(self.complete(&old).await)?.is_none() {
            return Ok(());
        }
        match ImageReference::parse(&old.name) {
            Ok(name) if is_pulled(&old) && name.digest().is_none() => {
                old.name = store_name(&name.with_digest(Some(registry_digest(&old))));
            }
            Ok(_) | Err(_) => untag(&mut old),
        }
        self.save_record(old).await
    }

    /// The record under which `reference` would name the image with a digest, if that is here within
    /// `scope`. What an index means depends on the `platform`.
    pub(super) async fn with_digest(
        &self,
        reference: &ImageReference,
        digest: &str,
        platform: &str,
        scope: Scope,
    ) -> Result<Option<LocalImage>, Error> {
        let filters = vec![
            format!("target.digest=={digest}"),
            format!("labels.\"{INDEX_LABEL}\"=={digest}"),
        ];
        for mut stored in self.stored_images(filters).await? {
            let name = stored.labels.remove(FORMER_NAME_LABEL);
            let is_own = is_in_repository(name.as_ref().unwrap_or(&stored.name), reference);
            if scope == Scope::Repository && !is_own {
                continue;
            }
            stored.name = store_name(reference);
            if target(&stored) == digest {
                stored.labels.remove(INDEX_LABEL);
            }
            if label(&stored, PLATFORM_LABEL) == platform
                && let Some(complete) = if_readable(self.complete(&stored).await)?
            {
                return Ok(Some(complete));
            }
        }
        Ok(None)
    }

    pub(crate) async fn keep_image(&self, reference: &str) -> Result<(), Error> {
        let mut stored = self.find_image(reference).await?.stored;
        untag(&mut stored);
        let _naming = self.locks.lock(&stored.name).await;
        if self.stored_image(&stored.name).await?.is_some() {
            return Ok(());
        }
        self.save_record(stored).await
    }

    pub(crate) async fn remove_image(&self, image: &str) -> Result<(), Error> {
        let names = if let Some(id) = whole_id(image) {
            let all = self.local_images().await?.into_iter();
            let own = all.filter(|local| local.image.config_digest == id);
            let names = own.map(|local| local.stored.name);
            names.filter(|name| is_dangling(name)).collect()
        } else {
            vec![store_name(&ImageReference::parse(image)?)]
        };
        let mut is_removed = false;
        for name in names {
            let _naming = self.locks.lock(&name).await;
            is_removed |= self.delete_record(&name).await?;
        }
        is_removed.then_some(()).ok_or_else(|| missing(image))
    }
}
