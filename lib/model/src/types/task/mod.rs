//! A task: one run of a container in a slot of a service. A restart makes a new task.

pub mod health;
mod mount;
mod privileges;
pub mod transition;

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::health::*;
pub use self::mount::*;
pub use self::privileges::*;
use super::{
    Annotations, Attachment, Condition, Endpoint, FileKind, FileReference, GenericResource, Labels,
    LocalImage, LogDriver, Meta, Platform, PortConfig, ProgramKind, PublishMode,
    ResourceRequirements, Version,
};
use crate::{
    id::{NetworkId, NodeId, ServiceId, TaskId},
    time::Timestamp,
};

/// A task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Task {
    /// Identifier.
    pub id: TaskId,
    /// Version and times.
    pub meta: Meta,
    /// The service's specification when the task was made. It never changes.
    pub spec: TaskSpec,
    /// `spec_version` of the service when the task was made.
    pub spec_version: u64,
    /// The service that the task belongs to.
    pub service: ServiceId,
    /// Name and labels of the service when the task was made.
    pub service_annotations: Annotations,
    /// Slot of a replicated service, counted from 1, or of a replicated job, counted from 0 as in
    /// SwarmKit. 0 for tasks that belong to a node.
    pub slot: u64,
    /// The node that runs the task. Empty until the scheduler has chosen one.
    pub node: NodeId,
    /// Observed state. It never decreases.
    pub status: TaskStatus,
    /// The state the managers want the task to reach.
    pub desired_state: TaskState,
    /// Addresses. The ingress network's comes first.
    pub attachments: Vec<Attachment>,
    /// Published ports of the service when the task was made. The scheduler has chosen the numbers
    /// of host-mode ports without one.
    pub endpoint: Option<Endpoint>,
    /// Whether new connections are no longer sent to this task, because it is about to stop.
    pub draining: bool,
    /// The earliest time at which this task, a `Ready` replacement, may be started (restart delay).
    /// Zero means at once.
    pub start_after: Timestamp,
    /// When the task was first seen running; `None` if it never ran.
    pub started: Option<Started>,
    /// How many tasks before this one, without interruption, ended in this slot by themselves soon
    /// after their start. The delay before the next replacement grows with this number.
    pub early_ends: u32,
    /// Whether processes of earlier tasks of the service have listened on a port, so that this one
    /// is expected to.
    pub serves: bool,
    /// The iteration of the job that the task belongs to. `None` for a task of any other service.
    pub job_iteration: Option<Version>,
    /// Where the output goes: the driver of the service, or the cluster's default when the task was
    /// made. `None` means the node's default.
    pub log_driver: Option<LogDriver>,
    /// The user-defined resources that the scheduler has given to the task.
    pub generic_resources: Vec<GenericResource>,
    /// The text of `missing_data`.
    pub volume_warning: String,
    /// Accessed through [`Self::missing_data()`] and [`Self::set_missing_data`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_data: Vec<Condition>,
    /// Whether rebalancing has made the task. It does not count as a restart of its slot.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub rebalanced: bool,
    /// Whether its node has kept the task from starting, so that it is repeated elsewhere. It counts
    /// neither for the restart policy nor against an update.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub excused: bool,
    /// Whether it tries a new release beside its slot's task, and has not been promoted.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_canary: bool,
    /// The mounts of its slot's [`super::Service::inherited_volumes`]. They take the place of its
    /// anonymous volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inherited_volumes: Vec<Mount>,
}

/// The part of a task that changes during its life. Every intermediate state is written to the log
/// of every manager; the rest of the task is ten times as long and stays the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskProgress {
    /// See [`Task::status`].
    pub status: TaskStatus,
    /// See [`Task::desired_state`].
    pub desired_state: TaskState,
    /// See [`Task::draining`].
    pub draining: bool,
    /// See [`Task::started`].
    pub started: Option<Started>,
}

/// When a task was first seen running. The clocks of a manager and of a node may differ by minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Started {
    /// By the clock of the manager that was the leader.
    pub seen: Timestamp,
    /// By the node's clock.
    pub reported: Timestamp,
}

