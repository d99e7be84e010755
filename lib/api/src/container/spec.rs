//! The specification of a task's container, as users write it.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_derive::docker;
use swarm_model::types::{self, Labels, SeccompMode};

use crate::{
    HttpError,
    container::mount::Mount,
    json::convert::{FromJson, Struct, ToJson, set_from_json, to_json},
};

/// The specification of a task's container. It does not include registry credentials.
#[docker(omitempty, types::ContainerSpec)]
pub struct ContainerSpec {
    /// Image reference.
    pub image: String,
    /// Container labels.
    pub labels: Labels,
    /// Replaces the image's ENTRYPOINT.
    pub command: Vec<String>,
    /// Replaces the image's CMD.
    pub args: Vec<String>,
    /// Hostname.
    pub hostname: String,
    /// `NAME=value` pairs.
    pub env: Vec<String>,
    /// Working directory.
    pub dir: String,
    /// `user[:group]`.
    pub user: String,
    /// Additional groups.
    pub groups: Vec<String>,
    /// Security settings.
    #[unless_empty]
    pub privileges: Option<Privileges>,
    /// Whether an init process runs as PID 1.
    pub init: Option<bool>,
    /// Signal that asks the process to stop.
    pub stop_signal: String,
    /// Whether the process gets a terminal.
    #[serde(rename = "TTY")]
    pub tty: bool,
    /// Whether standard input stays open.
    pub open_stdin: bool,
    /// Whether the root filesystem is read-only.
    pub read_only: bool,
    /// Mounts.
    pub mounts: Vec<Mount>,
    /// Time between the stop signal and SIGKILL, in nanoseconds.
    #[range(0.., "ContainerSpec: stop-grace-period cannot be negative")]
    pub stop_grace_period: Option<i64>,
    /// The health check.
    pub healthcheck: Option<Healthcheck>,
    /// Additional lines of `/etc/hosts` in the form `address name...`.
    pub hosts: Vec<String>,
    /// Resolver settings.
    #[serde(rename = "DNSConfig")]
    #[core(dns)]
    pub dns_config: Option<DnsConfig>,
    /// Secrets that the container sees as files.
    pub secrets: Vec<SecretReference>,
    /// Configurations that the container sees as files.
    pub configs: Vec<ConfigReference>,
    /// Isolation of containers on Windows.
    #[always("default")]
    pub isolation: String,
    /// Kernel parameters.
    pub sysctls: BTreeMap<String, String>,
    /// Capabilities added to the default set.
    pub capability_add: Vec<String>,
    /// Capabilities removed from the default set.
    pub capability_drop: Vec<String>,
    /// Resource limits.
    pub ulimits: Vec<Ulimit>,
    /// Adjusts how likely the kernel is to kill the container when memory runs out, from -1000
    /// (never) to 1000.
    #[range(-1000..=1000, "Invalid value {}, range for oom score adj is [-1000, 1000]")]
    pub oom_score_adj: i64,
}

/// Security settings of a container.
#[docker(types::Privileges)]
pub struct Privileges {
    /// Credentials on Windows.
    #[unsupported]
    pub credential_spec: Option<BTreeMap<String, Value>>,
    /// Labels of SELinux.
    #[serde(rename = "SELinuxContext")]
    #[core(self)]
    #[unless_empty]
    pub selinux_context: Option<SelinuxContext>,
    /// Which system calls are allowed.
    #[core(self)]
    #[unless_empty]
    #[omitempty]
    pub seccomp: Option<Seccomp>,
    /// Whether AppArmor restricts the container.
    #[core(self)]
    #[unless_empty]
    #[omitempty]
    pub app_armor: Option<AppArmor>,
    /// Whether no program can give its process further rights.
    pub no_new_privileges: bool,
}

/// Labels of SELinux. Containers have none.
#[docker(types::Privileges)]
pub struct SelinuxContext {
    /// Whether there are none.
    #[core(selinux_disabled)]
    pub disable: bool,
    /// User of the label.
    #[core(selinux_label.user)]
    pub user: String,
    /// Its role.
    #[core(selinux_label.role)]
    pub role: String,
    /// Its type.
    #[core(selinux_label.kind)]
    #[serde(rename = "Type")]
    pub kind: String,
    /// Its level.
    #[core(selinux_label.level)]
    pub level: String,
}

/// Which system calls are allowed.
#[docker(omitempty)]
pub struct Seccomp {
    /// `default`, `unconfined` or `custom`.
    pub mode: String,
    /// The profile of the mode `custom`, in base64.
    pub profile: String,
}

/// Whether AppArmor restricts the container.
#[docker(omitempty)]
pub struct AppArmor {
    /// `default` or `disabled`.
    pub mode: String,
}

impl ToJson<Seccomp, Struct> for types::Privileges {
    fn to_json(&self) -> Seccomp {
        if self.seccomp == SeccompMode::Default && self.seccomp_profile.bytes().is_empty() {
            return Seccomp::default();
        }
        Seccomp {
            mode: to_json(&self.seccomp),
            profile: to_json(&self.seccomp_profile),
        }
    }
}

