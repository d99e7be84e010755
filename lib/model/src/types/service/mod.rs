//! A service: a number of equal tasks, and how clients reach them.

mod cron;
mod decision;
mod rebalance;
mod sleep;
mod start_hold;
mod trial;

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

pub use cron::{CronRun, CronStatus, RunState, TimeRange};
pub use decision::{Controller, Decision, Outcome};
pub use rebalance::{FailedMoves, Rebalance, TaskMove, TaskMovePhase};
use serde::{Deserialize, Serialize};
pub use sleep::{SleepPhase, SleepStatus, WAKE_TIMEOUT};
pub use start_hold::{START_AFTER_LABEL, StartHold};
pub use trial::{Trial, TrialState};

use super::{
    Annotations, Endpoint, EndpointSpec, Meta, ReleaseOutcome, TaskSpec, TaskState, Version,
};
use crate::{
    id::{NodeId, ServiceId},
    time::Timestamp,
};

/// A service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Service {
    /// Identifier.
    pub id: ServiceId,
    /// Version and times.
    pub meta: Meta,
    /// The user's specification.
    pub spec: ServiceSpec,
    /// Increases with every change of `spec`, except scaling during an update. A task with a lower number was made from an earlier
    /// specification.
    pub spec_version: u64,
    /// The specification before the last update, for `service rollback`.
    pub previous_spec: Option<ServiceSpec>,
    /// Virtual IPs and published ports. `None` until the allocator has assigned them.
    pub endpoint: Option<Endpoint>,
    /// Progress of the last update. `None` if there was none.
    pub update_status: Option<UpdateStatus>,
    /// The current run of a job. `None` for a service that is no job.
    pub job_status: Option<JobStatus>,
    /// Whether the service is being removed. Its tasks are shut down first, then the object is
    /// deleted.
    pub pending_delete: bool,
    /// The node on which each slot has last run, if the service waits for its nodes or has data
    /// there that no move takes along.
    pub slot_nodes: BTreeMap<u64, NodeId>,
    /// The anonymous volumes that the tasks of a database pass on: by slot, their names by target.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub inherited_volumes: BTreeMap<u64, BTreeMap<String, String>>,
    /// The controllers' latest decisions, oldest first. [`Service::decide`] writes them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<Decision>,
    /// Present while the service is rebalanced, and after a move has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<Rebalance>,
    /// Present if the service is a job with a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<CronStatus>,
    /// Present while the rollout of `spec` waits for other services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_hold: Option<StartHold>,
    /// While a rollout waits: the specifications of other authors that have waited before it, the
    /// oldest first. A rollback returns to the last one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting_specs: Vec<ServiceSpec>,
    /// The author of the last update. Empty after a rollback or a rotation, and if it is not known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// Whether the last update has kept the image of another author's change that has yet to run.
    /// Either may be why its tasks fail, so it is not rolled back automatically.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_untried_change: bool,
    /// Present if the service sleeps while it is idle, and has replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep: Option<SleepStatus>,
    /// Present from an update with canaries until they have stopped or taken their slots.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trial: Option<Trial>,
    /// The final outcome of its last release, once a later request would hide that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release_outcome: Option<ReleaseOutcome>,
    /// The digest of the local image that a rollback of its stack needs, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rollback_image: String,
}

/// The user's specification of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Template of its tasks.
    pub task: TaskSpec,
    /// How many tasks run, and on which nodes.
    pub mode: ServiceMode,
    /// How an update replaces tasks. `None` means the defaults.
    pub update: Option<UpdateConfig>,
    /// How a rollback replaces tasks. `None` means the defaults.
    pub rollback: Option<UpdateConfig>,
    /// How clients reach the service. `None` means a virtual IP and no published ports.
    pub endpoint: Option<EndpointSpec>,
    /// Whether the user gave the networks of the tasks beside the template, as old clients do.
    /// `service inspect` shows them there.
    pub task_networks_left_out: bool,
    /// Which defaults of the template the user spelt out, and which empty groups the user omitted.
    /// Only `service inspect` reads it.
    pub notation: Vec<String>,
}

impl ServiceSpec {
    /// The specification of `replicas` tasks that run `image`. Everything else has its default.
    pub fn replicated(name: &str, image: &str, replicas: u64) -> Self {
        let mut spec = Self {
            mode: ServiceMode::Replicated { replicas },
            ..Self::default()
        };
        spec.annotations.name = String::from(name);
        spec.task.container.image = String::from(image);
        spec
    }

    /// The specification without the differences that mean nothing: Docker's client sorts some lists
    /// in every update, and docker-py sends the defaults back.
    #[must_use]
    pub fn normalized(mut self) -> Self {
        self.notation = Vec::new();
        self.task_networks_left_out = false;
        self.insert_defaults();
        self.task = self.task.normalized();
        self
    }

