//! The target of a move: pulls pass after pass through the leader into the staging directory.

use std::{
    io::Read,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use swarm_agent_core::volumes::Incoming;
use swarm_agent_executor::copier;
use swarm_model::{
    agent_call::{CallFailure, VolumePass},
    assignments::VolumeInfo,
    backoff::Backoff,
    types::Volume,
    volumes::VolumeFact,
};
use tokio::task::block_in_place;
use tracing::{info, warn};

use super::{
    Assigned,
    keeper::check_users,
    pass::{has_converged, pull},
};
use crate::worker::{WorkerContext, runner::pull_image};

/// What the target's disk keeps free besides the volume.
const RESERVE_BYTES: u64 = 32 << 20;
/// Passes that may break off in a row, as they do when the leader changes or the source restarts.
const MAX_FAILURES: u32 = 12;
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The time between two passes while other volumes of the group are still copied.
const IDLE: Duration = Duration::from_secs(10);
/// Each report of progress is a write to the Raft log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// One epoch of a move to this node.
pub(super) struct Transfer {
    host: Arc<WorkerContext>,
    assigned: Arc<Assigned>,
    incoming: Incoming,
    directory: PathBuf,
    /// The last pass, if the directory is as that has left it.
    base: u64,
    /// How long the last passes have taken.
    passes: Vec<Duration>,
    /// When the last of them ended, if it was quick enough to stop the tasks.
    converged: Option<Instant>,
    failures: u32,
    pauses: Backoff,
}

impl Transfer {
    /// Checks that this node can take the volume, and pulls the images of its tasks.
    pub(super) async fn prepare(
        host: &Arc<WorkerContext>,
        assigned: &Arc<Assigned>,
        info: &VolumeInfo,
    ) -> anyhow::Result<Self> {
        let (volume, disk) = (&info.volume, &host.volumes.disk);
        let (name, moving) = (&volume.name, volume.moving.as_ref().context("no move")?);
        check_users(host, name, false).await?;
        let has_options = disk.read(name)?.copy.is_some_and(|it| it.has_options);
        ensure!(
            !has_options,
            "its volume {name} has driver options or a plugin"
        );
        let incoming = Incoming {
            id: volume.id.clone(),
            epoch: volume.epoch,
            is_complete: false,
        };
        let directory = {
            let _disk = assigned.disk.lock().await;
            block_in_place(|| disk.staging(name, &incoming, &moving.labels))?
        };
        let staged = block_in_place(|| copier::allocated_bytes(&directory));
        let free = disk.free_bytes()?.saturating_add(staged);
        let needed = moving.total_bytes.saturating_add(RESERVE_BYTES);
        let (needed_mib, free_mib) = (needed >> 20, free >> 20);
        ensure!(
            needed <= free,
            "not enough disk space: {needed_mib} MiB are needed, and {free_mib} MiB are free"
        );
        for task in &info.tasks {
            let pulled = pull_image(host, task).await;
            pulled.with_context(|| format!("cannot get the image of {}", task.name()))?;
        }
        Ok(Self {
            host: Arc::clone(host),
            assigned: Arc::clone(assigned),
            incoming,
            directory,
            base: 0,
            passes: Vec::new(),
            converged: None,
            failures: 0,
            pauses: RETRY,
        })
    }

    pub(super) fn is_of(&self, volume: &Volume) -> bool {
        self.incoming.id == volume.id && self.incoming.epoch == volume.epoch
    }

    /// Runs a pass if one is due, and returns the pause before the next step.
    pub(super) async fn advance(
        &mut self,
        volume: &Volume,
        is_last: bool,
    ) -> anyhow::Result<Duration> {
        let is_fresh = self.converged.is_some_and(|at| at.elapsed() < IDLE);
        if is_last || !is_fresh {
            let began = Instant::now();
            if let Err(failure) = self.pass(volume, is_last).await? {
                return self.retry(&failure);
            }
            (self.failures, self.pauses) = (0, RETRY);
            self.passes.drain(..self.passes.len().saturating_sub(8));
            self.passes.push(began.elapsed());
            self.converged = has_converged(&self.passes).then(Instant::now);
        }
        if is_last {
            self.complete(volume).await?;
        } else if let Some((_, took)) = self.converged.zip(self.passes.last()) {
            self.host.volumes.report(volume, VolumeFact::Copied(*took));
            return Ok(IDLE);
        }
        Ok(Duration::ZERO)
    }

    fn retry(&mut self, failure: &CallFailure) -> anyhow::Result<Duration> {
        self.failures += 1;
        if self.failures >= MAX_FAILURES {
            bail!("cannot read from the source: {failure}");
        }
        warn!(volume = self.assigned.name, %failure, "a pass of a move broke off");
        self.passes.clear();
        self.converged = None;
        Ok(self.pauses.pause())
    }

    /// Marks the staging directory as complete, unless the move has ended meanwhile.
    async fn complete(&self, volume: &Volume) -> anyhow::Result<()> {
        let _disk = self.assigned.disk.lock().await;
        let is_current = |info: &VolumeInfo| self.is_of(&info.volume);
        if self.assigned.info.borrow().as_ref().is_some_and(is_current) {
            let complete = Incoming {
                is_complete: true,
                ..self.incoming.clone()
            };
            block_in_place(|| {
                self.host
                    .volumes
                    .disk
                    .note_incoming(&volume.name, &complete)
            })?;
        }
        Ok(())
    }

    /// The outer error is this node's own. No thread writes to the directory once it has returned.
    async fn pass(
        &mut self,
        volume: &Volume,
        is_last: bool,
    ) -> anyhow::Result<Result<(), CallFailure>> {
        let mut pass = VolumePass {
            base: self.base,
            is_last,
            ..VolumePass::of(volume)
        };
        let (host, record) = (Arc::clone(&self.host), volume.clone());
        let (directory, began) = (self.directory.clone(), Instant::now());
        let receive = move |input: &mut dyn Read| {
            let mut reported = began;
            copier::receive(&directory, input, &mut |bytes| {
                if reported.elapsed() >= PROGRESS_INTERVAL && !is_last {
                    reported = Instant::now();
                    host.volumes.report(&record, VolumeFact::Progress(bytes));
                }
                Ok(())
            })
        };
        let has_ended = self.assigned.until_not(|it| self.is_of(it));
        let pulled = pull(&self.host, &mut pass, has_ended, receive).await;
        self.base = pass.base;
        Ok(pulled?.map(|summary| {
            let (sent, took) = (summary.sent_bytes, began.elapsed());
            info!(volume = pass.name, is_last, sent, ?took, "pass of a move");
            self.base = summary.id;
        }))
    }
}
