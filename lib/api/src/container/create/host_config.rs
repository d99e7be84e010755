//! Docker's `HostConfig`. `json::unsupported_fields` has the fields that are missing here.

use std::collections::BTreeMap;

use swarm_derive::docker;
use swarm_model::types::Labels;

use crate::container::{mount::Mount, spec::Ulimit};

/// The settings of a container that concern its host.
#[docker]
#[derive(Eq)]
pub struct HostConfig {
    /// Mounts in the form `source:target[:mode]`.
    pub binds: Vec<String>,
    /// Where the client writes the identifier. It is only shown.
    #[serde(rename = "ContainerIDFile")]
    pub container_id_file: String,
    /// The log driver.
    pub log_config: LogConfig,
    /// The primary network, or `container:NAME`.
    pub network_mode: String,
    /// Ports of the host for each port such as `80/tcp`.
    pub port_bindings: BTreeMap<String, Vec<PortBinding>>,
    /// When it is started again.
    pub restart_policy: RestartPolicy,
    /// Whether it is removed when it exits.
    pub auto_remove: bool,
    /// Driver of the new volumes of `Binds`, of `Volumes` and of the image.
    pub volume_driver: String,
    /// Containers whose mounts it gets, as `name[:ro]`.
    pub volumes_from: Vec<String>,
    /// Height and width of its terminal.
    pub console_size: [u16; 2],
    /// Annotations for the OCI runtime.
    #[omitempty]
    pub annotations: Labels,
    /// Capabilities added to the default set.
    pub cap_add: Vec<String>,
    /// Capabilities removed from the default set.
    pub cap_drop: Vec<String>,
    /// `private` or `host`.
    pub cgroupns_mode: String,
    /// DNS servers.
    pub dns: Vec<String>,
    /// Options of resolv.conf.
    pub dns_options: Vec<String>,
    /// Search domains.
    pub dns_search: Vec<String>,
    /// Entries of `/etc/hosts`, as `name:address`.
    pub extra_hosts: Vec<String>,
    /// Additional groups.
    pub group_add: Vec<String>,
    /// `private`, `shareable`, `none`, `host` or `container:NAME`.
    pub ipc_mode: String,
    /// Has no effect in Docker either.
    pub cgroup: String,
    /// Links on the primary network, as `name[:alias]`.
    pub links: Vec<String>,
    /// How likely the kernel is to kill it when memory runs out, from -1000 to 1000.
    pub oom_score_adj: i64,
    /// `host` or `container:NAME`.
    pub pid_mode: String,
    /// All capabilities and devices, and no confinement.
    pub privileged: bool,
    /// Whether every exposed port is published.
    pub publish_all_ports: bool,
    /// Whether the root file system is read-only.
    pub readonly_rootfs: bool,
    /// Options such as `seccomp=unconfined`.
    pub security_opt: Vec<String>,
    /// The options of a tmpfs for each path.
    #[omitempty]
    pub tmpfs: BTreeMap<String, String>,
    /// `host`, or empty for a namespace of its own.
    #[serde(rename = "UTSMode")]
    pub uts_mode: String,
    /// Only `host` is supported.
    pub userns_mode: String,
    /// Size of `/dev/shm` in bytes.
    pub shm_size: i64,
    /// Kernel parameters.
    #[omitempty]
    pub sysctls: BTreeMap<String, String>,
    /// The OCI runtime.
    pub runtime: String,
    /// Only `default` is supported.
    pub isolation: String,
    /// Relative weight for CPU time.
    pub cpu_shares: i64,
    /// Memory limit in bytes.
    pub memory: i64,
    /// CPU limit in billionths of a core.
    pub nano_cpus: i64,
    /// The cgroup below which it gets its own.
    pub cgroup_parent: String,
    /// Relative weight for block I/O, from 10 to 1000.
    pub blkio_weight: u16,
    /// The same for single devices.
    pub blkio_weight_device: Vec<WeightDevice>,
    /// Limits in bytes read per second.
    pub blkio_device_read_bps: Vec<ThrottleDevice>,
    /// Limits in bytes written per second.
    pub blkio_device_write_bps: Vec<ThrottleDevice>,
    /// Limits in reads per second.
    #[serde(rename = "BlkioDeviceReadIOps")]
    pub blkio_device_read_iops: Vec<ThrottleDevice>,
    /// Limits in writes per second.
    #[serde(rename = "BlkioDeviceWriteIOps")]
    pub blkio_device_write_iops: Vec<ThrottleDevice>,
    /// The CFS period in microseconds.
    pub cpu_period: i64,
    /// Microseconds of CPU time in each period.
    pub cpu_quota: i64,
    /// The real-time period in microseconds.
    pub cpu_realtime_period: i64,
    /// Microseconds of real-time scheduling in each such period.
    pub cpu_realtime_runtime: i64,
    /// The CPUs that it may use, as `0-2,4`.
    pub cpuset_cpus: String,
    /// The memory nodes that it may use.
    pub cpuset_mems: String,
    /// Devices of the host.
    pub devices: Vec<DeviceMapping>,
    /// Rules such as `c 7:* rwm`.
    pub device_cgroup_rules: Vec<String>,
    /// CDI devices and GPUs.
    pub device_requests: Vec<DeviceRequest>,
    /// Soft memory limit in bytes.
    pub memory_reservation: i64,
    /// Limit in bytes for memory and swap together. -1 means no limit.
    pub memory_swap: i64,
    /// From 0 to 100. -1 means the host's.
    pub memory_swappiness: Option<i64>,
    /// Whether its processes wait at the memory limit instead of being killed.
    pub oom_kill_disable: Option<bool>,
    /// Maximal number of processes. 0 and -1 mean no limit.
    pub pids_limit: Option<i64>,
    /// Limits of setrlimit(2).
    pub ulimits: Vec<Ulimit>,
    /// Only on Windows.
    pub cpu_count: i64,
    /// Only on Windows.
    pub cpu_percent: i64,
    /// Only on Windows.
    #[serde(rename = "IOMaximumIOps")]
    pub io_maximum_iops: u64,
    /// Only on Windows.
    #[serde(rename = "IOMaximumBandwidth")]
    pub io_maximum_bandwidth: u64,
    /// Mounts.
    #[omitempty]
    pub mounts: Vec<Mount>,
    /// Replaces the paths that are hidden.
    pub masked_paths: Option<Vec<String>>,
    /// Replaces the paths that are read-only.
    pub readonly_paths: Option<Vec<String>>,
    /// Whether an init process runs as PID 1.
    #[omitempty]
    pub init: Option<bool>,
}

