//! The bodies of `/info` and `/version`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_model::time::Timestamp;

use crate::{
    container::runtime_name,
    json::{convert::to_json, rfc3339},
    swarm::task_spec::GenericResource,
    system::facts::{Counts, HostFacts, SwarmInfo},
    version::{CURRENT, MINIMUM, engine_version},
};

/// The body of `/info`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Info {
    /// Identifier of the installation.
    #[serde(rename = "ID")]
    pub id: String,
    /// Number of containers.
    pub containers: usize,
    /// Number of running containers.
    pub containers_running: usize,
    /// Number of paused containers.
    pub containers_paused: usize,
    /// Number of containers that do not run.
    pub containers_stopped: usize,
    /// Number of images.
    pub images: usize,
    /// Name of the snapshotter.
    pub driver: String,
    /// Facts about the snapshotter as pairs of name and value.
    pub driver_status: Option<Vec<(String, String)>>,
    /// Plugins by kind.
    pub plugins: Plugins,
    /// Whether the kernel can limit memory.
    pub memory_limit: bool,
    /// Whether the kernel can limit swap.
    pub swap_limit: bool,
    /// Whether the kernel supports CPU periods.
    pub cpu_cfs_period: bool,
    /// Whether the kernel supports CPU quotas.
    pub cpu_cfs_quota: bool,
    /// Whether the kernel supports CPU weights.
    #[serde(rename = "CPUShares")]
    pub cpu_shares: bool,
    /// Whether the kernel can bind processes to CPUs.
    #[serde(rename = "CPUSet")]
    pub cpu_set: bool,
    /// Whether the kernel can limit the number of processes.
    pub pids_limit: bool,
    /// Whether the host forwards packets.
    #[serde(rename = "IPv4Forwarding")]
    pub ipv4_forwarding: bool,
    /// Whether the agent is in debug mode.
    pub debug: bool,
    /// Number of open files. Only in debug mode.
    #[serde(rename = "NFd")]
    pub n_fd: usize,
    /// Whether killing processes for lack of memory can be disabled.
    pub oom_kill_disable: bool,
    /// Number of goroutines. Always 0.
    pub n_goroutines: usize,
    /// Time by the host's clock.
    pub system_time: String,
    /// Default log driver.
    pub logging_driver: String,
    /// Driver for cgroups.
    pub cgroup_driver: String,
    /// Version of the cgroup hierarchy: `1` or `2`.
    pub cgroup_version: String,
    /// Number of clients that listen to events.
    pub n_events_listener: usize,
    /// Kernel version, as printed by `uname -r`.
    pub kernel_version: String,
    /// Name of the distribution.
    pub operating_system: String,
    /// Version of the distribution.
    #[serde(rename = "OSVersion")]
    pub os_version: String,
    /// Operating system: `linux`.
    #[serde(rename = "OSType")]
    pub os_type: String,
    /// Architecture, as printed by `uname -m`.
    pub architecture: String,
    /// URL of Docker's own registry.
    pub index_server_address: String,
    /// Settings of registries.
    pub registry_config: RegistryConfig,
    /// Number of CPUs.
    #[serde(rename = "NCPU")]
    pub n_cpu: u32,
    /// Memory in bytes.
    pub mem_total: i64,
    /// User-defined resources. `null` if there are none.
    pub generic_resources: Option<Vec<GenericResource>>,
    /// Directory of the agent's state.
    pub docker_root_dir: String,
    /// Proxy for HTTP.
    pub http_proxy: String,
    /// Proxy for HTTPS.
    pub https_proxy: String,
    /// Hosts that are contacted without a proxy.
    pub no_proxy: String,
    /// Hostname.
    pub name: String,
    /// Labels of the agent in the form `name=value`.
    pub labels: Vec<String>,
    /// Always false.
    pub experimental_build: bool,
    /// See [`engine_version`].
    pub server_version: String,
    /// Container runtimes by name.
    pub runtimes: BTreeMap<String, Value>,
    /// The default runtime.
    pub default_runtime: String,
    /// The host's membership in a swarm.
    pub swarm: SwarmInfo,
    /// Whether containers continue to run while the agent is stopped.
    pub live_restore_enabled: bool,
    /// Only has a meaning on Windows.
    pub isolation: String,
    /// The binary that runs as PID 1 in containers with `--init`.
    pub init_binary: String,
    /// Version of containerd.
    pub containerd_commit: Commit,
    /// Version of runc.
    pub runc_commit: Commit,
    /// Version of the init binary.
    pub init_commit: Commit,
    /// Security features, for example `name=seccomp,profile=builtin`.
    pub security_options: Vec<String>,
    /// Directories with CDI device descriptions.
    #[serde(rename = "CDISpecDirs", skip_serializing_if = "Vec::is_empty")]
    pub cdi_spec_dirs: Vec<String>,
    /// Address and namespaces of containerd.
    pub containerd: Value,
    /// Warnings for users. `null` if there are none.
    pub warnings: Option<Vec<String>>,
}

