//! Makes batches of the frames in the programs' ring buffer.

use std::{
    os::fd::{AsFd as _, OwnedFd},
    time::Duration,
};

use nix::time::{ClockId, clock_gettime};
use swarm_abi::verdict::Program;
use swarm_agent_datapath::inspect::capture::Frames;
use swarm_model::{
    agent_call::{CaptureBatch, CapturedFrame},
    time::Timestamp,
};
use swarm_proto::now;
use tokio::{
    io::{Interest, unix::AsyncFd},
    time::{Instant, timeout},
};

/// The size at which a batch is complete.
const BATCH_BYTES: usize = 64 * 1024;
/// The least time between two reports of losses, each of which becomes a warning.
const LOSS_PERIOD: Duration = Duration::from_secs(1);
/// The time after which an idle capture sends an empty batch.
const HEARTBEAT: Duration = Duration::from_secs(5);

pub(super) struct Reader {
    frames: Frames,
    readiness: AsyncFd<OwnedFd>,
    /// The zero of the monotonic clock.
    boot: Timestamp,
    reported_losses: u64,
    next_report: Instant,
}

pub(super) fn empty_batch() -> CaptureBatch {
    CaptureBatch {
        time: now(),
        ..CaptureBatch::default()
    }
}

impl Reader {
    pub(super) fn new(frames: Frames) -> anyhow::Result<Self> {
        let descriptor = frames.as_fd().try_clone_to_owned()?;
        #[expect(
            deprecated,
            reason = "an owned descriptor stays open, and the successor is unsafe"
        )]
        let readiness = AsyncFd::with_interest(descriptor, Interest::READABLE)?;
        let uptime = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
        Ok(Self {
            frames,
            readiness,
            boot: Timestamp(now().0.saturating_sub(uptime.as_nanos().try_into()?)),
            reported_losses: 0,
            next_report: Instant::now(),
        })
    }

    /// Waits for frames, losses or the heartbeat. Cancel safe.
    pub(super) async fn next(&mut self) -> anyhow::Result<CaptureBatch> {
        let heartbeat = Instant::now() + HEARTBEAT;
        loop {
            let batch = self.take()?;
            if !batch.frames.is_empty() || batch.lost != 0 || Instant::now() >= heartbeat {
                return Ok(batch);
            }
            if let Ok(ready) = timeout(LOSS_PERIOD, self.readiness.readable()).await {
                ready?.clear_ready();
            }
        }
    }

    /// Switches the capture off, and returns the remaining frames and losses.
    pub(super) fn close(mut self) -> anyhow::Result<Vec<CaptureBatch>> {
        self.frames.stop()?;
        self.next_report = Instant::now();
        let mut rest: Vec<CaptureBatch> = Vec::new();
        while rest.last().is_none_or(|last| !last.frames.is_empty()) {
            rest.push(self.take()?);
        }
        Ok(rest)
    }

    fn take(&mut self) -> anyhow::Result<CaptureBatch> {
        let (mut batch, mut bytes) = (empty_batch(), 0);
        while bytes < BATCH_BYTES
            && let Some((frame, data)) = self.frames.next()
        {
            bytes += size_of::<CapturedFrame>() + data.len();
            batch.frames.push(CapturedFrame {
                time: self.boot + Duration::from_nanos(frame.time_ns),
                is_from_underlay: frame.program == Program::UnderlayIngress.index(),
                is_after: frame.is_after != 0,
                length: frame.length,
                data,
            });
        }
        if Instant::now() >= self.next_report {
            batch.lost = self.frames.lost()?.saturating_sub(self.reported_losses);
        }
        if batch.lost != 0 {
            self.reported_losses += batch.lost;
            self.next_report = Instant::now() + LOSS_PERIOD;
        }
        Ok(batch)
    }
}
