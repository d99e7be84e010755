//! Services: specifications, endpoint, progress of the last update, and numbers of tasks.

use swarm_derive::docker;
use swarm_model::{requests, types};

use crate::{
    json::convert::to_json,
    swarm::{
        cron::CronStatus,
        decision::Decision,
        endpoint::Endpoint,
        extensions::release::{Release, Trial},
        service_spec::ServiceSpec,
        sleep::SleepStatus,
    },
};

/// The parameter with which a deployment says that it has turned loopback ports into allow lists.
pub const READS_ADDRESSES: &str = "readsAddresses";
/// The parameter with which an update fails if the image's registry cannot be asked, instead of
/// keeping the present digest.
pub const NEEDS_LOOKUP: &str = "needsLookup";

/// The version of an object: the Raft index of its last write.
#[docker(omitempty, output_only, types::Version)]
#[derive(Copy)]
pub struct Version {
    /// The index.
    #[core(0)]
    pub index: u64,
}

/// A service.
#[docker(output_only, types::Service)]
pub struct Service {
    /// Identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// Version.
    #[core(meta.version)]
    pub version: Version,
    /// When it was created.
    #[core(meta.created_at)]
    pub created_at: String,
    /// When it was last changed.
    #[core(meta.updated_at)]
    pub updated_at: String,
    /// Specification.
    #[core(none)]
    pub spec: ServiceSpec,
    /// The specification before the last update.
    #[core(none)]
    #[omitempty]
    pub previous_spec: Option<ServiceSpec>,
    /// The virtual IPs and published ports.
    #[or_default]
    pub endpoint: Endpoint,
    /// Progress of the last update.
    #[omitempty]
    pub update_status: Option<UpdateStatus>,
    /// Numbers of tasks. Only on request.
    #[core(none)]
    #[omitempty]
    pub service_status: Option<ServiceStatus>,
    /// Status of a job.
    #[omitempty]
    pub job_status: Option<JobStatus>,
    /// The last and the next run of a job with a schedule. Docker has none.
    #[core(cron)]
    #[omitempty]
    pub cron_status: Option<CronStatus>,
    /// Whether a service that may sleep does. Docker has none.
    #[core(sleep)]
    #[omitempty]
    pub sleep_status: Option<SleepStatus>,
    /// The canaries of an update that waits for their promotion. Docker has none.
    #[core(none)]
    #[omitempty]
    pub trial: Option<Trial>,
    /// The releases that have changed it, the newest first. Only an inspection has them, and Docker's
    /// has none.
    #[core(none)]
    #[omitempty]
    pub releases: Vec<Release>,
    /// The controllers' latest decisions, oldest first. Docker has none.
    #[omitempty]
    pub decisions: Vec<Decision>,
}

impl Service {
    /// Its state of sleep, or `awake`.
    pub fn sleep_state(&self) -> &str {
        self.sleep_status.as_ref().map_or("awake", |it| &it.state)
    }
}

/// The path of our own where a specification is sent to learn where the tasks would run.
pub const PREVIEW_PATH: &str = "/swarm.v1/services/preview";

/// The path of our own where a specification is sent to learn whether the caller may update the
/// service to it.
pub fn check_path(id: &str) -> String {
    format!("/swarm.v1/services/{id}/check")
}

/// Where the tasks of a service would run.
#[docker(output_only, requests::Preview)]
pub struct ServicePreview {
    /// The nodes that would get tasks.
    pub placed: Vec<PlacedTasks>,
    /// Number of tasks that would wait.
    pub waiting: u64,
    /// Why they would wait.
    pub problem: String,
    /// The nodes that could take no further task.
    pub refused: Vec<RefusedNodes>,
}

/// Tasks on a node.
#[docker(output_only, requests::PlacedTasks)]
pub struct PlacedTasks {
    /// Hostname of the node.
    pub node: String,
    /// Number of tasks.
    pub tasks: u64,
}

/// Nodes that cannot take a task for the same reason.
#[docker(output_only, requests::RefusedNodes)]
pub struct RefusedNodes {
    /// The reason.
    pub reason: String,
    /// Hostnames of the nodes.
    pub nodes: Vec<String>,
}

impl ServicePreview {
    /// Makes the API's representation.
    pub fn from_core(preview: &requests::Preview) -> Self {
        to_json(preview)
    }
}

/// Status of a job.
#[docker(output_only, types::JobStatus)]
pub struct JobStatus {
    /// Number of the job's run. The tasks of this run have the same number.
    #[core(iteration)]
    pub job_iteration: Version,
    /// When the run started.
    #[omitempty]
    pub last_execution: String,
}

/// Progress of an update.
#[docker(omitempty, output_only, types::UpdateStatus)]
pub struct UpdateStatus {
    /// State: `updating`, `paused`, ...
    pub state: String,
    /// When the update started.
    pub started_at: Option<String>,
    /// When the update ended.
    pub completed_at: Option<String>,
    /// Explanation for users.
    pub message: String,
}

/// Numbers of a service's tasks.
#[docker]
#[derive(Copy)]
pub struct ServiceStatus {
    /// Tasks that run.
    pub running_tasks: u64,
    /// Tasks that should run.
    pub desired_tasks: u64,
    /// Tasks that have completed. Only for jobs.
    pub completed_tasks: u64,
}

/// The response to a request to create a service.
#[docker]
pub struct ServiceCreated {
    /// Identifier of the new service.
    #[serde(rename = "ID")]
    pub id: String,
    /// Warnings that clients print. `null` if there are none.
    pub warnings: Option<Vec<String>>,
}

/// The response to an update.
#[docker]
pub struct ServiceUpdated {
    /// Warnings that clients print. `null` if there are none.
    pub warnings: Option<Vec<String>>,
}

impl Service {
    /// Makes the API's representation of a service. `insert_defaults` adds the defaults of settings
    /// that the user omitted.
    pub fn from_core(service: &types::Service, insert_defaults: bool) -> Self {
        let previous = service.rollback_spec();
        Self {
            spec: ServiceSpec::from_core(&service.spec, insert_defaults),
            // As it was sent, also in Docker.
            previous_spec: previous.map(|spec| ServiceSpec::from_core(spec, false)),
            update_status: to_json(&service.shown_update_status()),
            trial: to_json(&service.open_trial()),
            ..to_json(service)
        }
    }
}
