//! `docker commit`: what a container has changed becomes a layer. That is the upper directory of an
//! overlay file system. For other snapshots, containerd compares the files with those of the image.

use std::fs::{self, File};
use std::io::{BufWriter, Seek as _};
use std::path::PathBuf;

use containerd_client::services::v1::DiffRequest;
use containerd_client::services::v1::snapshots::{
    Info, PrepareSnapshotRequest, StatSnapshotRequest,
};
use containerd_client::types::Mount;
use swarm_agent_images::image::compose::OCI_LAYER;
use swarm_agent_images::registry::Search;
use swarm_executor_base::sys::blocking::blocking;
use tokio::sync::OwnedMutexGuard;

use crate::archive::layer::{Packed, pack_upper};
use crate::containerd::container::rootfs::init_files;
use crate::containerd::container::rootfs::overlay::Overlay;
use crate::containerd::container::unfinished::Unfinished;
use crate::containerd::image::content::{KEEPS_IMAGE, UNCOMPRESSED_LABEL};
use crate::containerd::image::lease::Lease;
use crate::containerd::image::store::Selected;
use crate::containerd::{Engine, joined, tolerate};
use crate::spec::ContainerId;
use crate::{BlobInfo, Error, Image, NewImage};

/// A container's changes, as they were read during its pause.
enum Changes {
    /// An archive that is still to be compressed and stored.
    Packed(File),
    Stored(BlobInfo),
}

impl Engine {
    pub(crate) async fn commit_container(
        &self,
        id: &ContainerId,
        new: &NewImage,
        pause: bool,
    ) -> Result<Image, Error> {
        let snapshotter = self.containers.stored(id).await?.snapshotter;
        let snapshot = self.snapshot_info(&snapshotter, id).await?;
        let base = self.base_image(id, &snapshot).await?;
        let lease = Lease::temporary(&self.api).await?;
        let keep = self
            .api
            .keep(lease.id(), &base.blobs.manifest.digest, "content");
        keep.await?;
        let read = async {
            if let Some(archive) = self.pack_changes(id, lease.id()).await? {
                return Ok(Changes::Packed(archive));
            }
            let diff = self.diff(id, snapshotter, snapshot.parent, lease.id());
            diff.await.map(Changes::Stored)
        };
        let changes = if pause {
            self.while_paused(id, read).await?
        } else {
            read.await?
        };
        let (layer, diff_id) = match changes {
            Changes::Packed(archive) => self.api.ingest_layer(archive, lease.id()).await?,
            Changes::Stored(layer) => {
                let diff_id = self.diff_id(&layer).await?;
                (layer, diff_id)
            }
        };
        let image = self
            .images
            .add_layer(base, layer, &diff_id, new, lease.id())
            .await;
        lease.end(false).await;
        image
    }

