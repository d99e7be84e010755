//! The loop of one assigned volume.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use swarm_agent_core::volumes::NodeStep;
use swarm_agent_executor::{Status, copier, rules::uses_volume};
use swarm_model::{
    assignments::VolumeInfo,
    types::{MovePhase, Volume},
    volumes::{VolumeFact, VolumeReport},
};
use tokio::{
    task::{block_in_place, spawn_blocking},
    time::timeout,
};
use tracing::warn;

use super::{Assigned, local_copy, lock, standby::StandbyKeeper, transfer::Transfer};
use crate::worker::{WorkerContext, spec::TASK_LABEL};

/// How often the disk is read while the record does not change. The operator may remove a volume,
/// or bring a disk back.
const POLL: Duration = Duration::from_secs(5);

struct Keeper {
    host: Arc<WorkerContext>,
    assigned: Arc<Assigned>,
    /// The report that the leader has got since the record last changed.
    reported: Option<VolumeReport>,
    transfer: Option<Transfer>,
}

/// Runs until the volume is no longer assigned, and nothing is left to clean up.
pub(super) async fn run(host: Arc<WorkerContext>, assigned: Arc<Assigned>) {
    let mut changes = assigned.info.subscribe();
    let mut keeper = Keeper {
        host,
        assigned,
        reported: None,
        transfer: None,
    };
    let mut standby = StandbyKeeper::default();
    loop {
        let volume = changes.borrow_and_update().clone().map(|info| info.volume);
        Box::pin(standby.step(&keeper.host, &keeper.assigned)).await;
        let pause = match keeper.step(volume.is_some()).await {
            Ok(Some(pause)) => pause,
            Ok(None) => return,
            Err(error) => {
                keeper.fail(volume.as_ref(), &error);
                POLL
            }
        };
        if timeout(pause, changes.changed()).await.is_ok() {
            keeper.reported = None;
            standby.forget_reports();
        }
    }
}

impl Keeper {
    /// Returns the pause before the next step, or `None` at the end. If the volume `was_assigned`
    /// at the standby's step, that has yet to clean up.
    async fn step(&mut self, was_assigned: bool) -> anyhow::Result<Option<Duration>> {
        let (host, assigned) = (Arc::clone(&self.host), Arc::clone(&self.assigned));
        let (volumes, name) = (&host.volumes, &assigned.name);
        let guard = assigned.disk.lock().await;
        let (info, _, step) = volumes.settle(&assigned)?;
        let phase = info.as_ref().and_then(|info| info.volume.phase());
        if phase.is_none_or(|phase| phase == MovePhase::Checking) {
            self.transfer = None;
            block_in_place(|| volumes.disk.forget_index(name))?;
        }
        block_in_place(|| local_copy::tidy(volumes, name, info.as_ref().map(|it| &it.volume)))?;
        let Some(info) = info else {
            block_in_place(|| volumes.disk.forget_removal(name))?;
            let mut entries = lock(&volumes.entries);
            let is_back = assigned.info.borrow().is_some() || was_assigned;
            entries.retain(|known, _| is_back || known != name);
            return Ok(is_back.then_some(Duration::ZERO));
        };
        if let NodeStep::Report(fact) = step {
            // Under the lock, so that it cannot arrive after the states of a later task.
            if fact == VolumeFact::Sealed {
                check_users(&host, name, false).await?;
            }
            self.report(&info.volume, fact);
            return Ok(Some(POLL));
        }
        if step == NodeStep::SetAsideUnused && !is_in_use(&host, name).await? {
            block_in_place(|| volumes.disk.apply(name, &NodeStep::SetAside))?;
            return Ok(Some(Duration::ZERO));
        }
        drop(guard);
        self.work(&info, &step).await.map(Some)
    }

    /// The steps that take long, during which tasks may start.
    async fn work(&mut self, info: &VolumeInfo, step: &NodeStep) -> anyhow::Result<Duration> {
        let volume = &info.volume;
        if *step == NodeStep::Measure && self.reported.is_none() {
            let measured = measure(&self.host, &volume.name).await?;
            self.report(volume, measured);
        }
        let NodeStep::Copy { is_last } = *step else {
            return Ok(POLL);
        };
        let known = self.transfer.take().filter(|it| it.is_of(volume));
        let transfer = match known {
            Some(transfer) => transfer,
            None => Transfer::prepare(&self.host, &self.assigned, info).await?,
        };
        let transfer = self.transfer.insert(transfer);
        transfer.advance(volume, is_last).await
    }

    fn report(&mut self, volume: &Volume, fact: VolumeFact) {
        let report = Some(VolumeReport::of(volume, fact.clone()));
        if self.reported != report {
            self.host.volumes.report(volume, fact);
            self.reported = report;
        }
    }

    fn fail(&mut self, volume: Option<&Volume>, error: &anyhow::Error) {
        let (name, error) = (&self.assigned.name, format!("{error:#}"));
        warn!(
            volume = name,
            error, "cannot make a volume follow its record"
        );
        // A search does not wait for a disk that cannot be read.
        match volume {
            Some(volume) if volume.moving.is_some() => {
                self.report(volume, VolumeFact::Failed(error));
            }
            Some(volume) if volume.node.is_empty() && !volume.policy().is_strict() => {
                self.report(volume, VolumeFact::Absent);
            }
            Some(_) | None => {}
        }
    }
}

async fn measure(host: &WorkerContext, name: &str) -> anyhow::Result<VolumeFact> {
    check_users(host, name, true).await?;
    let volume = host.volumes.disk.volume(name)?;
    let volume = volume.context("the volume was removed")?;
    let bytes = spawn_blocking(move || copier::uncompressed_bytes(&volume.mountpoint)).await?;
    let labels = volume.labels;
    Ok(VolumeFact::Measured { bytes, labels })
}

async fn is_in_use(host: &WorkerContext, name: &str) -> anyhow::Result<bool> {
    let mut all = host.executor.list().await?.into_iter();
    Ok(all.any(|it| matches!(it.status, Status::Running { .. }) && uses_volume(&it.spec, name)))
}

/// Refuses a standalone container with the volume, which the managers can neither stop nor move,
/// and a running task unless `tasks_may_run`.
pub(crate) async fn check_users(
    host: &WorkerContext,
    name: &str,
    tasks_may_run: bool,
) -> anyhow::Result<()> {
    for container in host.executor.list().await? {
        let is_task = container.spec.labels.contains_key(TASK_LABEL);
        let runs = matches!(container.status, Status::Running { .. });
        if uses_volume(&container.spec, name) && (!is_task || (runs && !tasks_may_run)) {
            bail!("container {} has volume {name}", container.name);
        }
    }
    Ok(())
}