impl Task {
    /// What has changed since the task was made.
    pub fn progress(&self) -> TaskProgress {
        TaskProgress {
            status: self.status.clone(),
            desired_state: self.desired_state,
            draining: self.draining,
            started: self.started,
        }
    }

    /// The same task, farther on.
    #[must_use]
    pub fn with_progress(self, progress: TaskProgress) -> Self {
        Self {
            status: progress.status,
            desired_state: progress.desired_state,
            draining: progress.draining,
            started: progress.started,
            ..self
        }
    }

    /// Whether the managers want the task to run. The desired state of a job's task is Complete,
    /// because it runs until its container has succeeded.
    pub fn is_wanted(&self) -> bool {
        self.desired_state <= TaskState::Complete
    }

    /// The mounts of its specification, and then those that it inherits.
    pub fn mounts(&self) -> impl Iterator<Item = &Mount> {
        let own = self.spec.container.mounts.iter();
        own.chain(&self.inherited_volumes)
    }

    /// The ports that the task publishes on its own node alone.
    pub fn host_ports(&self) -> impl Iterator<Item = &PortConfig> {
        let ports = self.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        ports.filter(|port| port.publish_mode == PublishMode::Host)
    }

    /// Name of the task's container: `service.slot.id`. For a global service the node's identifier
    /// replaces the slot.
    pub fn container_name(&self) -> String {
        alloc::format!("{}.{}", self.name(), self.id)
    }

    /// Name of the task without its identifier, as tables show it: `service.slot`.
    pub fn name(&self) -> String {
        let service = &self.service_annotations.name;
        if self.slot == 0 {
            alloc::format!("{service}.{}", self.node)
        } else {
            alloc::format!("{service}.{}", self.slot)
        }
    }
}

/// States of a task, in SwarmKit's order and with its numbers.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[repr(u16)]
pub enum TaskState {
    /// An orchestrator made the task.
    #[default]
    New = 0,
    /// The allocator has assigned addresses and ports. The task waits for a node.
    Pending = 64,
    /// The scheduler has chosen a node.
    Assigned = 192,
    /// The agent has accepted the task.
    Accepted = 256,
    /// The agent is pulling the image and setting up the network.
    Preparing = 320,
    /// The task is prepared but not started.
    Ready = 384,
    /// The container is being started, or has not been healthy yet.
    Starting = 448,
    /// The container runs, and is healthy if its health is checked.
    Running = 512,
    /// The container ended with exit code 0.
    Complete = 576,
    /// The task was stopped on request.
    Shutdown = 640,
    /// The container ended with an error.
    Failed = 704,
    /// The node could not start the task.
    Rejected = 768,
    /// Only a desired state: the task is to be stopped and then deleted.
    Remove = 800,
    /// The node has been unreachable for too long.
    Orphaned = 832,
}

impl TaskState {
    /// Every state, in order.
    pub const ALL: [Self; 14] = [
        Self::New,
        Self::Pending,
        Self::Assigned,
        Self::Accepted,
        Self::Preparing,
        Self::Ready,
        Self::Starting,
        Self::Running,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Remove,
        Self::Orphaned,
    ];

    /// The name in the API, lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        }
    }

    /// Whether a task in this observed state has ended.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }
}

/// What is known about a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskStatus {
    /// When this status was observed, by the clock of the component that reported it.
    pub timestamp: Timestamp,
    /// The state.
    pub state: TaskState,
    /// What happened, as text for users ("started").
    pub message: String,
    /// The text of `conditions`: why the task failed or waits.
    pub err: String,
    /// Accessed through [`Self::conditions()`] and [`Self::set_conditions`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// The container, if there is one.
    pub container: Option<ContainerStatus>,
    /// Ports that this task publishes on its own node (host mode).
    pub host_ports: Vec<PortConfig>,
}

