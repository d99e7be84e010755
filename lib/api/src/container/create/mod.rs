//! The requests that create and update a standalone container, and the [`Definition`] that they
//! stand for. The checks and their messages are those of Docker 28.5. What Docker notices only at
//! the start is refused here if the request alone shows it.
//!
//! | module | subject |
//! |---|---|
//! | `host_config` | the JSON of `HostConfig` |
//! | `mounts`, `network`, `resources`, `runtime` | its parts as core types |
//! | `update` | `docker update` |
#![expect(clippy::zero_sized_map_values, reason = "`Set` is the form in JSON")]

mod host_config;
mod mounts;
mod network;
mod resources;
mod runtime;
#[cfg(test)]
mod tests;
mod update;

use core::time::Duration;
use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::Value;
use swarm_derive::docker;
use swarm_model::{
    logs::driver::{LogPlan, LogRefusal},
    requests::check_etc_files,
    standalone::{Definition, restart},
    types::{self, ContainerSpec, DnsConfig, Labels, LogDriver},
};

pub(crate) use self::network::port_range;
pub use self::{
    host_config::{
        DeviceMapping, DeviceRequest, HostConfig, LogConfig, PortBinding, RestartPolicy,
        ThrottleDevice, WeightDevice,
    },
    network::{EndpointIpam, EndpointSettings, NetworkingConfig},
    update::{ContainerUpdate, ContainerUpdated},
};
pub(super) use self::{mounts::bind_mode, resources::memory_and_swap};
use crate::{
    HttpError,
    container::{TASK_ID_LABEL, spec::Healthcheck},
    json::convert,
};

/// Stands for a stop timeout of -1. It is small enough to be added to any time.
const NO_STOP_TIMEOUT: Duration = Duration::from_secs(1 << 32);
/// `HOST_NAME_MAX`, which also limits the domain name.
const MAX_HOSTNAME_BYTES: usize = 64;

/// The request of `/containers/create`: Docker's `Config` with two more members.
#[docker(omitempty)]
#[derive(Eq)]
pub struct ContainerCreate {
    /// Hostname. Empty means the short identifier.
    pub hostname: String,
    /// NIS domain name.
    pub domainname: String,
    /// `user[:group]`.
    pub user: String,
    /// Whether the client means to attach to stdin. It is only shown.
    pub attach_stdin: bool,
    /// The same for stdout.
    pub attach_stdout: bool,
    /// The same for stderr.
    pub attach_stderr: bool,
    /// Ports such as `80/tcp`, besides the image's.
    pub exposed_ports: Set,
    /// Whether the process gets a terminal.
    pub tty: bool,
    /// Whether stdin stays open.
    pub open_stdin: bool,
    /// Whether stdin is closed when the first attached client closes it.
    pub stdin_once: bool,
    /// `NAME=value` pairs.
    pub env: Vec<String>,
    /// Replaces the image's CMD.
    pub cmd: Words,
    /// The health check.
    pub healthcheck: Option<Healthcheck>,
    /// Only has a meaning on Windows, but images for Linux have it, too.
    pub args_escaped: bool,
    /// Image reference or identifier.
    pub image: String,
    /// Paths of anonymous volumes.
    pub volumes: Set,
    /// Working directory.
    pub working_dir: String,
    /// Replaces the image's ENTRYPOINT. `[]` removes it, and `[""]` removes the image's CMD, too.
    pub entrypoint: Option<Words>,
    /// Whether the container has no network.
    pub network_disabled: bool,
    /// The MAC address on the primary network. Clients from 1.44 on set it in the endpoint.
    pub mac_address: String,
    /// ONBUILD instructions of an image that is committed from the container.
    pub on_build: Vec<String>,
    /// Labels.
    pub labels: Labels,
    /// Signal that asks the process to stop.
    pub stop_signal: String,
    /// Seconds between the stop signal and SIGKILL. A negative number means no limit.
    pub stop_timeout: Option<i64>,
    /// Replaces the image's SHELL.
    pub shell: Words,
    /// The settings that concern the host.
    pub host_config: HostConfig,
    /// The settings for each network.
    pub networking_config: NetworkingConfig,
}

