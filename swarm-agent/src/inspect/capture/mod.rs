//! A capture on this node, for `swarm-agent datapath capture` and for a manager's call. `selection`
//! keeps the programs' filter up to date, and `reader` makes batches of their frames.
//!
//! The only queue is the kernel's ring buffer, so a slow receiver loses frames and costs no memory.

mod reader;
mod selection;

use std::{pin::Pin, sync::Arc, time::Duration};

use swarm_abi::maps::MAX_SNAP_LEN;
use swarm_agent_datapath::{DataPathError, inspect::capture};
use swarm_api::traffic::pcapng;
use swarm_model::agent_call::CaptureBatch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

pub(crate) use self::selection::{Selection, Target};
use self::{
    reader::{Reader, empty_batch},
    selection::Updater,
};
use crate::config::Options;

/// How long a receiver may block before the capture pauses. While it is on, all packets take the
/// slow path, and no other trace or capture can begin.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the previous capture may take to end: its cancellation may still be on the way.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

const _: () = assert!(MAX_SNAP_LEN == pcapng::MAX_SNAP_LEN);

/// A capture that is on until it is dropped.
pub(crate) struct Capture {
    updater: Updater,
    reader: Reader,
}

impl Capture {
    /// Fails while another trace or capture runs.
    pub(crate) async fn open(options: Arc<Options>, selection: Selection) -> anyhow::Result<Self> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        let (filter, frames) = loop {
            match capture::open(&options.bpffs, selection.settings()) {
                Err(DataPathError::Watched) if Instant::now() < deadline => {}
                opened => break opened?,
            }
            sleep(LOCK_TIMEOUT / 20).await;
        };
        Ok(Self {
            reader: Reader::new(frames)?,
            updater: Updater::start(options, selection, filter).await?,
        })
    }

    /// Sends batches until `stop`, and then the frames that are still buffered.
    pub(crate) async fn forward<F: Future<Output = anyhow::Result<()>>>(
        mut self,
        stop: &CancellationToken,
        mut send: impl FnMut(CaptureBatch) -> F,
    ) -> anyhow::Result<()> {
        let mut pause = Duration::ZERO;
        loop {
            let first = CaptureBatch {
                pause,
                ..empty_batch()
            };
            let stalled = tokio::select! {
                stalled = pump(&mut self.reader, first, stop, &mut send) => stalled?,
                Err(error) = self.updater.follow() => return Err(error),
            };
            let (options, selection) = self.updater.end();
            let (rest, closed) = (self.reader.close()?, Instant::now());
            if let Some(sending) = stalled {
                sending.await?;
            }
            for batch in rest {
                send(batch).await?;
            }
            if stop.is_cancelled() {
                return Ok(());
            }
            self = Self::open(options, selection).await?;
            pause = closed.elapsed();
        }
    }
}

/// Sends batches until `stop`, or until one stalls. Returns the unfinished send.
async fn pump<F: Future<Output = anyhow::Result<()>>>(
    reader: &mut Reader,
    mut batch: CaptureBatch,
    stop: &CancellationToken,
    send: &mut impl FnMut(CaptureBatch) -> F,
) -> anyhow::Result<Option<Pin<Box<F>>>> {
    loop {
        let mut sending = Box::pin(send(batch));
        match timeout(STALL_TIMEOUT, &mut sending).await {
            Ok(sent) => sent?,
            Err(_elapsed) => return Ok(Some(sending)),
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(None),
            next = reader.next() => batch = next?,
        }
    }
}