/// The container of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerStatus {
    /// Container identifier: 64 hex digits.
    pub container_id: String,
    /// Process identifier on the node. 0 while the container does not run.
    pub pid: u32,
    /// Exit code. 0 while the container runs.
    pub exit_code: i32,
    /// Whether the container's health check has failed. The agent is stopping the container, which
    /// may take the whole grace period, and new connections go to other tasks meanwhile.
    pub unhealthy: bool,
    /// Whether its processes have listened on a port. Not known if the container has a health
    /// check.
    pub listens: bool,
    /// Whether neither the service nor the image gives it a health check. Known from Ready on.
    pub no_health_check: bool,
    /// Whether it has an anonymous volume that only its image declares. Known from Ready on.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub image_volume: bool,
    /// The path of the first such volume. Empty if an agent before 0.5.0 has made the container.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_volume_path: String,
    /// The kind of its program, which may be its image's default. Known from Ready on.
    #[serde(skip_serializing_if = "ProgramKind::is_other")]
    pub program_kind: ProgramKind,
    /// The names of a database's anonymous volumes, by target. Known from Ready on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub anonymous_volumes: BTreeMap<String, String>,
    /// Whether its writable bind mounts, and the devices that its volumes bind, are all on network
    /// file systems. Known from Ready on.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_network_binds: bool,
}

/// The specification of a service's tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskSpec {
    /// The container.
    pub container: ContainerSpec,
    /// Limits and reservations.
    pub resources: ResourceRequirements,
    /// What happens when a task ends. `None` means the defaults.
    pub restart: Option<RestartPolicy>,
    /// On which nodes tasks may run.
    pub placement: Placement,
    /// Networks in the user's order, without the ingress network.
    pub networks: Vec<NetworkAttachmentConfig>,
    /// The network of the node itself that the tasks use instead. `None` and
    /// [`NodeNetwork::Bridge`] mean the same for tasks without other networks.
    pub node_network: Option<NodeNetwork>,
    /// A counter. Raising it replaces the tasks of a service that is otherwise unchanged.
    pub force_update: u64,
    /// Where the output of the tasks goes. `None` means the cluster's default.
    pub log_driver: Option<LogDriver>,
    /// The image, if it comes from a node instead of a registry. The API does not show it.
    pub local_image: Option<LocalImage>,
}

/// The networks that every node has by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeNetwork {
    /// The task has an address that is known on its node alone, and reaches the outside.
    #[default]
    Bridge,
    /// The task uses the node's own interfaces and addresses.
    Host,
    /// The task has no network.
    None,
}

/// A requested attachment to a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkAttachmentConfig {
    /// The network.
    pub network: NetworkId,
    /// Additional DNS names of the service on this network.
    pub aliases: Vec<String>,
    /// Options of the interface in the container, by Docker's names. See
    /// [`crate::network_options`].
    pub driver_opts: BTreeMap<String, String>,
}

/// The specification of a task's container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSpec {
    /// Image reference as the user gave it. It may include a digest.
    pub image: String,
    /// Container labels.
    pub labels: Labels,
    /// Replaces the image's ENTRYPOINT.
    pub command: Vec<String>,
    /// Replaces the image's CMD.
    pub args: Vec<String>,
    /// Hostname inside the container. Empty means the short container identifier.
    pub hostname: String,
    /// `NAME=value` pairs.
    pub env: Vec<String>,
    /// Working directory.
    pub dir: String,
    /// `user[:group]`.
    pub user: String,
    /// Additional groups.
    pub groups: Vec<String>,
    /// Whether the process gets a terminal.
    pub tty: bool,
    /// Whether standard input stays open.
    pub open_stdin: bool,
    /// Whether the root filesystem is read-only.
    pub read_only: bool,
    /// Whether an init process runs as PID 1. `None` means the node's default, which is no.
    pub init: Option<bool>,
    /// Signal that asks the process to stop. Empty means the image's signal, or SIGTERM if it has
    /// none.
    pub stop_signal: String,
    /// Time between the stop signal and SIGKILL. `None` means [`DEFAULT_STOP_GRACE_PERIOD`].
    pub stop_grace_period: Option<Duration>,
    /// How the container's health is checked. `None` means as the image says.
    pub healthcheck: Option<Healthcheck>,
    /// Mounted files, volumes and memory.
    pub mounts: Vec<Mount>,
    /// Extra `/etc/hosts` lines in the form `address name...`.
    pub hosts: Vec<String>,
    /// Resolver settings.
    pub dns: DnsConfig,
    /// Kernel parameters in the container's namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Capabilities added to the default set.
    pub capability_add: Vec<String>,
    /// Capabilities removed from the default set.
    pub capability_drop: Vec<String>,
    /// Other limits of what the processes may do.
    pub privileges: Privileges,
    /// Resource limits of the process.
    pub ulimits: Vec<Ulimit>,
    /// Adjusts how likely the kernel is to kill the container when memory runs out, from -1000
    /// (never) to 1000.
    pub oom_score_adj: i64,
    /// Secrets that the container sees as files.
    pub secrets: Vec<FileReference>,
    /// Configs that the container sees as files.
    pub configs: Vec<FileReference>,
    /// Registry credentials as the client sent them (base64url JSON). The API never returns them.
    pub registry_auth: String,
}