    /// Spells out the defaults of settings that the user omitted. The meaning stays the same.
    pub fn insert_defaults(&mut self) {
        let configs = [&mut self.update, &mut self.rollback];
        // Jobs cannot have these settings. A client that sends the specification back would be
        // refused.
        for config in configs.into_iter().filter(|_| !self.mode.is_job()) {
            config.get_or_insert_default().monitor_left_out = false;
        }
        self.endpoint.get_or_insert_default();
        self.task.insert_defaults();
    }
}

impl TaskSpec {
    /// The template without the differences that mean nothing, see [`ServiceSpec::normalized`].
    #[must_use]
    pub fn normalized(mut self) -> Self {
        self.insert_defaults();
        self.restart.get_or_insert_default().window_left_out = true;
        self.container.sort_lists();
        self
    }

    fn insert_defaults(&mut self) {
        self.restart.get_or_insert_default().delay_left_out = false;
        let grace_period = &mut self.container.stop_grace_period;
        grace_period.get_or_insert(super::DEFAULT_STOP_GRACE_PERIOD);
    }
}

/// How many tasks a service has, and on which nodes they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceMode {
    /// A number of tasks spread over the nodes.
    Replicated {
        /// Requested number of tasks.
        #[serde(default = "one_replica")]
        replicas: u64,
    },
    /// One task on every eligible node.
    Global,
    /// A job: a number of tasks that run until they have succeeded.
    ReplicatedJob {
        /// Largest number of tasks that run at the same time.
        #[serde(default)]
        max_concurrent: u64,
        /// Number of tasks that have to succeed.
        #[serde(default)]
        total_completions: u64,
    },
    /// A job: one task that has to succeed on every eligible node.
    GlobalJob,
}

impl ServiceMode {
    /// Whether the service's tasks run until they have succeeded, and not for ever.
    pub fn is_job(self) -> bool {
        match self {
            Self::Replicated { .. } | Self::Global => false,
            Self::ReplicatedJob { .. } | Self::GlobalJob => true,
        }
    }

    /// Whether every node that fits has one task.
    pub fn is_per_node(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }

    /// How many tasks run at the same time. `None` if every node has one.
    pub fn concurrent_tasks(self) -> Option<u64> {
        match self {
            Self::Replicated { replicas } => Some(replicas),
            Self::ReplicatedJob { max_concurrent, .. } => Some(max_concurrent),
            Self::Global | Self::GlobalJob => None,
        }
    }

    /// The desired state of the service's tasks once they may start.
    pub fn goal(self) -> TaskState {
        if self.is_job() {
            TaskState::Complete
        } else {
            TaskState::Running
        }
    }
}

/// The number of replicas when the user gives none.
fn one_replica() -> u64 {
    1
}

impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated {
            replicas: one_replica(),
        }
    }
}

/// The current run of a job. Every update of the service runs the job again, unless it has a
/// schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobStatus {
    /// Number of this run. The job's tasks carry the same number.
    pub iteration: Version,
    /// When this run was requested.
    pub last_execution: Timestamp,
    /// Whether a rollback has requested it.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_rollback: bool,
}

/// How an update (or rollback) replaces tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateConfig {
    /// Tasks replaced at a time; 0 means all at once.
    pub parallelism: u64,
    /// Pause between replacements.
    pub delay: Duration,
    /// What to do when a new task fails.
    pub failure_action: FailureAction,
    /// How long a new task is watched for failure.
    pub monitor: Duration,
    /// Ratio of failed tasks in millionths (0 to 1,000,000) that is tolerated.
    pub max_failure_ratio_ppm: u32,
    /// Whether the old or the new task goes first.
    pub order: UpdateOrder,
    /// Whether the user gave no `monitor`. It then has the default value, and `service inspect`
    /// does not show it.
    pub monitor_left_out: bool,
}

impl Default for UpdateConfig {
    /// Docker Swarm's defaults.
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            failure_action: FailureAction::Pause,
            monitor: Duration::from_secs(5),
            max_failure_ratio_ppm: 0,
            order: UpdateOrder::StopFirst,
            monitor_left_out: false,
        }
    }
}

/// What to do when a task of an update fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureAction {
    /// Pause the update until the user acts.
    #[default]
    Pause,
    /// Continue the update.
    Continue,
    /// Return to the previous specification.
    Rollback,
}

/// Whether the old or the new task goes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateOrder {
    /// Stop the old task, then start the new one.
    #[default]
    StopFirst,
    /// Start the new task, then stop the old one.
    StartFirst,
}

/// Progress of an update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateStatus {
    /// The state of the update.
    pub state: UpdateState,
    /// When it started.
    pub started_at: Timestamp,
    /// When it ended.
    pub completed_at: Option<Timestamp>,
    /// Explanation for users.
    pub message: String,
}

/// State of an update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateState {
    /// Tasks are being replaced.
    #[default]
    Updating,
    /// Paused after a failure.
    Paused,
    /// All tasks are replaced.
    Completed,
    /// The previous specification is being restored.
    RollbackStarted,
    /// The rollback was paused after a failure.
    RollbackPaused,
    /// The previous specification has been restored.
    RollbackCompleted,
}
