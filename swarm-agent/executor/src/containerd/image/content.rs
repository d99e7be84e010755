//! containerd's content store: blobs by digest, written under a lease.

use std::collections::HashMap;
use std::pin::pin;

use bytes::Bytes;
use containerd_client::services::v1::{
    AbortRequest, AddResourceRequest, Info, InfoRequest, ReadContentRequest, Resource,
    StatusRequest, UpdateRequest, WriteAction, WriteContentRequest,
};
use containerd_client::types;
use futures::future::{Either, select};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use prost_types::FieldMask;
use swarm_agent_images::image::sha256_digest;
use swarm_agent_images::registry::{Content, MAX_BYTES, Manifest};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::ImageStore;
use crate::containerd::client::{Api, unless_missing};
use crate::{BlobInfo, BlobStream, Error, PullFailure};

/// On a layer: its diff ID.
pub(crate) const UNCOMPRESSED_LABEL: &str = "containerd.io/uncompressed";
/// containerd's garbage collector keeps the blob that a label with this prefix names.
const KEEPS_CONTENT: &str = "containerd.io/gc.ref.content";
/// On a container's snapshot: the manifest of its image.
pub(crate) const KEEPS_IMAGE: &str = "containerd.io/gc.ref.content.image";

pub(super) fn descriptor(blob: &BlobInfo) -> types::Descriptor {
    types::Descriptor {
        media_type: blob.media_type.clone(),
        digest: blob.digest.clone(),
        size: i64::try_from(blob.size).unwrap_or(i64::MAX),
        ..types::Descriptor::default()
    }
}

/// A manifest keeps its configuration and its layers, an index its entries.
pub(super) fn manifest_labels(manifest: &Manifest) -> HashMap<String, String> {
    let (kind, blobs, config) = match &manifest.content {
        Content::Image(image) => ("l", &image.layers, Some(&image.config)),
        Content::Index(entries) => ("m", entries, None),
    };
    let numbered = blobs.iter().enumerate();
    let named = numbered.map(|(index, blob)| (format!("{kind}.{index}"), blob));
    let all = named.chain(config.map(|blob| ("config".to_owned(), blob)));
    all.map(|(name, blob)| (format!("{KEEPS_CONTENT}.{name}"), blob.digest.clone()))
        .collect()
}

/// A blob to store.
#[derive(Clone, Debug)]
pub(crate) struct Blob {
    digest: String,
    size_bytes: u64,
    /// Read by containerd's garbage collector, and by other users of the store.
    labels: HashMap<String, String>,
}

impl Blob {
    pub(crate) fn new(digest: &str, size_bytes: u64, labels: HashMap<String, String>) -> Self {
        Self {
            digest: digest.to_owned(),
            size_bytes,
            labels,
        }
    }

    /// The name of its unfinished write, which containerd calls an ingest.
    fn ingest(&self) -> String {
        format!("swarm-{}", self.digest)
    }
}

type Chunks<'a> = BoxStream<'a, Result<Bytes, PullFailure>>;

/// Why a blob is not complete.
#[derive(Debug)]
pub(crate) enum WriteError {
    /// What was written stays.
    Source(PullFailure),
    /// containerd has not yet noticed the end of a cancelled write.
    Busy,
    /// The bytes do not have the blob's digest or size, and were discarded.
    Damaged,
    Store(Error),
}

impl ImageStore {
    /// Stores a small blob, or adds the labels to the one that is there. Returns its digest.
    pub(super) async fn store_bytes(
        &self,
        bytes: &[u8],
        labels: HashMap<String, String>,
        lease: &str,
    ) -> Result<String, Error> {
        let digest = sha256_digest(bytes);
        let blob = Blob::new(&digest, bytes.len() as u64, labels);
        let _writing = self.locks.lock(&digest).await;
        if self.api.has_content(&digest, lease).await? {
            return self.api.add_labels(&blob).await.map(|()| digest);
        }
        let body = stream::iter([Ok(bytes.to_vec().into())]).boxed();
        match self.api.write_content(&blob, lease, 0, body).await {
            Ok(()) => Ok(digest),
            Err(WriteError::Store(error)) => Err(error),
            Err(WriteError::Source(_) | WriteError::Busy | WriteError::Damaged) => {
                Err(Error::BadResponse {
                    call: "write content",
                    reason: format!("{digest} was not accepted"),
                })
            }
        }
    }
}

