//! Downloads a layer into the content store. containerd keeps what has arrived, so each attempt
//! continues where the last one ended, also that of an earlier pull.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{StreamExt, TryFutureExt};
use swarm_agent_images::registry::{Fault, Retry, Session};

use super::download::Download;
use super::source::Source;
use crate::containerd::image::content::{Blob, WriteError};
use crate::{BlobInfo, BlobStream, PullFailure, PullStep};

/// Bytes of a layer between two reports.
const REPORT_BYTES: u64 = 1 << 20;

impl Download<'_> {
    pub(super) async fn layer(&self, layer: &BlobInfo) -> Result<(), PullFailure> {
        // Images share layers: two pulls of different images must not fetch the same one.
        let _writing = self.store.locks.lock(&layer.digest).await;
        let report = |step| self.report(&layer.digest, step);
        if self.api().has_content(&layer.digest, self.lease).await? {
            report(PullStep::Present);
            return Ok(());
        }
        let blob = Blob::new(&layer.digest, layer.size, HashMap::new());
        let furthest = AtomicU64::new(0);
        let (blob, furthest) = (&blob, &furthest);
        match self.source {
            Source::Registry { repository, .. } => {
                let attempt = |session| {
                    let open = move |offset| Session::blob(session, layer, offset);
                    self.attempt(open, layer, blob, furthest)
                };
                repository.download(attempt).await?;
            }
            Source::Other(source) => {
                let open = |offset| source.blob(&layer.digest, offset).err_into();
                let attempt = self.attempt(open, layer, blob, furthest);
                attempt.await.map_err(|fault| fault.failure)?;
            }
        }
        report(PullStep::Downloaded);
        Ok(())
    }

    /// `furthest` is the most that any attempt had of the layer. Only getting beyond it is
    /// progress, or a layer that arrives damaged each time would be downloaded for ever.
    async fn attempt<F: Future<Output = Result<BlobStream, Fault>>>(
        &self,
        open: impl FnOnce(u64) -> F,
        layer: &BlobInfo,
        blob: &Blob,
        furthest: &AtomicU64,
    ) -> Result<(), Fault> {
        let offset = self.api().written(blob).await.map_err(PullFailure::from)?;
        let before = furthest.fetch_max(offset, Ordering::Relaxed).max(offset);
        let (mut done_bytes, total_bytes) = (offset, layer.size);
        let body = open(offset).await?.map(|chunk| {
            let (chunk, reports) = (chunk?, done_bytes / REPORT_BYTES);
            done_bytes += chunk.len() as u64;
            if done_bytes > total_bytes {
                return Err(self
                    .source
                    .bad_layer(&layer.digest, "exceeds its stated size"));
            }
            furthest.fetch_max(done_bytes, Ordering::Relaxed);
            if done_bytes / REPORT_BYTES > reports {
                if let Source::Registry { repository, .. } = self.source {
                    repository.note_progress();
                }
                let step = PullStep::Downloading {
                    done_bytes,
                    total_bytes,
                };
                self.report(&layer.digest, step);
            }
            Ok(chunk)
        });
        let api = self.api();
        let written = api.write_content(blob, self.lease, offset, body.boxed());
        let Err(error) = written.await else {
            return Ok(());
        };
        let has_progressed = furthest.load(Ordering::Relaxed) > before;
        Err(self.fault(layer, error, offset > 0, has_progressed))
    }

    fn fault(&self, layer: &BlobInfo, error: WriteError, resumed: bool, progress: bool) -> Fault {
        let about = |problem: &str| self.source.bad_layer(&layer.digest, problem);
        let (failure, retry) = match error {
            WriteError::Source(failure @ PullFailure::Unavailable { .. }) if progress => {
                (failure, Retry::Resume)
            }
            WriteError::Source(failure) => return failure.into(),
            WriteError::Store(error) => return PullFailure::from(error).into(),
            WriteError::Busy => (about("is being written by another pull"), Retry::Backoff),
            // The damage may be in the part that was here before.
            WriteError::Damaged if resumed => (about("does not match its digest"), Retry::Backoff),
            WriteError::Damaged => (about("does not match its digest"), Retry::Never),
        };
        Fault { failure, retry }
    }
}