/// Docker's form of a set: an object of empty objects.
pub type Set = BTreeMap<String, Empty>;

/// The value of a member of a [`Set`].
#[docker]
#[derive(Eq)]
pub struct Empty {}

/// A command. In a request, a single string stands for a list of one word.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Words(pub Vec<String>);

impl<'de> Deserialize<'de> for Words {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(source)?;
        if let Value::String(word) = value {
            return Ok(Self(vec![word]));
        }
        Vec::deserialize(value).map(Self).map_err(D::Error::custom)
    }
}

/// The reply to `/containers/create`.
#[docker]
pub struct ContainerCreated {
    /// The container's identifier.
    pub id: String,
    /// Settings that have no effect.
    pub warnings: Vec<String>,
}

/// Checks the name of a container, and returns it without a leading slash.
pub fn check_name(name: &str) -> Result<&str, HttpError> {
    let bare = name.strip_prefix('/').unwrap_or(name);
    let is_valid = bare.len() > 1
        && bare.starts_with(|c: char| c.is_ascii_alphanumeric())
        && bare
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    require(is_valid, || {
        format!("Invalid container name ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")
    })?;
    Ok(bare)
}

/// Fails with status 400 unless the condition holds.
fn require<T: Into<String>>(holds: bool, message: impl FnOnce() -> T) -> Result<(), HttpError> {
    if holds {
        Ok(())
    } else {
        Err(HttpError::invalid(message()))
    }
}

impl ContainerCreate {
    /// Checks the request. Returns what it asks for, and warnings for the reply.
    pub fn definition(&self) -> Result<(Definition, Vec<String>), HttpError> {
        let host = &self.host_config;
        self.check_config()?;
        let mut warnings = Vec::from_iter(mounts::ignored_driver(host));
        let (resources, limits) = resources::read(host, &mut warnings)?;
        let mut definition = Definition {
            spec: self.spec()?,
            resources,
            log_driver: log_driver(&host.log_config)?,
            runtime: runtime::options(self, limits)?,
            restart: restart_policy(&host.restart_policy)?,
            auto_remove: host.auto_remove,
            volumes_from: mounts::volumes_from(host)?,
            ..Definition::default()
        };
        require(
            !host.auto_remove || definition.restart == restart::RestartPolicy::No,
            || "can't create 'AutoRemove' container with restart policy",
        )?;
        runtime::read_security_options(&host.security_opt, &mut definition, &mut warnings)?;
        network::read(self, &mut definition, &mut warnings)?;
        check_etc_files(&definition.spec).map_err(HttpError::invalid)?;
        Ok((definition, warnings))
    }

    fn check_config(&self) -> Result<(), HttpError> {
        require(
            *self != Self::default(),
            || "config cannot be empty in order to create a container",
        )?;
        require(!self.image.is_empty(), || "no image specified")?;
        let directory = &self.working_dir;
        require(directory.is_empty() || directory.starts_with('/'), || {
            format!(
                "the working directory '{directory}' is invalid, it needs to be an absolute path"
            )
        })?;
        for entry in &self.env {
            let has_name = !entry.is_empty() && !entry.starts_with('=');
            require(has_name && !entry.contains('\0'), || {
                format!("invalid environment variable: {entry}")
            })?;
        }
        for (what, name) in [
            ("hostname", &self.hostname),
            ("domain name", &self.domainname),
        ] {
            let fits = name.len() <= MAX_HOSTNAME_BYTES && !name.contains(char::is_control);
            require(fits, || {
                format!(
                    "invalid {what} {name:?}: at most {MAX_HOSTNAME_BYTES} bytes without control characters are allowed"
                )
            })?;
        }
        // The worker removes a container with this label if it has no such task.
        require(!self.labels.contains_key(TASK_ID_LABEL), || {
            format!("the label {TASK_ID_LABEL} is reserved for the tasks of services")
        })
    }

