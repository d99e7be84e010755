//! Containers of this node: what the executor knows about them, and how a reference selects one.
//! The modules have the spec, the JSON views, and the types of create, exec, archive and stats.

pub mod archive;
pub mod attach;
pub mod create;
pub mod detach;
pub mod exec;
pub mod mount;
pub mod spec;
pub mod stats;
pub mod ulimit;
pub mod view;

use core::{net::Ipv4Addr, time::Duration};
use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
use swarm_derive::docker;
use swarm_model::{
    devices::HostAccess,
    health_check::{Health, HealthPlan, HealthStatus},
    standalone::networking::{Connected, Networking},
    time::Timestamp,
    types::{ContainerSpec, Labels, LogDriver, NodeNetwork, PortConfig, ResourceRequirements},
};

use self::create::ContainerCreate;
use crate::HttpError;

/// Label with the task's identifier.
pub const TASK_ID_LABEL: &str = "com.docker.swarm.task.id";

/// What is known about a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    /// Identifier: 64 hexadecimal digits.
    pub id: String,
    /// Name without a slash: `service.slot.task`.
    pub name: String,
    /// The image reference that it was made from.
    pub image: String,
    /// Identifier of the image: `sha256:...`.
    pub image_id: String,
    /// The executable and its arguments.
    pub command: Vec<String>,
    /// The user's spec.
    pub spec: ContainerSpec,
    /// Limits and reservations.
    pub resources: ResourceRequirements,
    /// When it was created.
    pub created_at: Timestamp,
    /// Its state.
    pub state: ContainerState,
    /// Why it failed to start. Empty otherwise.
    pub error: String,
    /// How its health is checked. `None` if it is not.
    pub health_plan: Option<HealthPlan>,
    /// What the health check has found since the container was started.
    pub health: Option<Health>,
    /// Labels.
    pub labels: Labels,
    /// Networks, in the order of attachment.
    pub networks: Vec<ContainerNetwork>,
    /// The identifiers of the networks of its latest run, by name, where [`Self::networks`] may
    /// lack them. Docker shows none before the first start.
    pub network_ids: BTreeMap<String, String>,
    /// The network of the node that it uses if it has no others.
    pub node_network: NodeNetwork,
    /// Mounts.
    pub mounts: Vec<ContainerMount>,
    /// Ports published only on this node.
    pub host_ports: Vec<PortConfig>,
    /// The log driver.
    pub log_driver: LogDriver,
    /// Where the log is on the host. Empty if the driver writes no files.
    pub log_path: String,
    /// The OCI runtime. Empty stands for runc.
    pub runtime: String,
    /// The AppArmor profile. Empty if it has none.
    pub apparmor_profile: String,
    /// Whether it has its own cgroup namespace.
    pub cgroup_namespace: bool,
    /// The devices and privileges of a task.
    pub host_access: HostAccess,
    /// How many words of the command are its entrypoint.
    pub entrypoint_words: usize,
    /// The ports that its image exposes, as `80/tcp`.
    pub exposed_ports: Vec<String>,
    /// Where its image declares volumes.
    pub image_volumes: Vec<String>,
    /// Whether the kernel killed one of its processes for lack of memory.
    pub oom_killed: bool,
    /// Files that belong to it.
    pub paths: ContainerPaths,
    /// Whether it is prepared for a task that is still to start.
    pub is_prepared: bool,
    /// `None` for a task's container.
    pub standalone: Option<Box<Standalone>>,
}

/// What only a standalone container has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standalone {
    /// What it was created with, and later updates.
    pub request: ContainerCreate,
    /// The networks and ports that it asks for now.
    pub networking: Networking,
    /// Those that it has while it runs.
    pub connected: Option<Connected>,
    /// How often its restart policy has started it.
    pub restart_count: u32,
    /// What [`ContainerState`] does not say.
    pub phase: Phase,
    /// The exit code and the reason, if its latest start has failed.
    pub failure: Option<(u32, String)>,
}

/// The states that only a standalone container can have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// None of them.
    #[default]
    Normal,
    /// Its processes are frozen.
    Paused,
    /// It has exited, and waits to be started by its restart policy.
    Restarting,
    /// It is being removed.
    Removing,
    /// Its removal has failed.
    Dead,
}

