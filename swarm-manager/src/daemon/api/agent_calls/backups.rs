//! Has agents do the jobs of off-site backups that are due, and stores their outcomes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest as _, Sha256};
use swarm_manager_core::{
    control::take_backup_outcome,
    volumes::backups::{DueJob, call_for, jobs},
};
use swarm_manager_replica::{timing::RETRY_PAUSE, write};
use swarm_model::{
    agent_call::{AgentRequest, BackupOutcome, BackupProgress, CallFailure, Lane, ReplyItem},
    autolock::SecretKey,
    id::NodeId,
    limits::sanitize,
    requests::{BackupActivity, port_conflicts::name},
    types::BackupFault,
};
use swarm_proto::Wire as _;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::relay::{begin_when_connected, next_part};
use crate::{clock::SystemRandom, daemon::Running};

/// The least time between two looks at the store, which may change thousands of times a second.
const PACE: Duration = Duration::from_millis(50);
/// The time that an agent may take to reconnect after an election or its own restart.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest silence of an agent, which reports every second.
const REPORT_TIMEOUT: Duration = Duration::from_mins(1);

type Slot = (NodeId, Lane);

/// The progress of the jobs that run.
#[derive(Debug, Default)]
pub(crate) struct BackupJobs(Mutex<BTreeMap<Slot, BackupActivity>>);

impl BackupJobs {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Slot, BackupActivity>> {
        self.0.lock()
    }

    pub(crate) fn activities(&self) -> Vec<BackupActivity> {
        self.all().values().cloned().collect()
    }
}

/// Keeps one job running in each lane that has one, for as long as this manager leads.
pub(crate) async fn run(running: Arc<Running>) {
    let (mut applied, mut leading) = (running.raft.store().watch(), running.drive.leading());
    let mut started: BTreeMap<Slot, (DueJob, AbortOnDropHandle<()>)> = BTreeMap::new();
    loop {
        let is_leader = *leading.borrow_and_update();
        let due = is_leader.then(|| jobs(&running.raft.store().read()));
        let due = due.unwrap_or_default();
        started.retain(|_, (job, task)| due.contains(job) && !task.is_finished());
        running
            .agents
            .backups
            .all()
            .retain(|slot, _| started.contains_key(slot));
        for job in due {
            started.entry(slot(&running, &job)).or_insert_with(|| {
                let task = tokio::spawn(perform(Arc::clone(&running), job.clone()));
                (job, AbortOnDropHandle::new(task))
            });
        }
        sleep(PACE).await;
        // An outcome can leave the same job due, and its task ends after the store has changed.
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            changed = leading.changed() => if changed.is_err() { return },
            () = sleep(RETRY_PAUSE), if !started.is_empty() => {}
        }
    }
}

fn slot(running: &Running, due: &DueJob) -> Slot {
    let node = due.node.clone().unwrap_or_else(|| running.node_id());
    (node, due.job.lane())
}

async fn perform(running: Arc<Running>, due: DueJob) {
    let outcome = call(&running, &due).await;
    if !outcome.error.is_empty() {
        tracing::warn!(job = ?due.job, error = outcome.error, "a job of the backups has failed");
    }
    let record = |store: &_, now| {
        Ok((
            (),
            take_backup_outcome(store, &due, &outcome, now, &mut SystemRandom),
        ))
    };
    while let Err(error) = write(&running.raft, record).await {
        tracing::debug!(%error, "cannot store the outcome of a backup's job; retrying");
        sleep(RETRY_PAUSE).await;
    }
}

/// The key of a volume's repository. Later releases must derive the same one.
fn derive(seed: &SecretKey, volume: &str) -> String {
    let inner = Sha256::new_with_prefix(seed.bytes()).chain_update(volume);
    hex::encode(Sha256::digest(inner.finalize()))
}

/// Has an agent do a job.
pub(crate) async fn call(running: &Running, due: &DueJob) -> BackupOutcome {
    let slot = slot(running, due);
    let (request, node) = {
        let store = running.raft.store().read();
        let node = store.node(&slot.0).map(|it| name(it).to_owned());
        (call_for(&store, &due.job, derive), node.unwrap_or_default())
    };
    let request = match request {
        Ok(call) => AgentRequest::Backup(Box::new(call)),
        Err(error) => return BackupOutcome::failed(error, BackupFault::Other),
    };
    let note = |mut progress: BackupProgress| {
        sanitize(&mut progress.step);
        sanitize(&mut progress.warning);
        let activity = BackupActivity {
            node: node.clone(),
            is_restore: slot.1 == Lane::Restore,
            progress,
        };
        if slot.1 != Lane::List {
            running.agents.backups.all().insert(slot.clone(), activity);
        }
    };
    let outcome = read_reply(running, &slot.0, &request, note).await;
    let mut outcome =
        outcome.unwrap_or_else(|it| BackupOutcome::failed(it.to_string(), BackupFault::Other));
    if !outcome.error.is_empty() {
        outcome.error = format!("{node}: {}", outcome.error);
    }
    outcome
}

async fn read_reply(
    running: &Running,
    node: &NodeId,
    request: &AgentRequest,
    note: impl Fn(BackupProgress),
) -> Result<BackupOutcome, CallFailure> {
    let invalid = || CallFailure::Error("its agent has sent an invalid reply".to_owned());
    let begun = timeout(
        CONNECT_TIMEOUT,
        begin_when_connected(running, node, request),
    )
    .await;
    let mut call = begun.unwrap_or(Err(CallFailure::NotConnected))?;
    loop {
        let part = timeout(REPORT_TIMEOUT, next_part(&mut call.upload)).await;
        let part = part.unwrap_or(Err(CallFailure::Timeout))?;
        if let Some(failure) = part.failure {
            return Err(CallFailure::from_wire(failure).unwrap_or_else(|_| invalid()));
        }
        for item in part.items {
            match ReplyItem::from_wire(item) {
                Ok(ReplyItem::BackupProgress(progress)) => note(progress),
                Ok(ReplyItem::BackupOutcome(outcome)) => return Ok(outcome),
                Ok(_) | Err(_) => return Err(invalid()),
            }
        }
    }
}