impl ContainerSpec {
    /// Whether its capabilities include `NET_ADMIN`.
    pub fn has_net_admin(&self) -> bool {
        let has = |list: &[String], wanted: &str| {
            let mut names = list.iter().map(|name| name.to_ascii_uppercase());
            names.any(|name| name.trim_start_matches("CAP_") == wanted)
        };
        let (add, drop) = (&self.capability_add, &self.capability_drop);
        has(add, "NET_ADMIN") || (has(add, "ALL") && !has(drop, "NET_ADMIN"))
    }
    /// The secrets and configs.
    pub fn files(&self) -> impl Iterator<Item = (FileKind, &FileReference)> {
        let secrets = self.secrets.iter().map(|file| (FileKind::Secret, file));
        let configs = self.configs.iter().map(|file| (FileKind::Config, file));
        secrets.chain(configs)
    }

    /// The references to secrets, or those to configs.
    pub const fn files_mut(&mut self, kind: FileKind) -> &mut Vec<FileReference> {
        match kind {
            FileKind::Secret => &mut self.secrets,
            FileKind::Config => &mut self.configs,
        }
    }
}

/// Time between the stop signal and SIGKILL when the user gave none.
pub const DEFAULT_STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// In place of the address of an extra host: the node that runs the task.
pub const HOST_GATEWAY: &str = "host-gateway";

/// Resolver settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsConfig {
    /// DNS servers that replace the node's.
    pub nameservers: Vec<String>,
    /// Search domains.
    pub search: Vec<String>,
    /// Options of resolv.conf.
    pub options: Vec<String>,
}

/// The resources of setrlimit(2), as [`Ulimit::name`] has them.
pub const ULIMITS: [&str; 16] = [
    "as",
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

/// A limit of setrlimit(2).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ulimit {
    /// Name of the resource in lower case, without `RLIMIT_`.
    pub name: String,
    /// Soft limit.
    pub soft: i64,
    /// Hard limit.
    pub hard: i64,
}

/// What happens when a task ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartPolicy {
    /// Whether a task is replaced when it ends.
    pub condition: RestartCondition,
    /// Delay before the replacement starts.
    pub delay: Duration,
    /// Maximal number of restarts within `window`. 0 means no limit.
    pub max_attempts: u64,
    /// The period in which restarts are counted. Zero counts all of them.
    pub window: Duration,
    /// Whether the user gave no `delay`. It then has the default value, and `service inspect` does
    /// not show it.
    pub delay_left_out: bool,
    /// Whether the user gave no `window`. `service inspect` shows a window of zero only if the user
    /// gave it.
    pub window_left_out: bool,
}

impl Default for RestartPolicy {
    /// Docker Swarm's defaults.
    fn default() -> Self {
        Self {
            condition: RestartCondition::Any,
            delay: Duration::from_secs(5),
            max_attempts: 0,
            window: Duration::ZERO,
            delay_left_out: false,
            window_left_out: true,
        }
    }
}

/// Whether a task is replaced when it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartCondition {
    /// Always.
    #[default]
    Any,
    /// Only if it failed.
    OnFailure,
    /// Never.
    None,
}

/// On which nodes tasks may run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// Expressions such as `node.role==worker`. A node must satisfy all of them.
    pub constraints: Vec<String>,
    /// Node labels such as `node.labels.zone`. Tasks are spread evenly over their values.
    pub spread: Vec<String>,
    /// Maximal number of the service's tasks per node. 0 means no limit.
    pub max_replicas: u64,
    /// Platforms that tasks can run on. Empty means all.
    pub platforms: Vec<Platform>,
}
