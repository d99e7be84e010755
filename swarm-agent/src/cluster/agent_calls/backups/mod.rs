//! This node's jobs of off-site backups. `volumes`, `images` and `state` save and fetch each kind of
//! data, and `prune` removes old snapshots.

mod images;
mod prune;
pub(crate) mod state;
mod volumes;

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use swarm_agent_core::volumes::keeper::CopyError;
use swarm_agent_executor::KeyedLock;
use swarm_model::{
    agent_call::{BackupCall, BackupJob, BackupOutcome, Lane, ReplyItem},
    types::{BackupFault, Repository},
};
use swarm_proto::client::ReplySender;
use tokio::{runtime::Handle, task::spawn_blocking, time::timeout};

use crate::{
    config::Options,
    restic::{Monitor, Opened, Restic, ResticError},
    worker::WorkerContext,
};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Does the jobs.
#[derive(Debug)]
pub(super) struct BackupJobs {
    options: Arc<Options>,
    host: Arc<WorkerContext>,
    /// Held during a job. That of a call that has ended may still run.
    lanes: KeyedLock,
}

/// One job with what it works with. Its methods block.
struct Job<'a> {
    options: &'a Options,
    host: &'a WorkerContext,
    call: &'a BackupCall,
    restic: Restic,
}

impl BackupJobs {
    pub(super) fn new(options: Arc<Options>, host: Arc<WorkerContext>) -> Self {
        Self {
            options,
            host,
            lanes: KeyedLock::default(),
        }
    }

    /// Does a job, and reports its progress and its outcome. Dropping the future cancels it.
    pub(super) async fn serve(
        self: Arc<Self>,
        call: BackupCall,
        reply: &ReplySender,
    ) -> anyhow::Result<()> {
        let monitor = Monitor::default();
        let (progress, _cancel) = (
            monitor.progress.clone(),
            monitor.cancelled.clone().drop_guard(),
        );
        let mut job =
            spawn_blocking(move || self.run(&call, monitor).unwrap_or_else(|it| failure(&it)));
        loop {
            if let Ok(outcome) = timeout(REPORT_INTERVAL, &mut job).await {
                return Ok(reply.send(&[ReplyItem::BackupOutcome(outcome?)]).await?);
            }
            let present = progress.borrow().clone();
            reply.send(&[ReplyItem::BackupProgress(present)]).await?;
        }
    }

    fn run(&self, call: &BackupCall, monitor: Monitor) -> anyhow::Result<BackupOutcome> {
        let lane = call.job.lane();
        let name = format!("{lane:?}");
        let _alone =
            (lane != Lane::List).then(|| Handle::current().block_on(self.lanes.lock(&name)));
        self.options.volume_disk().forget_abandoned_restores()?;
        let (store, incarnation) = (call.store.clone(), Some(call.incarnation));
        let job = Job {
            options: &self.options,
            host: &self.host,
            call,
            restic: Restic::new(&self.options, store, incarnation, monitor)?,
        };
        job.run()
    }
}

fn failure(error: &anyhow::Error) -> BackupOutcome {
    let of_restic = error.downcast_ref().map(ResticError::fault);
    let of_copy = error.downcast_ref().map(CopyError::backup_fault);
    let fault = of_restic.or(of_copy).unwrap_or(BackupFault::Other);
    BackupOutcome::failed(format!("{error:#}"), fault)
}

impl Job<'_> {
    fn run(&self) -> anyhow::Result<BackupOutcome> {
        let snapshots = match &self.call.job {
            BackupJob::Open { swarm, .. } => self.open(swarm).map(|()| Vec::new()),
            BackupJob::Prepare { volumes } => self.prepare(volumes).map(|()| Vec::new()),
            BackupJob::Save {
                run,
                volumes,
                max_freeze,
            } => self.save(*run, volumes, *max_freeze),
            BackupJob::SaveReadOnly { run, volume } => return self.save_read_only(*run, volume),
            BackupJob::SaveImage { run, reference } => {
                self.save_image(*run, reference).map(|it| vec![it])
            }
            BackupJob::SaveState { run, swarm } => self.save_state(*run, swarm).map(|it| vec![it]),
            BackupJob::Prune { targets, keep } => return self.prune(targets, *keep),
            BackupJob::List { volume } => self.list(volume).map(|listing| listing.snapshots),
            BackupJob::Find { request, .. } => self.find(request),
            BackupJob::Fetch {
                restore,
                snapshots,
                replaces,
            } => self
                .fetch(*restore, snapshots, *replaces)
                .map(|()| Vec::new()),
            BackupJob::LoadImage {
                reference,
                snapshot,
            } => self.load_image(reference, snapshot).map(|()| Vec::new()),
        };
        snapshots.map(BackupOutcome::of)
    }

    fn key(&self, volume: &str) -> anyhow::Result<&str> {
        Ok(self.call.keys.get(volume).context("the job lacks a key")?)
    }

    /// The repository of a volume, with its derived key.
    fn keyed(&self, volume: &str) -> anyhow::Result<Opened<'_>> {
        let repository = Repository::Volume(volume.to_owned());
        Ok(self.restic.open_with(repository, self.key(volume)?))
    }

    fn begin(&self, step: impl Into<String>, total_bytes: u64) {
        self.restic.monitor.begin(step.into(), total_bytes);
    }
}
