//! The jobs of off-site backups: the leader's calls, and the agents' work. A fault can come between
//! any two changes of the store or of a disk.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use swarm_agent_core::volumes::{
    backups::{Search, expired, search},
    keeper::{BackupGroup, Event},
};
use swarm_manager_core::{
    control::take_backup_outcome,
    volumes::backups::{DueJob, jobs},
};
use swarm_model::{
    agent_call::{BackupJob, BackupOutcome, PruneTarget, Pruned},
    labels::backup::Retention,
    store::Store,
    types::{BackupFault, Repository, RestoreOrder, Snapshot},
};

use crate::{
    cluster::{Cluster, Host, manager::Process, requests::OPERATOR},
    env::{lock, sleep, spawn},
    invariants::promises::backups::OffSite,
};

const TICK: Duration = Duration::from_millis(300);
/// A step of a job, milliseconds.
const STEP_MS: (u64, u64) = (20, 300);
/// Chance in thousandths that the store refuses a step while faults happen.
const BREAKS: u64 = 60;
/// A prune takes the snapshots for so much older, or none of a short run would ever expire.
const AGEING: Duration = Duration::from_hours(48);

/// Keeps one job running in each lane that has one.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let busy = Arc::new(Mutex::new(BTreeSet::new()));
    loop {
        sleep(TICK).await;
        let Some(leader) = cluster.leader() else {
            continue;
        };
        for due in jobs(&leader.store().read()) {
            let node = due.node.as_ref().and_then(|it| cluster.host_of(it));
            let slot = (node.map_or(leader.host, |it| it.id), due.job.lane());
            if lock(&busy).insert(slot) {
                let (cluster, leader, busy) =
                    (Arc::clone(&cluster), Arc::clone(&leader), Arc::clone(&busy));
                spawn(async move {
                    let (cluster, leader, due) = (&*cluster, &leader, &due);
                    let host = cluster.host(slot.0);
                    Job {
                        cluster,
                        leader,
                        host,
                        due,
                    }
                    .conclude()
                    .await;
                    lock(&busy).remove(&slot);
                });
            }
        }
    }
}

struct Job<'j> {
    cluster: &'j Cluster,
    leader: &'j Arc<Process>,
    host: &'j Host,
    due: &'j DueJob,
}

