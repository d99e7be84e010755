//! Garbage collection: removes long-unused images when their disk fills.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::statvfs::statvfs;

use super::records::last_used;
use crate::containerd::Engine;
use crate::image::retention::{DiskUse, ImageUse};
use crate::{Error, Timestamp, sys::time};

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
        let containers = self.list().await?.into_iter();
        let used: BTreeSet<String> = containers.map(|container| container.image_id).collect();
        let images = images.into_iter().map(|local| ImageUse {
            in_use: used.contains(&local.image.config_digest),
            pullable: local.image.pullable,
            last_used: last_used(&local.stored),
            name: local.stored.name,
        });
        let mut removed = Vec::new();
        for image in retention.removable(images.collect(), disk, now) {
            // Under this lock a pull notes that the image is used now.
            let _not_pulled = self.images.lock(&image.name).await;
            let current = self.stored_image(&image.name).await?;
            if current.is_some_and(|stored| last_used(&stored) == image.last_used) {
                tracing::info!(image = %image.name, last_used = time::rfc3339(image.last_used), "removing an unused image");
                self.delete_record(&image.name).await?;
                removed.push(image.name);
            }
        }
        Ok(removed)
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
