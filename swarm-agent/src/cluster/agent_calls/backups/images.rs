//! The images that no registry has. Each is one snapshot, in the layout of the OCI image
//! specification, so `docker load` takes a tar file of it.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use swarm_agent_core::volumes::{keeper::CopyError, room};
use swarm_agent_executor::{BlobSource, BlobStream, ImageReference, PullFailure};
use swarm_executor_base::sys::time::now;
use swarm_model::{
    agent_call::{AgentRequest, ReplyItem},
    id::NodeId,
    types::{LocalImage, Repository, Snapshot},
};
use tokio::{io::AsyncSeekExt as _, runtime::Handle, sync::mpsc, time::timeout};
use tokio_util::io::ReaderStream;

use super::Job;
use crate::restic::ResticError;

const ENTRIES: [&str; 3] = ["blobs", "index.json", "oci-layout"];
const MAX_MANIFEST_BYTES: u64 = 4 << 20;
/// The longest pause of a node that sends a blob.
const READ_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Deserialize)]
struct Manifest {
    config: Descriptor,
    layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    size: u64,
}

/// The directory with a layout.
struct Layout<'a>(&'a Path);

impl Layout<'_> {
    fn blob_path(&self, digest: &str) -> anyhow::Result<PathBuf> {
        let hex = digest
            .strip_prefix("sha256:")
            .filter(|it| hex::decode(it).is_ok());
        Ok(self
            .0
            .join("blobs/sha256")
            .join(hex.context("a digest is not SHA-256")?))
    }

    fn write_index(&self, reference: &str, image: &LocalImage) -> anyhow::Result<()> {
        let manifest = json!({
            "mediaType": image.media_type,
            "digest": image.digest,
            "size": image.size,
            "annotations": {"io.containerd.image.name": ImageReference::parse(reference)?.to_string()},
        });
        let index = json!({"schemaVersion": 2, "manifests": [manifest]});
        fs::write(self.0.join("index.json"), index.to_string())?;
        Ok(fs::write(
            self.0.join("oci-layout"),
            r#"{"imageLayoutVersion":"1.0.0"}"#,
        )?)
    }
}

#[async_trait]
impl BlobSource for Layout<'_> {
    async fn blob(&self, digest: &str, offset: u64) -> Result<BlobStream, PullFailure> {
        let failed = |error: std::io::Error| PullFailure::Source(error.to_string());
        let path = self.blob_path(digest).map_err(|_| PullFailure::NotFound)?;
        let mut file = tokio::fs::File::open(path).await.map_err(failed)?;
        file.seek(std::io::SeekFrom::Start(offset))
            .await
            .map_err(failed)?;
        Ok(ReaderStream::with_capacity(file, 64 << 10)
            .map_err(failed)
            .boxed())
    }
}

impl Job<'_> {
    pub(super) fn save_image(&self, run: u64, reference: &str) -> anyhow::Result<Snapshot> {
        let directory = self.options.volume_disk().temporary()?;
        let layout = Layout(directory.path());
        fs::create_dir_all(directory.path().join("blobs/sha256"))?;
        let copy = self
            .restic
            .monitor
            .cancelled
            .run_until_cancelled(self.copy_image(reference, &layout));
        let space = Handle::current()
            .block_on(copy)
            .ok_or(ResticError::Cancelled)??;
        self.begin(format!("uploading image {reference}"), space);
        let snapshot = Snapshot {
            run,
            time: now(),
            space,
            ..Snapshot::default()
        };
        let repository = self.restic.open(Repository::Images);
        repository.creating(|| repository.list())?;
        repository.upload(
            (directory.path(), &ENTRIES),
            snapshot,
            &[format!("image={reference}")],
        )
    }

    /// Copies an image from the first node that can send it, and returns its size.
    async fn copy_image(&self, reference: &str, layout: &Layout<'_>) -> anyhow::Result<u64> {
        let mut failure = anyhow!("no node that is up has it");
        let request = AgentRequest::FindImage {
            reference: reference.to_owned(),
        };
        let name = ImageReference::parse(reference)?;
        for node in &self.call.sources {
            let found = self.host.leader.connect()?.call(node, &request).await;
            if let Some(ReplyItem::Image(found)) = found.unwrap_or_default().pop()
                && name.digest() == Some(&found.image.digest)
            {
                match self.copy_from(node, reference, &found.image, layout).await {
                    Ok(bytes) => return Ok(bytes),
                    Err(error) => failure = error,
                }
            }
        }
        Err(failure)
    }

    async fn copy_from(
        &self,
        node: &NodeId,
        reference: &str,
        image: &LocalImage,
        layout: &Layout<'_>,
    ) -> anyhow::Result<u64> {
        let top = Descriptor {
            digest: image.digest.clone(),
            size: MAX_MANIFEST_BYTES,
        };
        let size = self.copy_blob(node, reference, &top, layout).await?;
        let manifest: Manifest =
            serde_json::from_slice(&fs::read(layout.blob_path(&top.digest)?)?)?;
        let blobs = || manifest.layers.iter().chain([&manifest.config]);
        let (total, mut done) = (blobs().fold(0, |sum, it| it.size.saturating_add(sum)), 0);
        room::for_backup(total, self.options.volume_disk().usage()?).map_err(CopyError::from)?;
        self.begin(format!("copying image {reference}"), total);
        for blob in blobs() {
            done += self.copy_blob(node, reference, blob, layout).await?;
            self.restic.monitor.advance(done);
        }
        layout.write_index(
            reference,
            &LocalImage {
                size,
                ..image.clone()
            },
        )?;
        Ok(total)
    }

    /// Copies a blob of at most the descriptor's size, verifies it, and returns its size.
    async fn copy_blob(
        &self,
        node: &NodeId,
        reference: &str,
        blob: &Descriptor,
        layout: &Layout<'_>,
    ) -> anyhow::Result<u64> {
        let request = AgentRequest::ReadBlob {
            reference: reference.to_owned(),
            digest: blob.digest.clone(),
            offset: 0,
        };
        let (_keeps_call_open, input) = mpsc::channel(1);
        let mut items = self
            .host
            .leader
            .connect()?
            .open(node, &request, input)
            .await?;
        let mut file = File::create(layout.blob_path(&blob.digest)?)?;
        let (mut sum, mut size) = (Sha256::new(), 0);
        while let Some(ReplyItem::Data(bytes)) = timeout(READ_TIMEOUT, items.try_next()).await??
            && size <= blob.size
        {
            sum.update(&bytes);
            size += bytes.len() as u64;
            file.write_all(&bytes)?;
        }
        let digest = format!("sha256:{}", hex::encode(sum.finalize()));
        ensure!(digest == blob.digest, "node {node} has sent a damaged blob");
        Ok(size)
    }

    pub(super) fn load_image(&self, reference: &str, snapshot: &str) -> anyhow::Result<()> {
        self.begin(format!("fetching image {reference}"), 0);
        let (directory, name) = (
            self.options.volume_disk().temporary()?,
            ImageReference::parse(reference)?,
        );
        self.restic
            .open(Repository::Images)
            .download(snapshot, directory.path())?;
        let (layout, digest) = (
            Layout(directory.path()),
            name.digest().context("the image has no digest")?,
        );
        Handle::current().block_on(self.host.executor.pull_from(reference, digest, &layout))?;
        Ok(())
    }
}