/// Paths that the inspection of a container shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerPaths {
    /// Where its `/etc/hostname`, `/etc/hosts` and `/etc/resolv.conf` are on the host.
    pub name_files: [String; 3],
    /// Its network namespace on the host.
    pub netns: String,
    /// What is hidden in the container.
    pub masked: &'static [&'static str],
    /// What is read-only in the container.
    pub read_only: &'static [&'static str],
}

/// The identifier of a container's attachment to a network. Every node can compute it.
pub(crate) fn endpoint_id(container_name: &str, network_id: &str) -> String {
    hex::encode(Sha256::digest(format!("{container_name} {network_id}")))
}

pub(crate) fn runtime_name(runtime: &str) -> &str {
    if runtime.is_empty() { "runc" } else { runtime }
}

/// The state of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ContainerState {
    /// It was created but not started.
    #[default]
    Created,
    /// It runs.
    Running {
        /// Process identifier of its first process.
        pid: u32,
        /// When it was started.
        started_at: Timestamp,
    },
    /// It has ended.
    Exited {
        /// Exit code of the process.
        code: i32,
        /// When it was started.
        started_at: Timestamp,
        /// When it ended.
        finished_at: Timestamp,
    },
}

/// A container's attachment to a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerNetwork {
    /// Name of the network.
    pub network: String,
    /// Its identifier.
    pub network_id: String,
    /// Address on the network.
    pub address: Ipv4Addr,
    /// Prefix length of the subnet.
    pub prefix_len: u8,
    /// Gateway. `None` if the default route does not use this network.
    pub gateway: Option<Ipv4Addr>,
    /// MAC address: `02:42:...`.
    pub mac_address: String,
    /// Additional DNS names on the network.
    pub aliases: Vec<String>,
    /// `None` without IPv6.
    pub ipv6: Option<swarm_model::types::Ipv6Link>,
    /// The identifier by which the network's plugins know the attachment.
    pub plugin_endpoint: Option<String>,
}

impl ContainerNetwork {
    /// The identifier of the attachment.
    pub(crate) fn endpoint_id(&self, container_name: &str) -> String {
        let computed = || endpoint_id(container_name, &self.network_id);
        self.plugin_endpoint.clone().unwrap_or_else(computed)
    }

    /// Its IPv4 address, unless the network has only IPv6.
    pub fn ipv4(&self) -> Option<Ipv4Addr> {
        Some(self.address).filter(|it| !swarm_model::types::is_placeholder(*it))
    }
}

/// A mount.
#[docker]
#[derive(Eq)]
pub struct ContainerMount {
    /// `bind`, `volume` or `tmpfs`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Name of a volume.
    #[omitempty]
    pub name: String,
    /// Path on the host.
    pub source: String,
    /// Path in the container.
    pub destination: String,
    /// Driver of a volume.
    #[omitempty]
    pub driver: String,
    /// Options in Docker's short form.
    pub mode: String,
    /// Whether it is writable.
    #[serde(rename = "RW")]
    pub rw: bool,
    /// Propagation of a bind mount.
    pub propagation: String,
}

/// The response to `/containers/{id}/wait`.
#[docker]
pub struct WaitResponse {
    /// Exit code of the container.
    pub status_code: i64,
    /// Why the exit code is unknown, or the container was not removed.
    #[omitempty]
    pub error: Option<WaitError>,
}

/// The error in a [`WaitResponse`], whose status has been sent by then.
#[docker]
pub struct WaitError {
    /// Its text.
    pub message: String,
}

impl WaitResponse {
    /// The response with an exit code, and perhaps an error.
    pub fn new(status_code: i64, error: Option<String>) -> Self {
        let error = error.map(|message| WaitError { message });
        Self { status_code, error }
    }
}

impl Container {
    /// Whether the container runs.
    pub fn is_running(&self) -> bool {
        matches!(self.state, ContainerState::Running { .. })
    }

    /// Always [`Phase::Normal`] for a task's container.
    pub fn phase(&self) -> Phase {
        self.standalone
            .as_ref()
            .map_or(Phase::Normal, |it| it.phase)
    }