impl Job<'_> {
    async fn conclude(&self) {
        let failed = || BackupOutcome::failed("it broke off".to_owned(), BackupFault::Other);
        let outcome = self.perform().await.unwrap_or_else(failed);
        let (env, job) = (&self.cluster.env, &self.due.job);
        env.trace(format_args!("host {} {job:?}: {outcome:?}", self.host.id));
        // The invariants take the commit of a restore for the operator's choice of a copy.
        let author = if matches!(job, BackupJob::Fetch { .. }) {
            OPERATOR
        } else {
            ""
        };
        let record = |store: &Store, now| {
            let transaction =
                take_backup_outcome(store, self.due, &outcome, now, &mut self.leader.rng());
            Ok(transaction.by(author))
        };
        if self.is_led() {
            drop(crate::env::within(Duration::from_secs(12), self.leader.write(record)).await);
        }
    }

    fn is_led(&self) -> bool {
        self.cluster
            .leader()
            .is_some_and(|it| Arc::ptr_eq(&it, self.leader))
    }

    /// Takes a step's time. `None` if the job has ended meanwhile, or the store refuses the step.
    async fn pause(&self) -> Option<()> {
        self.wait().await?;
        let breaks = self.cluster.is_chaos() && self.cluster.env.chance(BREAKS);
        (!breaks).then_some(())
    }

    /// The same without the store.
    async fn wait(&self) -> Option<()> {
        let env = &self.cluster.env;
        sleep(env.millis(STEP_MS.0, STEP_MS.1)).await;
        self.cluster
            .network
            .stream(self.leader.host, self.host.id)
            .await
            .ok()?;
        let is_due = self.is_led() && jobs(&self.leader.store().read()).contains(self.due);
        (is_due && self.host.has_agent()).then_some(())
    }

    fn off_site<T>(&self, work: impl FnOnce(&mut OffSite) -> T) -> T {
        work(
            &mut lock(&self.cluster.history.inner)
                .scheduling
                .promises
                .backups,
        )
    }

    async fn perform(&self) -> Option<BackupOutcome> {
        self.pause().await?;
        let snapshots = match &self.due.job {
            BackupJob::Save {
                run,
                volumes,
                max_freeze,
            } => {
                let group = BackupGroup {
                    volumes: volumes.clone(),
                    max_freeze: *max_freeze,
                };
                self.save(*run, group).await?
            }
            BackupJob::SaveState { .. } | BackupJob::SaveImage { .. } => {
                let store = self.leader.store().read();
                Vec::from([self.off_site(|it| it.save_state(&store))])
            }
            BackupJob::Prune { targets, keep } => return self.prune(targets, *keep).await,
            BackupJob::Find { request, .. } => self.find(request)?,
            BackupJob::Fetch {
                restore, snapshots, ..
            } => {
                for (name, snapshot) in snapshots {
                    let writes = self.off_site(|it| it.download(&snapshot.id))?;
                    (lock(&self.host.worker).volumes.disk.restored)
                        .insert(name.clone(), (*restore, writes));
                    self.pause().await?;
                }
                Vec::new()
            }
            BackupJob::Open { .. }
            | BackupJob::Prepare { .. }
            | BackupJob::SaveReadOnly { .. }
            | BackupJob::List { .. }
            | BackupJob::LoadImage { .. } => Vec::new(),
        };
        self.pause().await?;
        Some(BackupOutcome::of(snapshots))
    }

    async fn save(&self, run: u64, group: BackupGroup) -> Option<Vec<Snapshot>> {
        let mut made = Vec::new();
        for snapshot in self.copy(group).await? {
            self.pause().await?;
            let writes = {
                let worker = lock(&self.host.worker);
                let copy = worker.volumes.disk.backup_copies.get(&snapshot.volume)?;
                copy.visible.clone()
            };

            let history = &mut *lock(&self.cluster.history.inner);
            let promises = &mut history.scheduling.promises;
            let verdict = promises
                .standby
                .check_frozen("a backup", &snapshot.volume, &writes);
            made.push(
                promises
                    .backups
                    .upload(Snapshot { run, ..snapshot }, writes),
            );
            history.record_verdict(verdict);
        }
        Some(made)
    }

    /// Has the keeper renew the local copies of a group.
    async fn copy(&self, group: BackupGroup) -> Option<Vec<Snapshot>> {
        let (request, incarnation) = {
            let volumes = &mut lock(&self.host.worker).volumes;
            let request = volumes.next_request();
            volumes.step(Event::BackupRequested(request, group));
            (request, volumes.incarnation)
        };

        loop {
            let goes_on = self.wait().await.is_some();
            let volumes = &mut lock(&self.host.worker).volumes;
            if volumes.incarnation != incarnation {
                return None;
            }
            if !goes_on {
                volumes.step(Event::Withdrawn(request));
                return None;
            }
            if let Some(copied) = volumes.agent.copied.remove(&request) {
                return copied.ok();
            }
        }
    }

    async fn prune(
        &self,
        targets: &[PruneTarget],
        keep: Option<Retention>,
    ) -> Option<BackupOutcome> {
        let (all, mut outcome) = (self.off_site(|it| it.listings()), BackupOutcome::default());
        for target in targets {
            self.pause().await?;
            if let (Repository::Volume(name), Some(keep)) = (&target.repository, keep) {
                let old = expired(
                    name,
                    &all,
                    (keep, &target.protected),
                    self.host.now() + AGEING,
                );
                let verdict = self.off_site(|it| it.forget(&old));
                lock(&self.cluster.history.inner).record_verdict(verdict);
            }
            outcome.pruned.push(Pruned::default());
        }
        Some(outcome)
    }

    fn find(&self, request: &RestoreOrder) -> Option<Vec<Snapshot>> {
        match search(request, &self.off_site(|it| it.listings())) {
            Search::Found(snapshots) => Some(snapshots),
            Search::List(_) | Search::Failed(_) => None,
        }
    }
}