    /// A tar archive in a file without a name. `None` if the snapshot has no upper directory with all
    /// changes.
    async fn pack_changes(&self, id: &ContainerId, lease: &str) -> Result<Option<File>, Error> {
        let (mounts, record) = tokio::try_join!(
            self.containers.snapshot_mounts(id),
            self.containers.record(id)
        )?;
        let overlay = Overlay::of(&mounts).filter(|it| it.upper.is_dir());
        let Some(overlay) = overlay.filter(|_| mounts.iter().all(|it| it.r#type == "overlay"))
        else {
            return Ok(None);
        };

        let path = self.config.state_dir.join(format!("commit-{lease}"));
        let pack = move || {
            let mut archive = File::create_new(&path)?;
            fs::remove_file(&path)?;
            let mut out = BufWriter::with_capacity(1 << 18, &archive);
            let omitted = init_files::untouched(&overlay, record.created_at);
            let packed = pack_upper(&overlay.upper, &omitted, &mut out)?;
            out.into_inner()?;
            archive.rewind()?;
            Ok((packed == Packed::Whole).then_some(archive))
        };
        let failed = Error::file(
            "pack the container's changes in",
            self.config.state_dir.clone(),
        );
        joined(tokio::task::spawn_blocking(move || pack().map_err(failed))).await
    }

    async fn diff_id(&self, layer: &BlobInfo) -> Result<String, Error> {
        let info = self.api.content_info(&layer.digest).await?;
        let diff_id = info.and_then(|mut info| info.labels.remove(UNCOMPRESSED_LABEL));
        diff_id.ok_or_else(|| Error::BadResponse {
            call: "diff",
            reason: "the layer has no diff ID".to_owned(),
        })
    }

    async fn snapshot_info(&self, snapshotter: &str, id: &ContainerId) -> Result<Info, Error> {
        let request = self.api.request(StatSnapshotRequest {
            snapshotter: snapshotter.to_owned(),
            key: id.to_string(),
        });
        let stat = self.api.snapshots().stat(request).await;
        let stat = stat.map_err(self.api.failed("snapshot stat"))?;
        Ok(stat.into_inner().info.unwrap_or_default())
    }

    /// The snapshots of releases before 0.3.0 do not keep their image.
    async fn base_image(&self, id: &ContainerId, snapshot: &Info) -> Result<Selected, Error> {
        if let Some(kept) = snapshot.labels.get(KEEPS_IMAGE)
            && let Some(base) = self.images.select(kept, kept, &mut Search::any()).await?
        {
            return Ok(base);
        }
        let image_id = self.containers.record(id).await?.image_id;
        Ok(self.images.find_image(&image_id).await?.selected)
    }

    async fn diff(
        &self,
        id: &ContainerId,
        snapshotter: String,
        parent: String,
        lease: &str,
    ) -> Result<BlobInfo, Error> {
        // The image with the container's init files, which therefore are no difference.
        let base = PrepareSnapshotRequest {
            snapshotter,
            key: format!("base-{lease}"),
            parent,
            ..PrepareSnapshotRequest::default()
        };
        let base = self
            .api
            .snapshots()
            .prepare(self.api.leased(base, lease))
            .await;
        let base = base.map_err(self.api.failed("prepare snapshot"))?;
        let (base, created_at) = (
            base.into_inner().mounts,
            self.containers.record(id).await?.created_at,
        );
        let scratch = self.config.run_dir.join(format!("base-{lease}"));
        blocking(|| init_files::add(&base, &scratch, created_at))?;
        let own = self.containers.snapshot_mounts(id).await?;
        let diff = DiffRequest {
            left: base.into_iter().map(read_only).collect(),
            right: own.into_iter().map(read_only).collect(),
            media_type: format!("{OCI_LAYER}+gzip"),
            r#ref: lease.to_owned(),
            ..DiffRequest::default()
        };
        let diff = self.api.diff().diff(self.api.leased(diff, lease)).await;
        let diff = diff.map_err(self.api.failed("diff"))?;
        let layer = diff.into_inner().diff.unwrap_or_default();
        Ok(BlobInfo {
            media_type: layer.media_type,
            digest: layer.digest,
            size: u64::try_from(layer.size).unwrap_or_default(),
        })
    }

    /// Has a file for each container that a commit has paused.
    fn commits_dir(&self) -> PathBuf {
        self.config.run_dir.join("commits")
    }

    /// A container that does not run, or that its user has paused, stays as it is.
    async fn while_paused<T>(
        &self,
        id: &ContainerId,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let _alone = self.lock_commit(id).await;
        if self.containers.inspect(id).await?.paused {
            return work.await;
        }
        let marker = self.commits_dir().join(id.as_str());
        let marked = fs::create_dir_all(self.commits_dir()).and_then(|()| fs::write(&marker, ""));
        marked.map_err(Error::file("create", &marker))?;
        let result = match self.pause(id).await {
            Ok(()) | Err(Error::NotRunning { .. } | Error::AlreadyPaused { .. }) => work.await,
            Err(error) => Err(error),
        };
        self.end_pause(id).await.and(result)
    }

    pub(in crate::containerd::container) async fn lock_commit(
        &self,
        id: &ContainerId,
    ) -> OwnedMutexGuard<()> {
        self.commits.lock(id.as_str()).await
    }

    pub(in crate::containerd::container) async fn end_pause(
        &self,
        id: &ContainerId,
    ) -> Result<(), Error> {
        match self.resume(id).await {
            Ok(())
            | Err(
                Error::NotPaused { .. } | Error::NotRunning { .. } | Error::NoSuchContainer { .. },
            ) => {}
            Err(error) => {
                self.finish_later(id, Unfinished::Commit, &error);
                return Err(error);
            }
        }
        let marker = self.commits_dir().join(id.as_str());
        fs::remove_file(&marker).map_err(Error::file("remove", marker))
    }

    /// Resumes the containers that an earlier agent was committing when it ended.
    pub(crate) async fn clean_up_commits(&self) {
        let markers = fs::read_dir(self.commits_dir()).into_iter().flatten();
        for marker in markers.flatten() {
            if let Ok(id) = ContainerId::new(marker.file_name().to_string_lossy()) {
                // It is repeated later if a shim hangs.
                drop(tolerate("resume a container", self.end_pause(&id).await));
            }
        }
    }
}

/// The upper directory becomes the highest of the lower ones. A second writable mount would empty
/// the work directory of the container's own.
fn read_only(mut mount: Mount) -> Mount {
    let mut options = mount.options.iter();
    let upper = options.find_map(|it| Some(it.strip_prefix("upperdir=")?.to_owned()));
    let is_for_writing =
        |it: &str| matches!(it.split('=').next(), Some("upperdir" | "workdir" | "rw"));
    mount.options.retain(|option| !is_for_writing(option));
    for option in &mut mount.options {
        if let (Some(upper), Some(lower)) = (&upper, option.strip_prefix("lowerdir=")) {
            *option = format!("lowerdir={upper}:{lower}");
        }
    }
    mount.options.push("ro".to_owned());
    mount
}
