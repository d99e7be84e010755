//! Unpacks layers into snapshots, one on top of the other. A state is named by its chain ID, so
//! images share what they have in common, and a state that exists is never unpacked again.

use std::io;
use std::path::{Path, PathBuf};

use containerd_client::services::v1::ApplyRequest;
use containerd_client::services::v1::snapshots::{
    CommitSnapshotRequest, PrepareSnapshotRequest, RemoveSnapshotRequest, StatSnapshotRequest,
};
use containerd_client::types::Mount;
use swarm_agent_images::image::chain_ids;
use tonic::Code;

use super::ImageStore;
use super::content::{Blob, UNCOMPRESSED_LABEL, descriptor};
use super::lease::Lease;
use super::store::{LocalImage, Selected, unusable};
use super::sync::sync_layer;
use crate::containerd::client::unless_missing;
use crate::containerd::joined;
use crate::{BlobInfo, Error};

pub(crate) const EXTRACT_PREFIX: &str = "extract-";

impl ImageStore {
    /// Finds an image, and unpacks it if a builder or another snapshotter has left that undone.
    pub(crate) async fn runnable_image(&self, reference: &str) -> Result<LocalImage, Error> {
        let image = self.find_image(reference).await?;
        if !image.top_snapshot.is_empty() && !self.has_snapshot(&image.top_snapshot).await? {
            let lease = Lease::temporary(&self.api).await?;
            self.unpack(&image.selected, lease.id(), &|_| {}).await?;
        }
        Ok(image)
    }

    /// Calls `unpacked` with the digest of each layer. The image's configuration keeps the result.
    pub(super) async fn unpack(
        &self,
        image: &Selected,
        lease: &str,
        unpacked: &(dyn Fn(&str) + Sync),
    ) -> Result<(), Error> {
        let (id, layers) = (&image.blobs.config.digest, &image.blobs.layers);
        let config = image.parse_config();
        let config = config.map_err(|reason| unusable(id, &reason))?;
        let chain = chain_ids(config.diff_ids());
        let mut parent = "";
        for ((layer, diff_id), name) in layers.iter().zip(config.diff_ids()).zip(&chain) {
            let _unpacking = self.locks.lock(name).await;
            if self.has_snapshot(name).await? {
                let kind = format!("snapshots/{}", self.config.snapshotter);
                self.api.keep(lease, name, &kind).await?;
            } else {
                self.unpack_layer(layer, diff_id, parent, name, lease)
                    .await?;
            }
            unpacked(&layer.digest);
            parent = name;
        }
        let label = format!("containerd.io/gc.ref.snapshot.{}", self.config.snapshotter);
        let labels = chain.last().map(|top| (label, top.clone()));
        let config = Blob::new(id, image.blobs.config.size, labels.into_iter().collect());
        self.api.add_labels(&config).await
    }

    pub(crate) async fn has_snapshot(&self, key: &str) -> Result<bool, Error> {
        let snapshotter = self.config.snapshotter.clone();
        let request = StatSnapshotRequest {
            snapshotter,
            key: key.to_owned(),
        };
        let stat = unless_missing(self.api.snapshots().stat(self.api.request(request)).await)
            .map_err(self.api.failed("snapshot stat"))?;
        Ok(stat.is_some())
    }

    async fn unpack_layer(
        &self,
        layer: &BlobInfo,
        diff_id: &str,
        parent: &str,
        name: &str,
        lease: &str,
    ) -> Result<(), Error> {
        let key = format!("{EXTRACT_PREFIX}{lease}-{name}");
        let applied = self.apply(layer, diff_id, parent, &key, lease).await;
        let committed = match applied {
            Ok(()) => self.commit(&key, name, lease).await,
            Err(error) => Err(error),
        };
        if committed.is_err() {
            self.remove_snapshot(&self.config.snapshotter, &key).await?;
        }
        committed
    }

