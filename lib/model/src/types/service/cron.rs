//! What the managers remember about a cron job: which runs have started, and how the last one
//! went.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{Service, UpdateState, UpdateStatus};
use crate::time::Timestamp;

/// The state of a job with a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CronStatus {
    /// When the schedule was set or resumed. Only later instants of it are run.
    pub since: Timestamp,
    /// The next instant to run. `None` if the job is suspended.
    pub next_run: Option<Timestamp>,
    /// Whether `next_run` has passed, and the run waits.
    pub delayed: bool,
    /// The last instant that was reported as missed.
    pub missed: Option<Timestamp>,
    /// The instants that have been started, as ranges in ascending order.
    pub started: Vec<TimeRange>,
    /// The run whose number is the job's iteration. `None` before the first one.
    pub last_run: Option<CronRun>,
    /// When a run has last succeeded.
    pub last_success: Option<Timestamp>,
    /// The run before the last one, as it was when that began. A client that has forced it may not
    /// have seen its end.
    pub previous_run: Option<CronRun>,
    /// When the specification was last changed; every run changes the service's own time. `None` if
    /// a release before 0.5.0 has made the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Timestamp>,
}

/// Two instants and all between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TimeRange {
    /// The earliest.
    pub first: Timestamp,
    /// The latest.
    pub last: Timestamp,
}

/// One run of a cron job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CronRun {
    /// Its instant in the schedule. `None` if a user has started it.
    pub scheduled_at: Option<Timestamp>,
    /// When it began.
    pub started_at: Timestamp,
    /// When it ended.
    pub ended_at: Option<Timestamp>,
    /// How it went.
    pub state: RunState,
    /// The version of the specification with which it began.
    pub spec_version: u64,
}

/// How a run went.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunState {
    /// It is in progress.
    #[default]
    Running,
    /// All its tasks have succeeded.
    Succeeded,
    /// A task has not succeeded, and is not tried again.
    Failed,
    /// It was stopped at its timeout.
    TimedOut,
}

impl CronStatus {
    /// The run that is in progress.
    pub fn running(&self) -> Option<CronRun> {
        self.last_run.filter(|run| run.state == RunState::Running)
    }
}

impl Service {
    /// The progress of the last update, for clients. They wait for the tasks of a job unless its
    /// update is completed or paused, so a cron job has such a status, except during a run that
    /// the last update has forced.
    pub fn shown_update_status(&self) -> Option<UpdateStatus> {
        let Some(cron) = &self.cron else {
            // A client would take the end of a repair for that of the rollout that waits.
            let own = (self.update_status.as_ref()).filter(|_| self.start_hold.is_none());
            let held = self.trial_status().or_else(|| self.blocked_status());
            return held.or_else(|| own.cloned());
        };
        let is_forced =
            |run: &CronRun| run.scheduled_at.is_none() && run.spec_version == self.spec_version;
        let last = cron.last_run.filter(is_forced);
        let forced = last.or_else(|| cron.previous_run.filter(is_forced));
        let (state, message) = match forced.map(|run| run.state) {
            None => (UpdateState::Completed, "job scheduled"),
            Some(RunState::Running) if last.is_some() => return None,
            Some(RunState::Running) => (UpdateState::Paused, "the forced run was replaced"),
            Some(RunState::Succeeded) => (UpdateState::Completed, "job complete"),
            Some(RunState::Failed) => (UpdateState::Paused, "the forced run has failed"),
            Some(RunState::TimedOut) => (UpdateState::Paused, "the forced run has timed out"),
        };
        Some(UpdateStatus {
            state,
            started_at: forced.map_or(cron.since, |run| run.started_at),
            completed_at: forced.map_or(Some(cron.since), |run| run.ended_at),
            message: String::from(message),
        })
    }
}
