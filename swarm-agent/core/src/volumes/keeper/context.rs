//! The state that all parts of the keeper share: the records, the running jobs and the commands of
//! the present step.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    assignments::VolumeInfo,
    id::NodeId,
    types::Volume,
    volumes::{VolumeFact, VolumeReport},
};

use super::{
    job::{Action, Job, JobId, RequestId},
    messages::Command,
};

/// Names a replication. A node has one backup at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReplicationKey {
    Move(String),
    /// By the first volume of its group.
    Cycle(String),
    Backup,
}

/// The part of the keeper that has started a job. Each runs one at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Round,
    Measurement,
    SlotCare,
    Watcher,
    Replication(ReplicationKey),
    Source(RequestId),
}

/// A job that has not finished.
#[derive(Debug)]
pub(super) struct RunningJob {
    pub(super) owner: Owner,
    pub(super) volume: String,
    is_exclusive: bool,
}

#[derive(Debug, Default)]
pub(super) struct Context {
    pub(super) node: NodeId,
    pub(super) hostname: String,
    pub(super) records: BTreeMap<String, VolumeInfo>,
    /// The time of the present step, on a clock that never goes back.
    pub(super) now: Duration,
    pub(super) commands: Vec<Command>,
    /// The volumes whose snapshots have begun in the present step, with the cycles.
    pub(super) snapshots: Vec<(String, u64)>,
    jobs: BTreeMap<JobId, RunningJob>,
    started_jobs: u64,
    /// The volumes that have an exclusive job.
    locked: BTreeSet<String>,
}

impl Context {
    pub(super) fn new(node: NodeId, hostname: String) -> Self {
        Self {
            node,
            hostname,
            ..Self::default()
        }
    }

    pub(super) fn record(&self, name: &str) -> Option<&Volume> {
        self.records.get(name).map(|info| &info.volume)
    }

    /// Whether an exclusive job of the volume has to wait.
    pub(super) fn is_locked(&self, name: &str) -> bool {
        self.locked.contains(name)
    }

    /// Starts a job. All jobs of a round are exclusive, and each starts in the step in which the one
    /// before it finishes. So nothing changes the disk between a read and the decision on it.
    pub(super) fn start(&mut self, owner: Owner, name: &str, action: Action) -> JobId {
        self.started_jobs += 1;
        let id = JobId(self.started_jobs);

        let is_exclusive = owner == Owner::Round || action.is_exclusive();
        if is_exclusive {
            self.locked.insert(name.into());
        }
        let running = RunningJob {
            owner,
            volume: name.into(),
            is_exclusive,
        };
        self.jobs.insert(id, running);

        let job = Job {
            volume: name.into(),
            action,
        };
        self.commands.push(Command::Start(id, job));
        id
    }

    pub(super) fn owner(&self, id: JobId) -> Option<&Owner> {
        self.jobs.get(&id).map(|job| &job.owner)
    }

    pub(super) fn finish(&mut self, id: JobId) -> Option<RunningJob> {
        let job = self.jobs.remove(&id)?;
        if job.is_exclusive {
            self.locked.remove(&job.volume);
        }
        Some(job)
    }

    /// Reports a fact about the present record, if there is one.
    pub(super) fn report(&mut self, name: &str, fact: VolumeFact) {
        if let Some(volume) = self.record(name) {
            let report = VolumeReport::of(volume, fact);
            self.commands.push(Command::Report(report));
        }
    }
}

/// The last report of one kind that the leader has got since the record or the session changed.
#[derive(Debug, Default)]
pub(super) struct LastReport(Option<VolumeReport>);

impl LastReport {
    /// Reports a fact about the present record, unless the leader has it.
    pub(super) fn send(&mut self, name: &str, fact: VolumeFact, context: &mut Context) {
        let Some(volume) = context.record(name) else {
            return;
        };
        let report = VolumeReport::of(volume, fact);
        if self.0.as_ref() != Some(&report) {
            self.0 = Some(report.clone());
            context.commands.push(Command::Report(report));
        }
    }

    pub(super) fn fact(&self) -> Option<&VolumeFact> {
        self.0.as_ref().map(|report| &report.fact)
    }

    pub(super) fn forget(&mut self) {
        self.0 = None;
    }
}