    async fn apply(
        &self,
        layer: &BlobInfo,
        diff_id: &str,
        parent: &str,
        key: &str,
        lease: &str,
    ) -> Result<(), Error> {
        let mounts = self.prepare(parent, key, lease).await?;
        let directory = writable_directory(&mounts);
        let apply = ApplyRequest {
            diff: Some(descriptor(layer)),
            mounts,
            // It would flush the whole file system.
            sync_fs: directory.is_none(),
            ..ApplyRequest::default()
        };
        let applied = self.api.diff().apply(self.api.leased(apply, lease)).await;
        let applied = applied.map_err(self.api.failed("unpack layer"))?;
        let applied = applied.into_inner().applied.unwrap_or_default();
        if applied.digest == diff_id {
            // Only now, because containerd and BuildKit trust the label instead of the content.
            let labels = [(UNCOMPRESSED_LABEL.to_owned(), applied.digest)];
            let verified = Blob::new(&layer.digest, layer.size, labels.into());
            self.api.add_labels(&verified).await?;
            // containerd records a layer as complete while its files are only in the page cache,
            // and after a power cut they are empty for good.
            return sync_with(directory, sync_layer).await;
        }
        let (layer, found) = (&layer.digest, applied.digest);
        Err(Error::BadResponse {
            call: "unpack layer",
            reason: format!("layer {layer} has content {found}, not {diff_id}"),
        })
    }

    /// A writable snapshot on top of `parent`.
    async fn prepare(&self, parent: &str, key: &str, lease: &str) -> Result<Vec<Mount>, Error> {
        let prepare = PrepareSnapshotRequest {
            snapshotter: self.config.snapshotter.clone(),
            key: key.to_owned(),
            parent: parent.to_owned(),
            ..PrepareSnapshotRequest::default()
        };
        let prepared = self
            .api
            .snapshots()
            .prepare(self.api.leased(prepare, lease))
            .await
            .map_err(self.api.failed("prepare snapshot"))?;
        Ok(prepared.into_inner().mounts)
    }

    async fn commit(&self, key: &str, name: &str, lease: &str) -> Result<(), Error> {
        let commit = CommitSnapshotRequest {
            snapshotter: self.config.snapshotter.clone(),
            name: name.to_owned(),
            key: key.to_owned(),
            ..CommitSnapshotRequest::default()
        };
        match self
            .api
            .snapshots()
            .commit(self.api.leased(commit, lease))
            .await
        {
            Ok(_) => Ok(()),
            Err(status) if status.code() == Code::AlreadyExists => {
                self.remove_snapshot(&self.config.snapshotter, key).await
            }
            Err(status) => Err(self.api.failed("commit snapshot")(status)),
        }
    }

    /// Succeeds as well if there is no such snapshot.
    pub(crate) async fn remove_snapshot(&self, snapshotter: &str, key: &str) -> Result<(), Error> {
        let request = RemoveSnapshotRequest {
            snapshotter: snapshotter.to_owned(),
            key: key.to_owned(),
        };
        unless_missing(self.api.snapshots().remove(self.api.request(request)).await)
            .map_err(self.api.failed("remove snapshot"))?;
        Ok(())
    }
}

/// Where the files of a snapshot go, if that is a directory which this process can see.
fn writable_directory(mounts: &[Mount]) -> Option<PathBuf> {
    let mount = mounts.first()?;
    let mut options = mount.options.iter();
    let upper = options.find_map(|option| option.strip_prefix("upperdir="));
    Some(PathBuf::from(upper.unwrap_or(&mount.source)))
        .filter(|path| path.is_absolute() && path.is_dir())
}

/// Has a thread sync a directory, if this process can see one.
pub(super) async fn sync_with(
    directory: Option<PathBuf>,
    sync: fn(&Path) -> io::Result<()>,
) -> Result<(), Error> {
    let Some(directory) = directory else {
        return Ok(());
    };
    let sync = move || sync(&directory).map_err(Error::file("sync", &directory));
    joined(tokio::task::spawn_blocking(sync)).await
}