    /// Whether Docker counts it as running, which includes the wait for a restart.
    pub fn is_active(&self) -> bool {
        self.is_running() || self.phase() == Phase::Restarting
    }

    /// The exit code and the reason, if the latest start of a standalone container has failed.
    fn failure(&self) -> Option<&(u32, String)> {
        self.standalone.as_ref()?.failure.as_ref()
    }

    /// The exit code of its latest run or failed start. 0 while it runs.
    pub(crate) fn exit_code(&self) -> i64 {
        match (&self.state, self.failure()) {
            (ContainerState::Running { .. }, _) | (ContainerState::Created, None) => 0,
            (_, Some((code, _))) => (*code).into(),
            (ContainerState::Exited { code, .. }, None) => (*code).into(),
        }
    }

    /// Docker's name for the state.
    pub fn state_name(&self) -> &'static str {
        match (self.phase(), &self.state) {
            (Phase::Paused, _) => "paused",
            (Phase::Restarting, _) => "restarting",
            (_, ContainerState::Running { .. }) => "running",
            (Phase::Removing, _) => "removing",
            (Phase::Dead, _) => "dead",
            (Phase::Normal, ContainerState::Created) => "created",
            (Phase::Normal, ContainerState::Exited { .. }) => "exited",
        }
    }

    /// Docker's name for the health. `none` if it is not checked. A standalone container that is
    /// stopped or paused is unhealthy, whatever its last check has found.
    pub fn health_name(&self) -> &'static str {
        let is_idle = self.standalone.is_some() && self.state_name() != "running";
        match self.health.as_ref().map(|health| health.status) {
            None => "none",
            Some(_) if is_idle => "unhealthy",
            Some(HealthStatus::Starting) => "starting",
            Some(HealthStatus::Healthy) => "healthy",
            Some(HealthStatus::Unhealthy) => "unhealthy",
        }
    }

    /// Docker's description of the state.
    pub(crate) fn status_text(&self, now: Timestamp) -> String {
        let since = |time| human_duration(now.since(time));
        match (self.phase(), &self.state) {
            (Phase::Paused, ContainerState::Running { started_at, .. }) => {
                format!("Up {} (Paused)", since(*started_at))
            }
            (_, ContainerState::Running { started_at, .. }) => {
                let health = self.health.as_ref().map(|health| match health.status {
                    HealthStatus::Starting => " (health: starting)",
                    HealthStatus::Healthy => " (healthy)",
                    HealthStatus::Unhealthy => " (unhealthy)",
                });
                format!("Up {}{}", since(*started_at), health.unwrap_or_default())
            }
            (Phase::Removing, _) => String::from("Removal In Progress"),
            (Phase::Dead, _) => String::from("Dead"),
            (_, ContainerState::Created) => String::from("Created"),
            (Phase::Restarting, ContainerState::Exited { finished_at, .. }) => {
                format!(
                    "Restarting ({}) {} ago",
                    self.exit_code(),
                    since(*finished_at)
                )
            }
            (_, ContainerState::Exited { finished_at, .. }) => {
                format!("Exited ({}) {} ago", self.exit_code(), since(*finished_at))
            }
        }
    }
}

/// Finds a container by its identifier, its name (with or without a slash), or a prefix that only
/// one identifier has.
pub fn find<'a>(containers: &'a [Container], reference: &str) -> Result<&'a Container, HttpError> {
    find_by(containers, reference, |it| [&it.id, &it.name])
}

/// [`find`] among anything that has an identifier and a name.
pub fn find_by<'a, T>(
    containers: &'a [T],
    reference: &str,
    id_and_name: impl Fn(&'a T) -> [&'a str; 2],
) -> Result<&'a T, HttpError> {
    let wanted_name = reference.strip_prefix('/').unwrap_or(reference);
    let exact = containers.iter().find(|container| {
        let [id, name] = id_and_name(container);
        id == reference || name == wanted_name
    });
    if let Some(container) = exact {
        return Ok(container);
    }
    let mut matches = containers.iter().filter(|container| {
        !reference.is_empty() && id_and_name(container)[0].starts_with(reference)
    });
    match (matches.next(), matches.next()) {
        (Some(container), None) => Ok(container),
        (Some(_), Some(_)) => Err(HttpError::invalid(format!(
            "Multiple IDs found with provided prefix: {reference}"
        ))),
        (None, _) => Err(HttpError::new(
            404,
            format!("No such container: {reference}"),
        )),
    }
}

