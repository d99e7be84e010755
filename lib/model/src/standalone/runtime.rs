//! The settings of a standalone container's process that no task has.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::types::VolumeDriver;

/// What `docker run` can set beyond a service's spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuntimeOptions {
    /// Whether stdin is closed when the first attached client closes it.
    pub stdin_once: bool,
    /// Height and width of its terminal at the start.
    pub console_size: Option<[u16; 2]>,
    /// Its NIS domain name.
    pub domain_name: String,
    /// Whether the image's ENTRYPOINT is dropped, while its CMD still counts.
    pub no_entrypoint: bool,
    /// Replaces the image's SHELL, which runs health checks.
    pub shell: Vec<String>,
    /// The variables of [`super::links::environment`]. The container's own take precedence.
    pub link_env: Vec<String>,
    /// Where it gets an anonymous volume unless something else is mounted, as with an image's
    /// VOLUME.
    pub volumes: Vec<String>,
    /// The driver of those volumes, and of the image's.
    pub volume_driver: VolumeDriver,
    /// `--tmpfs`: the options of mount(8) for each path.
    pub tmpfs: BTreeMap<String, Vec<String>>,
    /// Its PID namespace.
    pub pid: Namespace,
    /// Its IPC namespace, with `/dev/shm`.
    pub ipc: Namespace,
    /// Its `/dev/shm`, if the IPC namespace is its own.
    pub shm: Shm,
    /// The size of that in bytes. 0 means [`DEFAULT_SHM_BYTES`].
    pub shm_bytes: u64,
    /// Whether it shares the host's UTS namespace.
    pub host_uts: bool,
    /// Whether it has a cgroup namespace. `None` means only with cgroup v2.
    pub cgroup_namespace: Option<bool>,
    /// The cgroup below which it gets its own. Empty means the node's.
    pub cgroup_parent: String,
    /// The limits that a task cannot have.
    pub limits: CgroupLimits,
    /// All capabilities and devices, and no confinement.
    pub privileged: bool,
    /// Its AppArmor profile. Empty means the node's.
    pub apparmor_profile: String,
    /// Whether it may write to its cgroup.
    pub writable_cgroups: bool,
    /// Replaces the paths that are hidden.
    pub masked_paths: Option<Vec<String>>,
    /// Replaces the paths that are read-only.
    pub read_only_paths: Option<Vec<String>>,
    /// Devices of the host.
    pub devices: Vec<Device>,
    /// Further devices that it may open.
    pub device_rules: Vec<DeviceRule>,
    /// Devices of the Container Device Interface, as `vendor/class=name`.
    pub cdi_devices: Vec<String>,
    /// The OCI runtime. Empty means the node's.
    pub runtime: String,
    /// Annotations for the OCI runtime.
    pub annotations: BTreeMap<String, String>,
}

/// The size of `/dev/shm` if the user gave none.
pub const DEFAULT_SHM_BYTES: u64 = 64 << 20;

/// Which namespace of a kind a container uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Namespace {
    /// One of its own.
    #[default]
    Private,
    /// The host's.
    Host,
    /// Another container's. The agent replaces a name with the identifier when it creates this one.
    Container(String),
}

/// The `/dev/shm` of a container with its own IPC namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shm {
    /// No other container can use it.
    #[default]
    Private,
    /// Other containers can join the namespace.
    Shareable,
    /// It is not mounted.
    None,
}

/// Limits of a cgroup. Zero and empty values mean the kernel's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CgroupLimits {
    /// Relative weight for CPU time.
    pub cpu_shares: i64,
    /// The CFS period in microseconds.
    pub cpu_period: i64,
    /// Microseconds of CPU time in each period. -1 means no limit.
    pub cpu_quota: i64,
    /// The real-time period in microseconds.
    pub realtime_period: i64,
    /// Microseconds of real-time scheduling in each such period.
    pub realtime_runtime: i64,
    /// The CPUs that it may use, as `0-2,4`.
    pub cpuset_cpus: String,
    /// The memory nodes that it may use.
    pub cpuset_mems: String,
    /// Whether its processes wait at the memory limit instead of being killed.
    pub oom_kill_disable: bool,
    /// Relative weight for block I/O.
    pub io_weight: u16,
    /// Block I/O limits for single devices.
    pub io_devices: Vec<IoLimit>,
}

/// A block I/O limit for one device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IoLimit {
    /// The device's path on the host.
    pub path: String,
    /// What is limited.
    pub kind: IoLimitKind,
    /// The weight or rate.
    pub value: u64,
}

/// What an [`IoLimit`] limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IoLimitKind {
    /// The relative weight.
    Weight,
    /// Bytes read per second.
    ReadBps,
    /// Bytes written per second.
    WriteBps,
    /// Reads per second.
    ReadIops,
    /// Writes per second.
    WriteIops,
}

/// One `--device`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// A device of the host, or a directory with devices.
    pub source: String,
    /// Its path in the container.
    pub target: String,
    /// Some of `r`, `w` and `m` (mknod).
    pub access: String,
}

impl FromStr for Device {
    type Err = String;

    /// Reads `HOST[:CONTAINER][:PERMISSIONS]`, with the errors of Docker's client.
    fn from_str(text: &str) -> Result<Self, String> {
        let parts: Vec<&str> = text.split(':').collect();
        let (source, target, access) = match parts[..] {
            ["", ..] | [_, _, _, _, ..] | [] => return Err(format!("bad format for path: {text}")),
            [source] => (source, source, "rwm"),
            [source, access] if is_access(access) => (source, source, access),
            [source, target] => (source, target, "rwm"),
            [source, target, access] if is_access(access) => (source, target, access),
            [_, _, access] => return Err(format!("bad mode specified: {access}")),
        };
        if !target.starts_with('/') {
            return Err(format!("{target} is not an absolute path"));
        }
        Ok(Self {
            source: source.into(),
            target: target.into(),
            access: access.into(),
        })
    }
}

/// Some of `r`, `w` and `m`, each once.
fn is_access(text: &str) -> bool {
    let known = "rwm".chars().filter(|letter| text.contains(*letter));
    !text.is_empty() && known.count() == text.len()
}

/// One `--device-cgroup-rule`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRule {
    /// `c`, `b`, or `a` for both.
    pub kind: char,
    /// `None` for any.
    pub major: Option<u32>,
    /// `None` for any.
    pub minor: Option<u32>,
    /// Some of `r`, `w` and `m` (mknod).
    pub access: String,
}
