//! What a caller asks for. A container is described by `swarm-model`'s own specification; what that
//! means for the kernel is decided in `oci`, what it means for containerd in `containerd`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
pub use swarm_agent_images::{PullRequest, RegistryCredentials};
pub use swarm_agent_logs::LogRotation;
pub use swarm_executor_base::ContainerId;
use swarm_model::devices::HostAccess;
use swarm_model::standalone::runtime::RuntimeOptions;
use swarm_model::types::{
    ContainerSpec, DEFAULT_STOP_GRACE_PERIOD, FileData, LogDriver, MountKind, ResourceRequirements,
};

use crate::Error;
use crate::signal::{SIGTERM, parse_signal};

/// A container to make: the spec as managers send it, and what only this node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSetup {
    /// The user's spec. `labels` are all labels of the container, the caller's own among them.
    pub spec: ContainerSpec,
    pub resources: ResourceRequirements,
    /// Docker's name (`web.1.<task id>`). It is only shown; containers are identified by their
    /// [`ContainerId`].
    pub name: String,
    /// Path of a prepared network namespace; `None`: a new one with nothing but `lo`.
    pub netns: Option<PathBuf>,
    /// The user's `net.*` sysctls that this namespace has got already. They are only shown.
    pub netns_sysctls: BTreeMap<String, String>,
    /// Whether that is the host's own namespace, whose settings no container changes.
    pub host_network: bool,
    /// Whole text of `/etc/hosts` and `/etc/resolv.conf`.
    pub hosts: String,
    pub resolv_conf: String,
    /// Secrets and configs. They are never stored with the container.
    #[serde(skip)]
    pub files: Vec<ContainerFile>,
    /// `NAME=value` of the variables that have secrets. They are never stored either: `spec` has their
    /// templates.
    #[serde(skip)]
    pub secret_env: Vec<FileData>,
    /// `None`: as the executor is configured. Containers of version 0.1.0 may have it.
    pub log: Option<LogRotation>,
    /// Where the output goes; `None`: as the executor is configured.
    pub log_driver: Option<LogDriver>,
    /// `None` for a task.
    pub standalone: Option<RuntimeOptions>,
    /// What the node has granted to a task. The executor never derives it from labels.
    #[serde(skip_serializing_if = "HostAccess::is_empty")]
    pub host_access: HostAccess,
}

impl ContainerSetup {
    /// What changes the runtime specification of a plain task.
    pub(crate) fn runtime_options(&self) -> Option<RuntimeOptions> {
        let access = &self.host_access;
        self.standalone.clone().or_else(|| {
            (!access.is_empty()).then(|| RuntimeOptions {
                privileged: access.privileged,
                devices: access.devices.clone(),
                cdi_devices: access.cdi_devices.clone(),
                ..RuntimeOptions::default()
            })
        })
    }
}

/// A file that the container can read. Its content is only in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerFile {
    /// Absolute path in the container.
    pub target: String,
    pub data: FileData,
    pub uid: u32,
    pub gid: u32,
    /// Permission bits.
    pub mode: u32,
}

pub fn stop_grace_period(spec: &ContainerSpec) -> Duration {
    spec.stop_grace_period.unwrap_or(DEFAULT_STOP_GRACE_PERIOD)
}

pub fn stop_signal(spec: &ContainerSpec, of_image: Option<&String>) -> Result<u32, Error> {
    let own = Some(&spec.stop_signal).filter(|name| !name.is_empty());
    own.or(of_image)
        .map_or(Ok(SIGTERM), |name| parse_signal(name))
}

pub fn uses_volume(spec: &ContainerSpec, name: &str) -> bool {
    let mut kinds = spec.mounts.iter().map(|mount| &mount.kind);
    kinds.any(|kind| matches!(kind, MountKind::Volume(volume) if volume.source == name))
}

/// A command to run in a running container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecSpec {
    pub command: Vec<String>,
    /// Added to the container's own environment.
    pub env: Vec<String>,
    pub workdir: Option<String>,
    pub user: Option<String>,
    pub tty: bool,
    /// Open a standard input that [`crate::ExecStream`] can write to.
    pub stdin: bool,
    /// Height and width of its terminal at the start.
    pub console_size: Option<[u16; 2]>,
    /// With all capabilities.
    pub privileged: bool,
}

/// What a client wants of a container's streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttachSpec {
    /// First what is in the log.
    pub logs: bool,
    /// The output from now on.
    pub stream: bool,
    /// Its standard input too; only with `stream`.
    pub stdin: bool,
}

/// Whether the first client that ends its input closes the container's stdin. With a terminal
/// that would hang up.
pub(crate) fn closes_stdin(setup: &ContainerSetup) -> bool {
    let standalone = setup.standalone.as_ref();
    standalone.is_some_and(|options| options.stdin_once) && !setup.spec.tty
}