/// Plugins by kind. `null` if there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plugins {
    /// Volume drivers.
    pub volume: Option<Vec<String>>,
    /// Network drivers.
    pub network: Option<Vec<String>>,
    /// Authorization plugins.
    pub authorization: Option<Vec<String>>,
    /// Log drivers.
    pub log: Option<Vec<String>>,
}

/// Settings of registries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RegistryConfig {
    /// Subnets of registries that are used without verified TLS.
    #[serde(rename = "InsecureRegistryCIDRs")]
    pub insecure_registry_cidrs: Vec<String>,
    /// Registries by name.
    pub index_configs: BTreeMap<String, IndexConfig>,
    /// Mirrors of Docker's own registry. `null` if there are none.
    pub mirrors: Option<Vec<String>>,
}

/// Settings of one registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IndexConfig {
    /// Name of the registry.
    pub name: String,
    /// Mirrors of the registry.
    pub mirrors: Vec<String>,
    /// Whether it is used with TLS.
    pub secure: bool,
    /// Whether it is Docker's own registry.
    pub official: bool,
}

/// The version of a component.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Commit {
    /// The version.
    #[serde(rename = "ID")]
    pub id: String,
}

impl Commit {
    /// Docker writes `N/A` for an unknown version.
    fn new(version: &str) -> Self {
        let known = if version.is_empty() { "N/A" } else { version };
        Self {
            id: known.to_owned(),
        }
    }
}

impl Info {
    /// Makes the response from the facts about this host and its swarm.
    pub fn new(
        facts: &HostFacts,
        swarm: SwarmInfo,
        counts: Counts,
        mut warnings: Vec<String>,
        now: Timestamp,
    ) -> Self {
        let drivers = swarm_model::drivers::with_built_in(&facts.socket_plugins);
        let label = |(key, value): (&String, &String)| format!("{key}={value}");
        let runtime = runtime_name(&facts.default_runtime);
        warnings.extend(facts.warnings.iter().map(|text| format!("WARNING: {text}")));
        Self {
            id: facts.id.clone(),
            containers: counts.running + counts.paused + counts.stopped,
            containers_paused: counts.paused,
            containers_running: counts.running,
            containers_stopped: counts.stopped,
            images: counts.images,
            driver: facts.storage_driver.clone(),
            plugins: Plugins {
                volume: Some(drivers.volume),
                network: Some(drivers.network),
                authorization: None,
                log: Some(drivers.log),
            },
            memory_limit: !facts.missing_limits.memory,
            swap_limit: !facts.missing_limits.swap,
            cpu_cfs_period: !facts.missing_limits.cpu,
            cpu_cfs_quota: !facts.missing_limits.cpu,
            cpu_shares: true,
            cpu_set: true,
            pids_limit: !facts.missing_limits.pids,
            ipv4_forwarding: true,
            system_time: rfc3339(now),
            logging_driver: String::from(facts.log_driver.as_deref().unwrap_or("json-file")),
            cgroup_driver: facts.cgroup_driver().to_owned(),
            cgroup_version: facts.cgroup_version.clone(),
            kernel_version: facts.kernel_version.clone(),
            operating_system: facts.operating_system.clone(),
            os_version: facts.os_version.clone(),
            os_type: String::from("linux"),
            architecture: facts.architecture.clone(),
            index_server_address: String::from("https://index.docker.io/v1/"),
            registry_config: RegistryConfig::new(facts),
            n_cpu: facts.cpus,
            mem_total: facts.memory_bytes,
            generic_resources: Some(to_json(&facts.generic_resources))
                .filter(|all: &Vec<_>| !all.is_empty()),
            docker_root_dir: facts.state_dir.clone(),
            name: facts.hostname.clone(),
            labels: facts.labels.iter().map(label).collect(),
            server_version: engine_version(&facts.agent_version),
            runtimes: runtimes(facts),
            default_runtime: runtime.to_owned(),
            cdi_spec_dirs: facts.cdi_spec_dirs.clone(),
            swarm,
            live_restore_enabled: true,
            init_binary: facts.init_binary.clone(),
            containerd_commit: Commit {
                id: facts.containerd_version.clone(),
            },
            runc_commit: Commit::new(&facts.runc_version),
            init_commit: Commit::new(""),
            security_options: facts.security_options(),
            containerd: json!({
                "Address": facts.containerd_address,
                "Namespaces": {"Containers": facts.containerd_namespace, "Plugins": ""},
            }),
            warnings: Some(warnings).filter(|warnings| !warnings.is_empty()),
            ..Self::default()
        }
    }
}

