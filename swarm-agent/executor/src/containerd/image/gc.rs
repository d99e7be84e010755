//! Garbage collection: removes long-unused images when their disk fills. An image stays unless
//! its registry confirms that it still has it, because this node may have the last copy.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use swarm_agent_images::image::retention::{DiskUse, ImageUse};
use swarm_agent_images::registry::{Repository, credentials_after};
use swarm_executor_base::sys::time;
use tokio::time::timeout;

use super::ImageStore;
use super::records::{is_dangling, last_used};
use crate::{Error, Event, Image, ImageReference, PullFailure, RegistryCredentials, Timestamp};

const CHECK_INTERVAL: Duration = Duration::from_mins(10);

/// The IDs of the images that containers have, or why they are unknown.
type UsedImages = Result<BTreeSet<String>, Error>;

impl ImageStore {
    /// Collects garbage until it is aborted.
    pub(crate) async fn run_gc<F: Future<Output = UsedImages>>(&self, used_images: impl Fn() -> F) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.collect_garbage(time::now(), &used_images).await {
                tracing::warn!(finding = "retry", %error, "cannot garbage-collect unused images");
            }
        }
    }

    /// Returns the names of the removed images. `used_images` is called again before each
    /// removal.
    pub(crate) async fn collect_garbage<F: Future<Output = UsedImages>>(
        &self,
        now: Timestamp,
        used_images: impl Fn() -> F,
    ) -> Result<Vec<String>, Error> {
        let retention = self.config.images;
        let disk = self.image_disk().await?;
        if !retention.is_above_threshold(disk) {
            return Ok(Vec::new());
        }

        let images = self.local_images().await?;
        // After the images, so that a container of any of them is seen.
        let used = used_images().await?;
        let uses = images.iter().map(|local| ImageUse {
            in_use: used.contains(&local.image.config_digest),
            pullable: local.image.pullable && !is_dangling(&local.stored.name),
            last_used: last_used(&local.stored),
            name: local.stored.name.clone(),
        });

        let mut removed = Vec::new();
        let mut down = BTreeSet::new();
        for unused in retention.removable(uses.collect(), disk, now) {
            let local = images.iter().find(|local| local.stored.name == unused.name);
            if let Some(local) = local
                && self.can_pull_again(&local.image, &mut down).await
                && self
                    .collect_image(&local.image, unused.last_used, &used_images)
                    .await?
            {
                removed.push(unused.name);
            }
        }
        Ok(removed)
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
    async fn collect_image<F: Future<Output = UsedImages>>(
        &self,
        image: &Image,
        used_at: Timestamp,
        used_images: impl Fn() -> F,
    ) -> Result<bool, Error> {
        let name = image.reference.clone();
        let image_id = image.config_digest.clone();

        // Under this lock a pull notes that the image is used now.
        let _not_pulled = self.locks.lock(&name).await;
        let current = self.stored_image(&name).await?;
        if current.is_none_or(|stored| last_used(&stored) != used_at)
            || used_images().await?.contains(&image_id)
        {
            return Ok(false);
        }

        tracing::info!(image = %name, last_used = time::rfc3339(used_at), "removing an unused image");
        self.delete_record(&name).await?;

        let left = self.local_images().await?;
        let is_deleted = left
            .iter()
            .all(|local| local.image.config_digest != image_id);
        self.events.publish(Event::ImageCollected {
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
