//! Where a pull gets its blobs.

use futures::TryStreamExt;
use swarm_agent_images::registry::{Descriptor, MAX_BYTES, Manifest, Repository, verify};

use crate::{BlobSource, PullFailure};

#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Registry {
        repository: &'a Repository,
        /// For messages.
        name: &'a str,
    },
    Other(&'a dyn BlobSource),
}

impl Source<'_> {
    pub(super) async fn manifest(self, digest: &str) -> Result<Manifest, PullFailure> {
        match self {
            Self::Registry { repository, .. } => repository.manifest(digest).await,
            Self::Other(source) => Manifest::parse(read(source, "manifest", digest).await?),
        }
    }

    pub(super) async fn config(self, blob: &Descriptor) -> Result<Vec<u8>, PullFailure> {
        match self {
            Self::Registry { repository, .. } => repository.config(blob).await,
            Self::Other(source) => read(source, "image configuration", &blob.digest).await,
        }
    }

    /// The failure for a layer that has a problem.
    pub(super) fn bad_layer(self, digest: &str, problem: &str) -> PullFailure {
        match self {
            Self::Registry { name, .. } => PullFailure::Registry {
                registry: name.to_owned(),
                reason: format!("layer {digest} {problem}"),
            },
            Self::Other(_) => PullFailure::Malformed {
                what: "layer",
                reason: format!("{digest} {problem}"),
            },
        }
    }
}

/// A small blob, checked against its digest.
async fn read(
    source: &dyn BlobSource,
    what: &'static str,
    digest: &str,
) -> Result<Vec<u8>, PullFailure> {
    let (mut chunks, mut bytes) = (source.blob(digest, 0).await?, Vec::new());
    while let Some(chunk) = chunks.try_next().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_BYTES {
            let reason = format!("longer than {MAX_BYTES} bytes");
            return Err(PullFailure::Malformed { what, reason });
        }
    }
    verify(what, &bytes, digest).map(|()| bytes)
}