/// Formats a duration like Go's `units.HumanDuration`.
pub fn human_duration(span: Duration) -> String {
    let seconds = span.as_secs();
    let minutes = seconds / 60;
    // Docker rounds to the nearest hour.
    let hours = (span.as_secs() + 1800) / 3600;
    match (seconds, minutes, hours) {
        (0, _, _) => String::from("Less than a second"),
        (1, _, _) => String::from("1 second"),
        (2..=59, _, _) => format!("{seconds} seconds"),
        (_, 1, _) => String::from("About a minute"),
        (_, 2..=59, _) => format!("{minutes} minutes"),
        (_, _, 1) => String::from("About an hour"),
        (_, _, 2..=47) => format!("{hours} hours"),
        (_, _, 48..=335) => format!("{} days", hours / 24),
        (_, _, 336..=1439) => format!("{} weeks", hours / 24 / 7),
        (_, _, 1440..=17519) => format!("{} months", hours / 24 / 30),
        (_, _, _) => format!("{} years", hours / 24 / 365),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(id: &str, name: &str) -> Container {
        Container {
            id: id.to_owned(),
            name: name.to_owned(),
            ..Container::default()
        }
    }

    #[test]
    fn a_container_is_found_by_identifier_name_or_unique_prefix() {
        let containers = [named("aa11", "web.1.x"), named("aa22", "web.2.y")];
        let found = |reference| find(&containers, reference).map(|container| container.id.as_str());
        assert_eq!(found("aa11"), Ok("aa11"));
        assert_eq!(found("web.2.y"), Ok("aa22"));
        assert_eq!(found("/web.2.y"), Ok("aa22"));
        assert_eq!(found("aa2"), Ok("aa22"));
        let refusal = |reference| found(reference).unwrap_err().to_string();
        assert_eq!(refusal("aa"), "Multiple IDs found with provided prefix: aa");
        assert_eq!(refusal("zz"), "No such container: zz");
        assert_eq!(refusal(""), "No such container: ");
    }

    #[test]
    fn the_status_of_a_running_container_ends_with_its_health() {
        let with = |status| {
            let container = Container {
                state: ContainerState::Running {
                    pid: 1,
                    started_at: Timestamp(0),
                },
                health: Some(Health {
                    status,
                    ..Health::default()
                }),
                ..Container::default()
            };
            container.status_text(Timestamp(5_000_000_000))
        };
        assert_eq!(
            with(HealthStatus::Starting),
            "Up 5 seconds (health: starting)"
        );
        assert_eq!(with(HealthStatus::Healthy), "Up 5 seconds (healthy)");
        assert_eq!(with(HealthStatus::Unhealthy), "Up 5 seconds (unhealthy)");
    }

    /// The unit changes at the same durations as in Docker 28.5.
    #[test]
    fn durations_are_formatted_like_dockers() {
        for (seconds, text) in [
            (0, "Less than a second"),
            (1, "1 second"),
            (59, "59 seconds"),
            (60, "About a minute"),
            (119, "About a minute"),
            (120, "2 minutes"),
            (3599, "59 minutes"),
            (3600, "About an hour"),
            (5399, "About an hour"),
            (5400, "2 hours"),
            (3600 * 47, "47 hours"),
            (3600 * 48, "2 days"),
            (86400 * 13, "13 days"),
            (86400 * 14, "2 weeks"),
            (86400 * 59, "8 weeks"),
            (86400 * 60, "2 months"),
            (86400 * 90, "3 months"),
            (86400 * 729, "24 months"),
            (86400 * 730, "2 years"),
        ] {
            let span = Duration::from_secs(seconds);
            assert_eq!(human_duration(span), text, "{seconds}");
        }
    }
}
