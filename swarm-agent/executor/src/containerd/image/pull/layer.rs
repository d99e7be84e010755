//! Downloads a layer into the content store. containerd keeps what has arrived, so each attempt
//! continues where the last one ended, also that of an earlier pull.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{StreamExt, TryStreamExt};

use super::download::Download;
use crate::containerd::image::content::{Blob, WriteError};
use crate::registry::{Descriptor, Fault, Retry, Session};
use crate::{PullFailure, PullStep};

/// Bytes of a layer between two reports.
const REPORT_BYTES: u64 = 1 << 20;

impl Download<'_> {
    pub(super) async fn layer(&self, layer: &Descriptor, diff_id: &str) -> Result<(), PullFailure> {
        // Images share layers: two pulls of different images must not fetch the same one.
        let _writing = self.engine.images.lock(&layer.digest).await;
        let report = |step| self.engine.report(self.image, &layer.digest, step);
        if self.api().has_content(&layer.digest, self.lease).await? {
            report(PullStep::Present);
            return Ok(());
        }
        let labels = HashMap::from([("containerd.io/uncompressed".to_owned(), diff_id.to_owned())]);
        let blob = Blob::new(&layer.digest, layer.size, labels);
        let furthest = AtomicU64::new(0);
        let attempt = |session| self.attempt(session, layer, &blob, &furthest);
        self.repository.download(attempt).await?;
        report(PullStep::Downloaded);
        Ok(())
    }

    /// `furthest` is the most that any attempt had of the layer. Only getting beyond it is
    /// progress, or a layer that arrives damaged each time would be downloaded for ever.
    async fn attempt(
        &self,
        session: &Session,
        layer: &Descriptor,
        blob: &Blob,
        furthest: &AtomicU64,
    ) -> Result<(), Fault> {
        let offset = self.api().written(blob).await.map_err(PullFailure::from)?;
        let before = furthest.fetch_max(offset, Ordering::Relaxed).max(offset);
        let (mut done_bytes, total_bytes) = (offset, layer.size);
        let body = session.blob(layer, offset).await?.inspect_ok(|chunk| {
            let reports = done_bytes / REPORT_BYTES;
            done_bytes += chunk.len() as u64;
            furthest.fetch_max(done_bytes, Ordering::Relaxed);
            if done_bytes / REPORT_BYTES > reports {
                let step = PullStep::Downloading {
                    done_bytes,
                    total_bytes,
                };
                self.engine.report(self.image, &layer.digest, step);
            }
        });
        let api = self.api();
        let written = api.write_content(blob, self.lease, offset, body.boxed());
        let Err(error) = written.await else {
            return Ok(());
        };
        let has_progressed = furthest.load(Ordering::Relaxed) > before;
        Err(self.fault(layer, error, offset > 0, has_progressed))
    }

    fn fault(&self, layer: &Descriptor, error: WriteError, resumed: bool, progress: bool) -> Fault {
        let about = |problem: &str| PullFailure::Registry {
            registry: self.image.domain().to_owned(),
            reason: format!("layer {} {problem}", layer.digest),
        };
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