/// A log driver.
#[docker]
#[derive(Eq)]
pub struct LogConfig {
    /// Its name. Empty means the node's default.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Its options.
    pub config: BTreeMap<String, String>,
}

/// Where on the host a port is published.
#[docker]
#[derive(Eq)]
pub struct PortBinding {
    /// Empty means every address.
    pub host_ip: String,
    /// A port, a range to choose from, or nothing for an ephemeral port.
    pub host_port: String,
}

/// When a container is started again.
#[docker]
#[derive(Eq)]
pub struct RestartPolicy {
    /// `no`, `always`, `unless-stopped` or `on-failure`.
    pub name: String,
    /// How often with `on-failure`. 0 means no limit.
    pub maximum_retry_count: i64,
}

/// The block I/O weight on one device.
#[docker]
#[derive(Eq)]
pub struct WeightDevice {
    /// The device.
    pub path: String,
    /// The weight.
    pub weight: u16,
}

/// A block I/O limit on one device.
#[docker]
#[derive(Eq)]
pub struct ThrottleDevice {
    /// The device.
    pub path: String,
    /// Bytes or operations per second.
    pub rate: u64,
}

/// A device of the host in a container.
#[docker]
#[derive(Eq)]
pub struct DeviceMapping {
    /// A device, or a directory with devices.
    pub path_on_host: String,
    /// Empty means the same path.
    pub path_in_container: String,
    /// Some of `r`, `w` and `m`. Empty means all.
    pub cgroup_permissions: String,
}

/// A request for CDI devices or GPUs.
#[docker]
#[derive(Eq)]
pub struct DeviceRequest {
    /// `cdi`, `nvidia` or `amd`.
    pub driver: String,
    /// How many GPUs. -1 means all.
    pub count: i64,
    /// The devices.
    #[serde(rename = "DeviceIDs")]
    pub device_ids: Vec<String>,
    /// Alternative sets of capabilities, such as `[["gpu"]]`.
    pub capabilities: Vec<Vec<String>>,
    /// Options of the driver. They are only shown.
    pub options: BTreeMap<String, String>,
}
