//! Garbage collection: removes long-unused images when their disk fills. An image stays unless
//! its registry confirms that it still has it, because this node may have the last copy.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use swarm_agent_images::image::retention::{DiskUse, ImageUse};
use swarm_agent_images::registry::{Repository, credentials_after};
use swarm_executor_base::sys::time;
use tokio::time::timeout;

use super::records::{is_dangling, last_used};
use crate::containerd::Engine;
use crate::{Error, Event, Image, ImageReference, PullFailure, RegistryCredentials, Timestamp};

const CHECK_INTERVAL: Duration = Duration::from_mins(10);

impl Engine {
    /// Until aborted.
    pub(crate) async fn run_image_gc(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.gc_images(time::now()).await {
                tracing::warn!(%error, "cannot garbage-collect unused images");
            }
        }
    }

    /// Returns the names of the removed images.
    pub(crate) async fn gc_images(&self, now: Timestamp) -> Result<Vec<String>, Error> {
        let retention = self.config.images;
        let disk = self.image_disk().await?;
        if !retention.is_above_threshold(disk) {
            return Ok(Vec::new());
        }
        let images = self.local_images().await?;
        // After the images, so that a container of any of them is seen.
        let used = self.used_images().await?;
        let uses = images.iter().map(|local| ImageUse {
            in_use: used.contains(&local.image.config_digest),
            pullable: local.image.pullable && !is_dangling(&local.stored.name),
            last_used: last_used(&local.stored),
            name: local.stored.name.clone(),
        });
        let (mut removed, mut down) = (Vec::new(), BTreeSet::new());
        for unused in retention.removable(uses.collect(), disk, now) {
            let local = images.iter().find(|local| local.stored.name == unused.name);
            if let Some(local) = local
                && self.can_pull_again(&local.image, &mut down).await
                && self.collect_image(&local.image, unused.last_used).await?
            {
                removed.push(unused.name);
            }
        }
        Ok(removed)
    }

    /// The IDs of the images of all containers.
    async fn used_images(&self) -> Result<BTreeSet<String>, Error> {
        let containers = self.list().await?.into_iter();
        Ok(containers.map(|container| container.image_id).collect())
    }

    /// `down` has the registries that did not respond in this round. They are not asked again.
    async fn can_pull_again(&self, image: &Image, down: &mut BTreeSet<String>) -> bool {
        let name = ImageReference::parse(&image.reference).ok();
        let Some(name) = name.filter(|name| !down.contains(name.domain())) else {
            return false;
        };
        let limit = self.config.registries.timeouts.with_copy;
        let found = timeout(limit, self.find_in_registry(&name, &image.manifest_digest)).await;
        let failure = match found {
            Ok(Ok(())) => return true,
            Ok(Err(failure)) => failure,
            Err(_elapsed) => PullFailure::Unavailable {
                registry: name.domain().to_owned(),
                reason: format!("no manifest within {limit:?}"),
            },
        };
        if let PullFailure::Unreachable { .. } | PullFailure::Unavailable { .. } = failure {
            down.insert(name.domain().to_owned());
        }
        tracing::info!(image = %name, %failure, "keeping an unused image: this may be its last copy");
        false
    }

    /// Succeeds if the registry has both the content and the tag, which may have moved.
    async fn find_in_registry(
        &self,
        name: &ImageReference,
        digest: &str,
    ) -> Result<(), PullFailure> {
        let Err(failure) = self
            .ask_as(self.pulls.credentials(name), name, digest)
            .await
        else {
            return Ok(());
        };
        let own = credentials_after(failure, name.domain(), &self.config.registries).await?;
        self.ask_as(Some(own), name, digest).await
    }

    async fn ask_as(
        &self,
        credentials: Option<RegistryCredentials>,
        name: &ImageReference,
        digest: &str,
    ) -> Result<(), PullFailure> {
        let repository = Repository::new(&self.config.registries, name, credentials.as_ref())?;
        for version in [digest].into_iter().chain(name.tag()) {
            // HEAD does not count against Docker Hub's rate limit, but not every server has it.
            if repository.digest(version).await?.is_none() {
                repository.manifest(version).await?;
            }
        }
        Ok(())
    }

    /// Removes the name of an image, unless that was used while its registry was asked.
    async fn collect_image(&self, image: &Image, used_at: Timestamp) -> Result<bool, Error> {
        let (name, image_id) = (image.reference.clone(), image.config_digest.clone());
        // Under this lock a pull notes that the image is used now.
        let _not_pulled = self.images.lock(&name).await;
        let current = self.stored_image(&name).await?;
        if current.is_none_or(|stored| last_used(&stored) != used_at)
            || self.used_images().await?.contains(&image_id)
        {
            return Ok(false);
        }
        tracing::info!(image = %name, last_used = time::rfc3339(used_at), "removing an unused image");
        self.delete_record(&name).await?;
        let left = self.local_images().await?;
        let is_deleted = left.iter().all(|it| it.image.config_digest != image_id);
        self.publish(Event::ImageCollected {
            name,
            image_id,
            is_deleted,
        });
        Ok(true)
    }

    /// The disk that the unpacked images are on: containerd reports where.
    async fn image_disk(&self) -> Result<DiskUse, Error> {
        let snapshotter = self.api.snapshotter(&self.config.snapshotter).await?;
        let root = snapshotter.exports.get("root");
        // Usually the same disk.
        let path = root.map_or_else(|| self.config.state_dir.clone(), PathBuf::from);
        let found = statvfs(&path)
            .map_err(|errno| Error::file("stat the file system of", &path)(errno.into()))?;
        Ok(DiskUse {
            used: found.blocks() - found.blocks_free(),
            available: found.blocks_available(),
        })
    }
}
