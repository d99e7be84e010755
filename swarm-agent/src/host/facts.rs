//! Facts about this host for `node inspect`, `info` and the scheduler, which compares resources.
//! Read once, when the agent starts.

use std::{fs, io, path::Path};

use nix::sys::{sysinfo::sysinfo, utsname::uname};
use sha2::{Digest, Sha256};
use swarm_agent_datapath::IngressHook;
use swarm_api::system::facts;
use swarm_model::{
    feature_level,
    labels::table::{INGRESS_HOOK, NODE_ALLOW_LIST},
    time::Timestamp,
    types::{
        Announcements, DeviceOffer, Drivers, GenericResource, Labels, NodeDescription, NodeTls,
        Platform, Resources,
    },
};

use crate::config::Options;

/// Facts of the host.
#[derive(Clone, Debug)]
pub(crate) struct HostFacts {
    /// What the Engine API shows, except for what containerd reports about itself.
    pub(crate) engine: facts::HostFacts,
    /// When this agent started.
    pub(crate) started_at: Timestamp,
    /// What `node inspect` shows beside the user's labels.
    engine_labels: Labels,
    /// What the options allow. The session adds what is missing.
    devices: DeviceOffer,
}

impl HostFacts {
    /// Reads the facts.
    pub(crate) fn read(options: &Options) -> io::Result<Self> {
        let name = uname().map_err(io::Error::from)?;
        let memory = sysinfo().map_err(io::Error::from)?.ram_total();
        let release = fs::read_to_string("/etc/os-release")
            .or_else(|_| fs::read_to_string("/usr/lib/os-release"))
            .unwrap_or_default();
        let release = |field| release_field(&release, field).map(str::to_owned);
        let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
        let cpus = std::thread::available_parallelism()?.get();
        let state_dir = options.state_dir.display().to_string();
        let engine = facts::HostFacts {
            id: identifier(&[&machine, &state_dir]),
            hostname: options.host_name(),
            agent_version: String::from(env!("CARGO_PKG_VERSION")),
            kernel_version: name.release().to_string_lossy().into_owned(),
            operating_system: release("PRETTY_NAME").unwrap_or_else(|| String::from("Linux")),
            os_version: release("VERSION_ID").unwrap_or_default(),
            architecture: name.machine().to_string_lossy().into_owned(),
            cpus: u32::try_from(cpus).unwrap_or(u32::MAX),
            memory_bytes: i64::try_from(memory).unwrap_or(i64::MAX),
            generic_resources: GenericResource::parse_all(&options.generic_resources)
                .map_err(io::Error::other)?,
            state_dir,
            storage_driver: options.containers.snapshotter.clone(),
            log_driver: options.containers.logs.driver().map(|driver| driver.name),
            default_runtime: options.containers.default_runtime.clone(),
            runtimes: options.containers.runtimes(),
            cdi_spec_dirs: options
                .containers
                .cdi_spec_dirs
                .iter()
                .map(|path| path.display().to_string())
                .collect(),
            containerd_address: options.containerd.display().to_string(),
            containerd_namespace: options.containerd_namespace.clone(),
            cgroup_version: cgroup_version(),
            insecure_registries: options
                .registries()
                .insecure
                .iter()
                .map(ToString::to_string)
                .collect(),
            registry_mirrors: options
                .registry_mirrors
                .iter()
                .map(ToString::to_string)
                .collect(),
            ..facts::HostFacts::default()
        };
        let mut engine_labels = ingress_hook(options.ingress_hook);
        engine_labels.extend(allow_list(options));
        let devices = options.devices.offer(&engine.generic_resources);
        Ok(Self {
            devices: devices.map_err(io::Error::other)?,
            engine,
            started_at: swarm_proto::now(),
            engine_labels,
        })
    }

    /// Identifier of a network of this node alone.
    pub(crate) fn network_id(&self, name: &str) -> String {
        identifier(&[&self.engine.id, name])
    }

    /// What the agent reports to the managers about the host.
    pub(crate) fn description(&self, tls: NodeTls) -> NodeDescription {
        NodeDescription {
            hostname: self.engine.hostname.clone(),
            platform: Platform {
                architecture: self.engine.architecture.clone(),
                os: String::from("linux"),
            },
            resources: Resources {
                nano_cpus: i64::from(self.engine.cpus) * 1_000_000_000,
                memory_bytes: self.engine.memory_bytes,
            },
            generic_resources: self.engine.generic_resources.clone(),
            engine_version: self.engine.agent_version.clone(),
            engine_labels: self.engine_labels.clone(),
            warnings: Vec::new(),
            tls,
            feature_level: feature_level::CURRENT,
            held_ports: Vec::new(),
            tunnel_keys: Vec::new(),
            vpn_subnet: String::new(),
            announcements: Announcements::default(),
            addresses: Vec::new(),
            ejections: Vec::new(),
            shutting_down: false,
            boot_id: String::new(),
            plugins: Drivers::default(),
            devices: self.devices.clone(),
            findings: swarm_model::types::HostFindings::default(),
        }
    }
}

/// The label that says why tc forwards the packets for published ports. The data plane replaces it
/// while a NIC runs the XDP program.
fn ingress_hook(hook: IngressHook) -> Labels {
    let text = match hook {
        IngressHook::Tc => "tc: drivers are used only with --ingress-hook auto or xdp",
        IngressHook::Auto | IngressHook::Xdp => "tc: no NIC of this host runs the XDP program",
    };
    Labels::from([(String::from(INGRESS_HOOK), String::from(text))])
}

/// The node's allow-list for `policy check`, unless it would make the description too large.
fn allow_list(options: &Options) -> Option<(String, String)> {
    const MAX_BYTES: usize = 16 * 1024;
    let subnets: Vec<_> = (options.allowed_sources()?.iter().map(ToString::to_string)).collect();
    let list = subnets.join(",");
    (list.len() <= MAX_BYTES).then(|| (NODE_ALLOW_LIST.to_owned(), list))
}

/// A field of os-release(5), without its quotes.
fn release_field<'a>(release: &'a str, name: &str) -> Option<&'a str> {
    release.lines().find_map(|line| {
        let value = line.strip_prefix(name)?.strip_prefix('=')?;
        Some(value.trim_matches(['"', '\'']))
    })
}

/// Which hierarchy containers are put into: cgroup v2 alone has its controllers at the root of the
/// mount.
fn cgroup_version() -> String {
    let unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    String::from(if unified { "2" } else { "1" })
}

/// 64 hex digits that name these texts.
fn identifier(parts: &[&str]) -> String {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(part.trim().as_bytes());
        hasher.update([0]);
    }
    hex::encode(hasher.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_the_release_are_unquoted() {
        let debian = "ID=debian\nPRETTY_NAME=\"Debian GNU/Linux 12\"\nVERSION_ID='12'\n";
        for (text, name, value) in [
            (debian, "PRETTY_NAME", Some("Debian GNU/Linux 12")),
            (debian, "VERSION_ID", Some("12")),
            (debian, "VERSION", None),
            ("PRETTY_NAME=Alpine", "PRETTY_NAME", Some("Alpine")),
        ] {
            assert_eq!(release_field(text, name), value, "{name}");
        }
    }

    #[test]
    fn identifiers_depend_on_every_part() {
        assert_eq!(identifier(&["a", "b"]).len(), 64);
        assert_ne!(identifier(&["a", "b"]), identifier(&["ab", ""]));
    }
}