impl Api {
    /// `None` if the blob is not in the store.
    pub(crate) async fn content_info(&self, digest: &str) -> Result<Option<Info>, Error> {
        let request = self.request(InfoRequest {
            digest: digest.to_owned(),
        });
        let info = unless_missing(self.content().info(request).await)
            .map_err(self.failed("content info"))?;
        Ok(info.and_then(|response| response.into_inner().info))
    }

    /// A blob from `offset` on.
    pub(crate) async fn stream_content(
        &self,
        digest: &str,
        offset: u64,
    ) -> Result<BlobStream, Error> {
        let request = self.request(ReadContentRequest {
            digest: digest.to_owned(),
            offset: i64::try_from(offset).unwrap_or(i64::MAX),
            size: 0,
        });
        let api = self.on_own_connection().await?;
        let response = api.content().read(request).await;
        let messages = response.map_err(self.failed("read content"))?.into_inner();
        let chunks = messages.map(move |message| match message {
            Ok(chunk) => Ok(chunk.data.into()),
            Err(status) => Err(api.failed("read content")(status).into()),
        });
        Ok(chunks.boxed())
    }

    /// Whether the blob is in the store. If it is, it is added to the lease, so that it stays.
    pub(crate) async fn has_content(&self, digest: &str, lease: &str) -> Result<bool, Error> {
        let info = self.content_info(digest).await?;
        if info.is_some() {
            self.keep(lease, digest, "content").await?;
        }
        Ok(info.is_some())
    }

    /// Adds a blob's labels to those that it has in the store.
    pub(crate) async fn add_labels(&self, blob: &Blob) -> Result<(), Error> {
        // An empty mask would replace all labels.
        if blob.labels.is_empty() {
            return Ok(());
        }
        let paths = blob.labels.keys().map(|key| format!("labels.{key}"));
        let request = self.request(UpdateRequest {
            info: Some(Info {
                digest: blob.digest.clone(),
                labels: blob.labels.clone(),
                ..Info::default()
            }),
            update_mask: Some(FieldMask {
                paths: paths.collect(),
            }),
        });
        let updated = self.content().update(request).await;
        updated.map(drop).map_err(self.failed("label content"))
    }

    pub(crate) async fn keep(&self, lease: &str, id: &str, kind: &str) -> Result<(), Error> {
        let resource = Resource {
            id: id.to_owned(),
            r#type: kind.to_owned(),
        };
        let request = AddResourceRequest {
            id: lease.to_owned(),
            resource: Some(resource),
        };
        self.leases()
            .add_resource(self.request(request))
            .await
            .map_err(self.failed("add to lease"))?;
        Ok(())
    }

    /// The whole blob; `None` if it is not in the store. Only for small blobs: manifests and
    /// configurations.
    pub(crate) async fn read_content(&self, digest: &str) -> Result<Option<Vec<u8>>, Error> {
        let request = ReadContentRequest {
            digest: digest.to_owned(),
            offset: 0,
            size: 0,
        };
        let response = unless_missing(self.content().read(self.request(request)).await)
            .map_err(self.failed("read content"))?;
        let Some(response) = response else {
            return Ok(None);
        };
        let mut stream = response.into_inner();
        let mut bytes = Vec::new();
        loop {
            let message =
                unless_missing(stream.message().await).map_err(self.failed("read content"))?;
            match message {
                Some(Some(_)) if bytes.len() > MAX_BYTES => {
                    return Err(Error::BadResponse {
                        call: "read content",
                        reason: format!("{digest} is longer than {MAX_BYTES} bytes"),
                    });
                }
                Some(Some(chunk)) => bytes.extend_from_slice(&chunk.data),
                Some(None) => return Ok(Some(bytes)),
                None => return Ok(None),
            }
        }
    }