    fn spec(&self) -> Result<ContainerSpec, HttpError> {
        let host = &self.host_config;
        let grace = |seconds| u64::try_from(seconds).map_or(NO_STOP_TIMEOUT, Duration::from_secs);
        Ok(ContainerSpec {
            image: self.image.clone(),
            labels: self.labels.clone(),
            command: self.entrypoint.clone().unwrap_or_default().0,
            args: self.cmd.0.clone(),
            hostname: self.hostname.clone(),
            env: self.env.clone(),
            dir: self.working_dir.clone(),
            user: self.user.clone(),
            groups: host.group_add.clone(),
            tty: self.tty,
            open_stdin: self.open_stdin,
            read_only: host.readonly_rootfs,
            init: host.init,
            stop_signal: self.stop_signal.clone(),
            stop_grace_period: self.stop_timeout.map(|it| grace(it).min(NO_STOP_TIMEOUT)),
            healthcheck: self.healthcheck.as_ref().map(healthcheck).transpose()?,
            mounts: mounts::read(host)?,
            hosts: network::extra_hosts(&host.extra_hosts)?,
            dns: DnsConfig {
                nameservers: host.dns.clone(),
                search: host.dns_search.clone(),
                options: host.dns_options.clone(),
            },
            sysctls: host.sysctls.clone(),
            capability_add: host.cap_add.clone(),
            capability_drop: host.cap_drop.clone(),
            ulimits: convert::new(host.ulimits.clone())?,
            oom_score_adj: host.oom_score_adj,
            ..ContainerSpec::default()
        })
    }
}

fn healthcheck(check: &Healthcheck) -> Result<types::Healthcheck, HttpError> {
    for (name, nanoseconds) in [
        ("Interval", check.interval),
        ("Timeout", check.timeout),
        ("StartPeriod", check.start_period),
        ("StartInterval", check.start_interval),
    ] {
        require(nanoseconds == 0 || nanoseconds >= 1_000_000, || {
            format!("{name} in Healthcheck cannot be less than 1ms")
        })?;
    }
    require(
        check.retries >= 0,
        || "Retries in Healthcheck cannot be negative",
    )?;
    convert::new(check.clone())
}

fn restart_policy(policy: &RestartPolicy) -> Result<restart::RestartPolicy, HttpError> {
    let invalid = |reason: &str| HttpError::invalid(format!("invalid restart policy: {reason}"));
    let count = policy.maximum_retry_count;
    if count < 0 {
        return Err(invalid("maximum retry count cannot be negative"));
    }
    match policy.name.as_str() {
        "on-failure" => Ok(restart::RestartPolicy::OnFailure {
            max_retries: u32::try_from(count).unwrap_or(u32::MAX),
        }),
        "no" | "always" | "unless-stopped" if count > 0 => Err(invalid(
            "maximum retry count can only be used with 'on-failure'",
        )),
        "" | "no" => Ok(restart::RestartPolicy::No),
        "always" => Ok(restart::RestartPolicy::Always),
        "unless-stopped" => Ok(restart::RestartPolicy::UnlessStopped),
        name => Err(invalid(&format!(
            "unknown policy '{name}'; use one of 'no', 'always', 'on-failure', or 'unless-stopped'"
        ))),
    }
}

fn log_driver(config: &LogConfig) -> Result<Option<LogDriver>, HttpError> {
    let driver = LogDriver {
        name: config.kind.clone(),
        options: config.config.clone(),
    };
    let driver = Some(driver).filter(|driver| *driver != LogDriver::default());
    match LogPlan::of(driver.as_ref()) {
        Ok(_) => Ok(driver),
        Err(refusal @ LogRefusal::Unsupported(_)) => Err(HttpError::new(501, refusal.to_string())),
        Err(refusal) => Err(HttpError::invalid(refusal.to_string())),
    }
}