impl RegistryConfig {
    fn new(facts: &HostFacts) -> Self {
        let index = |name: &String| {
            let config = IndexConfig {
                name: name.clone(),
                ..IndexConfig::default()
            };
            (name.clone(), config)
        };
        let mirrors = &facts.registry_mirrors;
        let insecure = facts.insecure_registries.iter().cloned();
        let (subnets, names): (Vec<_>, Vec<_>) = insecure.partition(|entry| entry.contains('/'));
        Self {
            insecure_registry_cidrs: subnets,
            index_configs: names.iter().map(index).collect(),
            mirrors: (!mirrors.is_empty()).then(|| mirrors.clone()),
        }
    }
}

/// The runtimes that a container can name, apart from shims.
fn runtimes(facts: &HostFacts) -> BTreeMap<String, Value> {
    let unnamed = ["runc", runtime_name(&facts.default_runtime)].map(|it| (it, it));
    let named = facts.runtimes.iter();
    let named = named.map(|(name, path)| (name.as_str(), path.as_str()));
    let all = unnamed.into_iter().chain(named);
    all.map(|(name, path)| (name.to_owned(), json!({"path": path})))
        .collect()
}

/// Go's name for an architecture.
fn go_architecture(machine: &str) -> &str {
    match machine {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The body of `/version`. The fields after `components` repeat the facts about the engine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VersionInfo {
    /// Name of the product.
    pub platform: PlatformName,
    /// The engine and the components it uses.
    pub components: Vec<Component>,
    /// See [`engine_version`].
    pub version: String,
    /// Newest version of the API.
    pub api_version: String,
    /// Oldest version of the API.
    #[serde(rename = "MinAPIVersion")]
    pub min_api_version: String,
    /// Always empty.
    pub git_commit: String,
    /// Always empty.
    pub go_version: String,
    /// `linux`.
    pub os: String,
    /// Go's name for the architecture.
    pub arch: String,
    /// Kernel version, as printed by `uname -r`.
    pub kernel_version: String,
    /// Always empty.
    pub build_time: String,
}

/// Name of a product.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PlatformName {
    /// The name.
    pub name: String,
}

/// The engine or a component it uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Component {
    /// Name.
    pub name: String,
    /// Version.
    pub version: String,
    /// Additional facts by name.
    pub details: BTreeMap<String, String>,
}

impl VersionInfo {
    /// Makes the response from the versions of this host's components.
    pub fn new(facts: &HostFacts) -> Self {
        let version = Self {
            platform: PlatformName {
                name: String::from("swarm-agent"),
            },
            version: engine_version(&facts.agent_version),
            api_version: CURRENT.to_string(),
            min_api_version: MINIMUM.to_string(),
            os: String::from("linux"),
            arch: go_architecture(&facts.architecture).to_owned(),
            kernel_version: facts.kernel_version.clone(),
            ..Self::default()
        };
        let details = [
            ("ApiVersion", version.api_version.as_str()),
            ("Arch", &version.arch),
            ("BuildTime", ""),
            ("Experimental", "false"),
            ("GitCommit", ""),
            ("GoVersion", ""),
            ("KernelVersion", &version.kernel_version),
            ("MinAPIVersion", &version.min_api_version),
            ("Os", &version.os),
        ];
        let engine = Component {
            name: String::from("Engine"),
            version: version.version.clone(),
            details: BTreeMap::from(details.map(|(key, value)| (key.to_owned(), value.to_owned()))),
        };
        let used = [
            ("swarm-agent", &facts.agent_version),
            ("containerd", &facts.containerd_version),
            ("runc", &facts.runc_version),
        ];
        let used = used.into_iter().filter(|(_, version)| !version.is_empty());
        let component = |(name, version): (&str, &String)| Component {
            name: name.to_owned(),
            version: version.clone(),
            ..Component::default()
        };
        Self {
            components: core::iter::once(engine)
                .chain(used.map(component))
                .collect(),
            ..version
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engine_has_dockers_version_and_ours_is_a_component() {
        let facts = HostFacts {
            agent_version: String::from("1.20.3"),
            ..HostFacts::default()
        };
        let version = VersionInfo::new(&facts);
        let components = version.components.iter();
        let components: Vec<_> = components.map(|it| [&it.name, &it.version]).collect();
        let engine = "29.0.0+swarm-1-20-3";
        assert_eq!(components, [["Engine", engine], ["swarm-agent", "1.20.3"]]);
        let (swarm, counts) = Default::default();
        let info = Info::new(&facts, swarm, counts, Vec::new(), Timestamp::default());
        assert_eq!([version.version, info.server_version], [engine; 2]);
    }
}