    /// How many bytes of the blob an unfinished write has left.
    pub(crate) async fn written(&self, blob: &Blob) -> Result<u64, Error> {
        let r#ref = blob.ingest();
        let status = self
            .content()
            .status(self.request(StatusRequest { r#ref }))
            .await;
        let status = unless_missing(status).map_err(self.failed("content status"))?;
        let status = status.and_then(|response| response.into_inner().status);
        Ok(status.map_or(0, |status| u64::try_from(status.offset).unwrap_or(0)))
    }

    /// Writes a blob from `offset` on and commits it; containerd checks its size and digest.
    /// Succeeds as well if the blob is there already.
    pub(crate) async fn write_content(
        &self,
        blob: &Blob,
        lease: &str,
        offset: u64,
        body: Chunks<'_>,
    ) -> Result<(), WriteError> {
        // The connection's task owns the stream of requests. Fed through a channel, it ends when
        // this future is dropped.
        let (requests, receiver) = mpsc::channel(1);
        let feeding = pin!(feed(blob, offset, body, requests));
        let (fed, sent) = match select(feeding, pin!(self.send(receiver, lease))).await {
            Either::Left((fed, sending)) => (fed, sending.await),
            Either::Right((sent, _)) => (Ok(()), sent),
        };
        let status = match sent {
            Ok(()) => return fed.map_err(WriteError::Source),
            Err(status) if status.code() == Code::AlreadyExists => return Ok(()),
            Err(status) if status.message().contains("locked") => return Err(WriteError::Busy),
            // What was written stays for the next attempt.
            Err(status) if status.code() == Code::DeadlineExceeded => {
                return Err(WriteError::Store(self.failed("write content")(status)));
            }
            Err(status) => status,
        };
        let r#ref = blob.ingest();
        let aborted = self
            .content()
            .abort(self.request(AbortRequest { r#ref }))
            .await;
        if let Err(status) = unless_missing(aborted) {
            tracing::warn!(blob = %blob.digest, %status, "cannot discard an unfinished write");
        }
        if matches!(status.code(), Code::FailedPrecondition | Code::OutOfRange) {
            return Err(WriteError::Damaged);
        }
        Err(WriteError::Store(self.failed("write content")(status)))
    }

    pub(super) async fn send(
        &self,
        requests: mpsc::Receiver<WriteContentRequest>,
        lease: &str,
    ) -> Result<(), Status> {
        let requests = self.leased(ReceiverStream::new(requests), lease);
        let mut responses = self.content().write(requests).await?.into_inner();
        while responses.message().await?.is_some() {}
        Ok(())
    }
}

/// WRITE for every chunk, COMMIT at the end; after a broken body there is no COMMIT.
async fn feed(
    blob: &Blob,
    mut offset: u64,
    mut body: Chunks<'_>,
    requests: mpsc::Sender<WriteContentRequest>,
) -> Result<(), PullFailure> {
    let request = |action: WriteAction, offset: u64| WriteContentRequest {
        action: action.into(),
        r#ref: blob.ingest(),
        total: i64::try_from(blob.size_bytes).unwrap_or(i64::MAX),
        expected: blob.digest.clone(),
        offset: i64::try_from(offset).unwrap_or(i64::MAX),
        ..WriteContentRequest::default()
    };
    let mut next = request(WriteAction::Stat, offset);
    // If containerd stops reading, its response has the reason.
    while requests.send(next).await.is_ok() {
        let Some(chunk) = body.try_next().await? else {
            let mut commit = request(WriteAction::Commit, offset);
            commit.labels.clone_from(&blob.labels);
            drop(requests.send(commit).await);
            break;
        };
        next = request(WriteAction::Write, offset);
        next.data = chunk.to_vec();
        offset += chunk.len() as u64;
    }
    Ok(())
}