impl FromJson<Seccomp, Struct> for types::Privileges {
    fn set_from_json(&mut self, json: Seccomp) -> Result<(), HttpError> {
        if !json.mode.is_empty() {
            set_from_json(&mut self.seccomp, json.mode)?;
        }
        set_from_json(&mut self.seccomp_profile, json.profile)
    }
}

impl ToJson<AppArmor, Struct> for types::Privileges {
    fn to_json(&self) -> AppArmor {
        let mode = if self.apparmor_disabled {
            "disabled"
        } else {
            ""
        };
        AppArmor {
            mode: String::from(mode),
        }
    }
}

impl FromJson<AppArmor, Struct> for types::Privileges {
    fn set_from_json(&mut self, json: AppArmor) -> Result<(), HttpError> {
        self.apparmor_disabled = match json.mode.as_str() {
            "" | "default" => false,
            "disabled" => true,
            mode => return Err(HttpError::unknown_variant("AppArmorMode", mode)),
        };
        Ok(())
    }
}

/// A health check. Durations are in nanoseconds; 0 means the image's value.
#[docker(omitempty, types::Healthcheck)]
#[derive(Eq)]
pub struct Healthcheck {
    /// `NONE`, or `CMD` or `CMD-SHELL` followed by the command. Empty means the image's command.
    pub test: Vec<String>,
    /// Time between two checks.
    #[range(0.., "ContainerSpec: Interval in HealthConfig cannot be less than 1ms")]
    pub interval: i64,
    /// Time limit for one check.
    #[range(0.., "ContainerSpec: Timeout in HealthConfig cannot be less than 1ms")]
    pub timeout: i64,
    /// Time after the start in which failures do not count.
    #[range(0.., "ContainerSpec: StartPeriod in HealthConfig cannot be less than 1ms")]
    pub start_period: i64,
    /// Time between two checks in that period.
    #[range(0.., "ContainerSpec: StartInterval in HealthConfig cannot be less than 1ms")]
    pub start_interval: i64,
    /// Number of consecutive failures after which the container is unhealthy.
    pub retries: i64,
}

/// A secret that the container can read as a file.
#[docker(types::FileReference)]
pub struct SecretReference {
    /// The file.
    #[core(self)]
    pub file: Option<ReferenceFile>,
    /// Identifier of the secret.
    #[serde(rename = "SecretID")]
    #[core(file)]
    pub secret_id: String,
    /// Name of the secret.
    #[core(name)]
    pub secret_name: String,
}

/// A configuration that the container can read as a file, or that the container's runtime reads.
#[docker(types::FileReference)]
pub struct ConfigReference {
    /// The file.
    #[omitempty]
    #[core(self)]
    pub file: Option<ReferenceFile>,
    /// Present if the runtime reads the configuration, which is only for credentials on Windows.
    #[omitempty]
    #[unsupported]
    pub runtime: Option<BTreeMap<String, String>>,
    /// Identifier of the configuration.
    #[serde(rename = "ConfigID")]
    #[core(file)]
    pub config_id: String,
    /// Name of the configuration.
    #[core(name)]
    pub config_name: String,
}

/// The file of a secret or configuration.
#[docker]
pub struct ReferenceFile {
    /// Name or path of the file.
    pub name: String,
    /// Owner of the file.
    #[serde(rename = "UID")]
    pub uid: String,
    /// Group of the file.
    #[serde(rename = "GID")]
    pub gid: String,
    /// Permission bits of the file.
    pub mode: u32,
}

impl ToJson<ReferenceFile, Struct> for types::FileReference {
    fn to_json(&self) -> ReferenceFile {
        ReferenceFile {
            name: self.target.clone(),
            uid: self.uid.to_string(),
            gid: self.gid.to_string(),
            mode: self.mode,
        }
    }
}

impl FromJson<ReferenceFile, Struct> for types::FileReference {
    fn set_from_json(&mut self, json: ReferenceFile) -> Result<(), HttpError> {
        self.target = json.name;
        self.uid = user_number("UID", &json.uid)?;
        self.gid = user_number("GID", &json.gid)?;
        self.mode = json.mode;
        Ok(())
    }
}

/// Reads the number of a user or group. Nothing means root.
fn user_number(kind: &str, value: &str) -> Result<u32, HttpError> {
    if value.is_empty() {
        return Ok(0);
    }
    let number = value.parse();
    number.map_err(|_| HttpError::unknown_variant(kind, value))
}

/// Resolver settings.
#[docker(omitempty, types::DnsConfig)]
pub struct DnsConfig {
    /// DNS servers.
    pub nameservers: Vec<String>,
    /// Search domains.
    pub search: Vec<String>,
    /// Options of resolv.conf.
    pub options: Vec<String>,
}

/// A limit of setrlimit(2).
#[docker(types::Ulimit)]
#[derive(Eq)]
pub struct Ulimit {
    /// Name.
    pub name: String,
    /// Hard limit.
    pub hard: i64,
    /// Soft limit.
    pub soft: i64,
}
