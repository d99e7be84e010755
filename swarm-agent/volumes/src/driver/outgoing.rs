//! The bytes of a pass on their way from the job that sends it to the agent's call.

use std::{io::BufWriter, time::Duration};

use swarm_agent_core::volumes::keeper::{CopyError, Event, RequestId};
use swarm_model::agent_call::VolumePass;
use tokio::{
    io::{AsyncReadExt as _, DuplexStream, duplex},
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};
use tokio_util::io::SyncIoBridge;

use super::{Caller, Message};

/// Most bytes in one message. The leader holds a few messages of each transfer.
const CHUNK_BYTES: usize = 64 * 1024;
/// Every byte crosses the leader, which has other work. A move's last pass is not limited.
const MAX_BYTES_PER_SECOND: u64 = 128 << 20;
/// Timers tick in milliseconds, so a short burst is allowed.
const BURST: Duration = Duration::from_millis(50);

/// A pass that this node sends.
#[derive(Debug)]
pub struct OutgoingPass {
    request: RequestId,
    messages: mpsc::UnboundedSender<Message>,
    bytes: DuplexStream,
    /// `None` once the pass has ended.
    result: Option<oneshot::Receiver<Result<(), CopyError>>>,
    /// The earliest time for the next chunk, if the rate is limited.
    due: Option<Instant>,
}

impl OutgoingPass {
    pub(super) fn new(
        request: RequestId,
        pass: &VolumePass,
        messages: mpsc::UnboundedSender<Message>,
    ) -> (Self, Caller) {
        let (writer, bytes) = duplex(4 * CHUNK_BYTES);
        let out = BufWriter::with_capacity(CHUNK_BYTES, SyncIoBridge::new(writer));
        let (reply, result) = oneshot::channel();
        let caller = Caller::Target {
            out: Some(Box::new(out)),
            reply,
        };

        let is_downtime = pass.is_last && pass.cycle == 0;
        let outgoing = Self {
            request,
            messages,
            bytes,
            result: Some(result),
            due: (!is_downtime).then(|| Instant::now() - BURST),
        };
        (outgoing, caller)
    }

    /// The next chunk, or `None` after the last one of a whole pass.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, CopyError> {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = self.bytes.read_buf(&mut chunk).await;
        let length = read.map_err(|error| CopyError::Node(error.to_string()))?;
        if length == 0 {
            if let Some(result) = self.result.take() {
                result.await.unwrap_or(Err(CopyError::Cancelled))?;
            }
            return Ok(None);
        }

        if let Some(due) = &mut self.due {
            let nanos = length as u64 * 1_000_000_000 / MAX_BYTES_PER_SECOND;
            *due = (*due).max(Instant::now() - BURST) + Duration::from_nanos(nanos);
            if *due > Instant::now() {
                sleep_until(*due).await;
            }
        }
        Ok(Some(chunk))
    }
}

impl Drop for OutgoingPass {
    fn drop(&mut self) {
        if self.result.is_some() {
            drop(self.messages.send(Event::Withdrawn(self.request).into()));
        }
    }
}
