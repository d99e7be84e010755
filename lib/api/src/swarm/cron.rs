//! The last and the next run of a cron job. Docker has no such field.

use swarm_derive::docker;
use swarm_model::types;

/// The state of a job with a schedule.
#[docker(omitempty, output_only, types::CronStatus)]
pub struct CronStatus {
    /// When the next run is due. Absent if the job is suspended.
    pub next_run: Option<String>,
    /// Whether that time has passed, and the run waits.
    pub delayed: bool,
    /// The run that is in progress, or else the last one.
    pub last_run: Option<CronRun>,
    /// When a run has last succeeded.
    pub last_success: Option<String>,
    /// When the specification was last changed. The service's `UpdatedAt` changes with every run.
    pub updated_at: Option<String>,
}

/// One run of a cron job.
#[docker(omitempty, output_only, types::CronRun)]
pub struct CronRun {
    /// Its time in the schedule. Absent if a user has started it.
    pub scheduled_at: Option<String>,
    /// When it began.
    pub started_at: String,
    /// When it ended.
    pub ended_at: Option<String>,
    /// `running`, `succeeded`, `failed` or `timed-out`.
    pub state: String,
}
