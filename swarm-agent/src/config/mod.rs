//! The agent's options, as flags and environment variables. Every path and name can be set, because
//! several agents may share a machine.

pub(crate) mod build;
pub(crate) mod containers;
mod devices;
mod log_driver;
pub(crate) mod log_filter;
pub(crate) mod plugins;
pub(crate) mod read;

use std::{
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use clap::{Args, value_parser};
use ipnet::IpNet;
use sha2::{Digest as _, Sha256};
use swarm_agent_datapath::{CONNTRACK_MAX_RANGE, IngressHook, SnatRange};
use swarm_agent_executor::{InsecureRegistry, Mirror, Proxies, Registries};
use swarm_model::labels::traffic;
use swarm_proto::{client::LocalClient, tls};
use tonic::transport::Channel;

/// The address of a node after its host has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NewAddress {
    ip: IpAddr,
    /// `None` stands for the port that the manager listens on.
    port: Option<u16>,
}

impl NewAddress {
    /// The address at which others reach a manager that listens on `listen`.
    pub(crate) fn of_manager(self, listen: SocketAddr) -> SocketAddr {
        SocketAddr::new(self.ip, self.port.unwrap_or_else(|| listen.port()))
    }
}

impl FromStr for NewAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bare = text.parse().map(|ip| Self { ip, port: None });
        let with_port = || {
            text.parse().map(|addr: SocketAddr| Self {
                ip: addr.ip(),
                port: Some(addr.port()),
            })
        };
        let given: Self = bare.or_else(|_| with_port()).map_err(|_| InvalidAddress)?;
        if given.ip.is_unspecified() || given.port == Some(0) {
            return Err(InvalidAddress);
        }
        Ok(given)
    }
}

/// The text is no address at which others could reach this node.
#[derive(Debug, thiserror::Error)]
#[error("neither a non-zero IP address nor one with a port")]
pub(crate) struct InvalidAddress;

/// Where the agent keeps things and what it connects to.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Directory of everything that must survive a restart
    #[arg(
        long,
        global = true,
        env = "SWARM_STATE_DIR",
        default_value = "/var/lib/swarm"
    )]
    pub(crate) state_dir: PathBuf,
    /// Directory of sockets and namespaces
    #[arg(
        long,
        global = true,
        env = "SWARM_RUN_DIR",
        default_value = "/run/swarm"
    )]
    pub(crate) run_dir: PathBuf,
    /// Directory on a BPF file system for pinned maps, programs and links
    #[arg(
        long,
        global = true,
        env = "SWARM_BPFFS",
        default_value = "/sys/fs/bpf/swarm"
    )]
    pub(crate) bpffs: PathBuf,
    /// containerd's socket
    #[arg(
        long,
        global = true,
        env = "SWARM_CONTAINERD",
        default_value = "/run/containerd/containerd.sock"
    )]
    pub(crate) containerd: PathBuf,
    /// containerd namespace of this agent's containers
    #[arg(
        long,
        global = true,
        env = "SWARM_CONTAINERD_NAMESPACE",
        default_value = "swarm"
    )]
    pub(crate) containerd_namespace: String,
    /// Name of this host in the cluster [default: the system's]
    #[arg(long, global = true, env = "SWARM_HOSTNAME")]
    pub(crate) hostname: Option<String>,
    /// File with the name servers, search domains and resolver options for tasks
    #[arg(
        long,
        global = true,
        env = "SWARM_RESOLV_CONF",
        default_value = "/etc/resolv.conf"
    )]
    pub(crate) resolv_conf: PathBuf,
    /// The manager's binary [default: swarm-manager beside this one]
    #[arg(long, global = true, env = "SWARM_MANAGER_BINARY")]
    pub(crate) manager_binary: Option<PathBuf>,
    /// restic, which stores off-site backups: a path, or a name in PATH
    #[arg(
        long,
        global = true,
        env = "SWARM_RESTIC_PATH",
        default_value = "restic",
        value_name = "PATH"
    )]
    pub(crate) restic_path: PathBuf,
    /// Unprivileged user the manager runs as, by name or number [default: swarm-manager, or else an
    /// unused uid]
    #[arg(long, global = true, env = "SWARM_MANAGER_USER", value_name = "USER")]
    pub(crate) manager_user: Option<String>,
    /// Group that may use the API socket, by name or number; its members are as good as root
    /// [default: swarm, if it exists]
    #[arg(long, global = true, env = "SWARM_API_GROUP", value_name = "GROUP")]
    pub(crate) api_group: Option<String>,
    /// Also link this path, usually /var/run/docker.sock, to the API socket, unless it exists;
    /// empty for none
    #[arg(long, global = true, env = "SWARM_DOCKER_SOCKET", value_name = "PATH")]
    pub(crate) docker_socket: Option<String>,
    /// Socket of the dockerd on this host, for `swarm-manager import docker`
    #[arg(
        long,
        global = true,
        env = "SWARM_IMPORT_FROM",
        value_name = "PATH",
        default_value = "/var/run/docker.sock"
    )]
    pub(crate) import_from: PathBuf,
    /// Registry, or subnet of registries, that may have an unverified certificate or no TLS
    /// (repeatable, or separated by commas)
    #[arg(
        long = "insecure-registry",
        global = true,
        env = "SWARM_INSECURE_REGISTRIES",
        value_delimiter = ',',
        value_name = "HOST[:PORT]|CIDR"
    )]
    pub(crate) insecure_registries: Vec<InsecureRegistry>,
    /// Mirror of docker.io, which is asked first (repeatable, or separated by commas)
    #[arg(
        long = "registry-mirror",
        global = true,
        env = "SWARM_REGISTRY_MIRRORS",
        value_delimiter = ',',
        value_name = "URL"
    )]
    pub(crate) registry_mirrors: Vec<Mirror>,
    /// Directory with CAs and client certificates of registries, each in a subdirectory HOST:PORT
    /// (repeatable, or separated by commas)
    #[arg(
        long = "registry-certs-dir",
        global = true,
        env = "SWARM_REGISTRY_CERTS_DIRS",
        value_delimiter = ',',
        value_name = "DIR",
        default_value = "/etc/swarm/certs.d,/etc/docker/certs.d"
    )]
    pub(crate) registry_certs_dirs: Vec<PathBuf>,
    /// Size at which a container's log file is rotated; 0 lets it grow without bound
    #[arg(long, global = true, env = "SWARM_LOG_MAX_SIZE", value_name = "SIZE", default_value = "10m", value_parser = size)]
    pub(crate) log_max_size: u64,
    /// Log files kept of each container, the current one included
    #[arg(long, global = true, env = "SWARM_LOG_MAX_FILE", value_name = "NUMBER", default_value = "3", value_parser = value_parser!(u32).range(1..))]
    pub(crate) log_max_file: u32,
    /// Remove unused images when the disk is fuller than this; 100 keeps them
    #[arg(long, global = true, env = "SWARM_IMAGE_DISK_LIMIT", value_name = "PERCENT", default_value = "80", value_parser = value_parser!(u8).range(..=100))]
    pub(crate) image_disk_limit: u8,
    /// Keep an image for so many days after its last use in any case
    #[arg(
        long,
        global = true,
        env = "SWARM_IMAGE_KEEP_DAYS",
        value_name = "DAYS",
        default_value = "7",
        value_parser = |text: &str| count_of("d", text, 0..=u32::MAX)
    )]
    pub(crate) image_keep_days: u32,
    /// Binary that runs as PID 1 in containers with --init; must need no shared library [default:
    /// the agent's own]
    #[arg(long, global = true, env = "SWARM_INIT_PATH", value_name = "PATH")]
    pub(crate) init_path: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) containers: containers::ContainerOptions,
    #[command(flatten)]
    pub(crate) build: build::BuildOptions,
    #[command(flatten)]
    pub(crate) plugins: plugins::PluginOptions,
    #[command(flatten)]
    pub(crate) devices: devices::DeviceOptions,
    /// What this host has for single tasks, such as SSD=2, or GPU=nvidia.com/gpu=0 for a CDI device
    /// that the task gets (repeatable, or separated by commas)
    #[arg(
        long = "node-generic-resource",
        global = true,
        env = "SWARM_NODE_GENERIC_RESOURCES",
        value_delimiter = ',',
        value_name = "KIND=NAME|NUMBER"
    )]
    pub(crate) generic_resources: Vec<String>,
    /// Address of this node after its host's address changed, instead of the one that init or join
    /// gave
    #[arg(
        long,
        global = true,
        env = "SWARM_ADVERTISE_ADDR",
        value_name = "IP[:PORT]"
    )]
    pub(crate) advertise_addr: Option<NewAddress>,
    /// Only source that reaches published ports on this node (repeatable, or separated by commas)
    /// [default: any]
    #[arg(
        long,
        global = true,
        env = "SWARM_ALLOW_PUBLISHED_FROM",
        value_delimiter = ',',
        value_name = "IP[/PREFIX]",
        value_parser = traffic::source
    )]
    pub(crate) allow_published_from: Vec<IpNet>,
    /// Program that routes an ingress address to this node where ARP cannot, as in a cloud. Its
    /// arguments are the address and the epoch
    #[arg(
        long,
        global = true,
        env = "SWARM_INGRESS_ADDRESS_HOOK",
        value_name = "PATH"
    )]
    pub(crate) ingress_address_hook: Option<PathBuf>,
    /// SNAT source ports of the tasks' outbound connections, for a firewall that admits replies
    /// only to some [default: 61000-65535, then 10000-32767]
    #[arg(
        long,
        global = true,
        env = "SWARM_SNAT_PORT_RANGE",
        value_name = "FIRST-LAST"
    )]
    pub(crate) snat_port_range: Option<SnatRange>,
    /// Established connections that the node holds at published ports, and as many outbound [default:
    /// by the host's memory]
    #[arg(
        long,
        global = true,
        env = "SWARM_CONNTRACK_MAX",
        value_name = "COUNT",
        value_parser = conntrack_max
    )]
    pub(crate) conntrack_max: Option<u32>,
    /// Idle timeout, in hours, of the conntrack entries of tasks and published ports
    #[arg(
        long,
        global = true,
        env = "SWARM_IDLE_CONNECTION_HOURS",
        default_value = "120",
        value_name = "HOURS",
        value_parser = |text: &str| count_of("h", text, 1..=8760)
    )]
    pub(crate) idle_connection_hours: u32,
    /// Where packets to published ports are forwarded to other nodes: in the NIC's driver (xdp), in
    /// the kernel (tc), or where it is faster (auto)
    #[arg(
        long,
        global = true,
        env = "SWARM_INGRESS_HOOK",
        default_value = "tc",
        value_name = "auto|xdp|tc"
    )]
    pub(crate) ingress_hook: IngressHook,
    /// Hours after which WireGuard's keys are replaced: by default 12 with two tunnel ports, and never
    /// with one
    #[arg(
        long,
        global = true,
        env = "SWARM_ENCRYPTION_KEY_HOURS",
        value_name = "HOURS",
        value_parser = |text: &str| count_of("h", text, 1..=8760)
    )]
    pub(crate) encryption_key_hours: Option<u32>,
    /// Seconds between two comparisons of the eBPF maps with what they should hold; differences are
    /// repaired and logged
    #[arg(
        long,
        global = true,
        env = "SWARM_DATAPATH_VERIFY_PERIOD",
        default_value = "300",
        value_name = "SECONDS",
        value_parser = |text: &str| count_of("s", text, 1..=u32::MAX)
    )]
    pub(crate) datapath_verify_period: u32,
    /// Serve metrics for Prometheus on this address, as http://IP:PORT/metrics [default: nowhere]
    #[arg(
        long,
        global = true,
        env = "SWARM_METRICS_ADDR",
        value_name = "IP:PORT"
    )]
    pub(crate) metrics_addr: Option<SocketAddr>,
    /// On a manager, serve the Engine API to users over TLS on this address [default: nowhere]
    #[arg(long, global = true, env = "SWARM_TLS_ADDR", value_name = "IP:PORT")]
    pub(crate) tls_addr: Option<SocketAddr>,
    /// Root of the cgroup v2 hierarchy [default: where the system has it]
    #[arg(long, global = true, env = "SWARM_CGROUP_ROOT")]
    pub(crate) cgroup_root: Option<PathBuf>,
    /// What the agent and its manager log: error, warn, info, debug or trace, also by module
    /// (swarm_agent::worker=debug)
    #[arg(
        long,
        global = true,
        env = "SWARM_LOG",
        default_value = log_filter::DEFAULT,
        value_parser = log_filter::parse,
        value_name = "FILTER"
    )]
    pub(crate) log: String,
}

/// Reads a number of the unit in an option's name, or a duration that is such a number.
fn count_of(unit: &str, text: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
    let nanos = |text: &str| Some(swarm_go::duration::unsigned(text)?.as_nanos());
    let of_duration = || {
        let (whole, one) = (nanos(text)?, nanos(&format!("1{unit}"))?);
        u32::try_from(whole / one)
            .ok()
            .filter(|_| whole.is_multiple_of(one))
    };
    let count = text.parse().ok().or_else(of_duration);
    count.filter(|it| range.contains(it)).ok_or_else(|| {
        let (least, most) = range.into_inner();
        format!("expected a multiple of 1{unit}, from {least}{unit} to {most}{unit}")
    })
}

fn conntrack_max(text: &str) -> Result<u32, String> {
    let (least, most) = CONNTRACK_MAX_RANGE.into_inner();
    let count = text.parse().ok().filter(|it| (least..=most).contains(it));
    count.ok_or_else(|| format!("expected a number from {least} to {most}"))
}

fn size(text: &str) -> Result<u64, String> {
    swarm_go::byte_size::parse(text).map(i64::cast_unsigned)
}

impl Options {
    /// Socket of the Docker Engine API.
    pub(crate) fn api_socket(&self) -> PathBuf {
        self.run_dir.join("swarm.sock")
    }

    /// Directory of the manager's socket; owned by the manager's user.
    pub(crate) fn manager_run_dir(&self) -> PathBuf {
        self.run_dir.join("manager")
    }

    /// Socket of this host's manager.
    pub(crate) fn manager_socket(&self) -> PathBuf {
        self.manager_run_dir().join("manager.sock")
    }

    /// Directory of the manager's Raft data; owned by the manager's user.
    pub(crate) fn manager_state_dir(&self) -> PathBuf {
        self.state_dir.join("manager")
    }

    /// State directory of the executor.
    pub(crate) fn containers_dir(&self) -> PathBuf {
        self.state_dir.join("containers")
    }

    /// The executor's volumes.
    pub(crate) fn volume_disk(&self) -> swarm_agent_executor::VolumeDisk {
        swarm_agent_executor::VolumeDisk::new(&self.containers_dir())
    }

    /// The settings of the registry client.
    pub(crate) fn registries(&self) -> Registries {
        let usual = Registries::default();
        Registries {
            insecure: [self.insecure_registries.clone(), usual.insecure].concat(),
            mirrors: self.registry_mirrors.clone(),
            certs_dirs: self.registry_certs_dirs.clone(),
            docker_config: std::env::var_os("DOCKER_CONFIG")
                .filter(|it| !it.is_empty())
                .map(PathBuf::from),
            proxies: Proxies::from_variables(|name| std::env::var(name).ok()),
            ..usual
        }
    }

    /// A connection to this host's manager.
    pub(crate) fn manager_channel(&self) -> Channel {
        tls::unix(&self.manager_socket())
    }

    /// The service of this host's manager that only its agent may call.
    pub(crate) fn local_manager(&self) -> LocalClient {
        LocalClient::new(self.manager_channel())
    }

    /// The only sources that reach published ports on this node; `None`: any.
    pub(crate) fn allowed_sources(&self) -> Option<Vec<IpNet>> {
        let sources = self.allow_published_from.clone();
        Some(sources).filter(|sources| !sources.is_empty())
    }

    /// Time between two comparisons of the eBPF maps with what they should hold.
    pub(crate) fn datapath_verify_period(&self) -> Duration {
        Duration::from_secs(self.datapath_verify_period.into())
    }

    /// The idle timeout of conntrack entries.
    pub(crate) fn idle_connections(&self) -> Duration {
        Duration::from_hours(self.idle_connection_hours.into())
    }

    /// After what time WireGuard's keys are replaced, if the operator has said so.
    pub(crate) fn encryption_key_period(&self) -> Option<Duration> {
        (self.encryption_key_hours).map(|hours| Duration::from_hours(hours.into()))
    }

    /// What distinguishes this agent's interfaces from those of another one on this machine:
    /// nothing, if it is the only one.
    pub(crate) fn interface_suffix(&self) -> String {
        if self.run_dir == Path::new("/run/swarm") {
            return String::new();
        }
        let digest = Sha256::digest(self.run_dir.as_os_str().as_encoded_bytes());
        hex::encode(&digest[..3])
    }

    /// Directory of the tasks' network namespaces.
    pub(crate) fn namespaces_dir(&self) -> PathBuf {
        self.run_dir.join("netns")
    }

    /// Directory of the node's key and certificates.
    pub(crate) fn certificates_dir(&self) -> PathBuf {
        self.state_dir.join("certificates")
    }

    /// The manager's binary.
    pub(crate) fn manager_binary_path(&self) -> PathBuf {
        self.manager_binary.clone().unwrap_or_else(|| {
            std::env::current_exe()
                .ok()
                .as_deref()
                .and_then(Path::parent)
                .map_or_else(
                    || PathBuf::from("swarm-manager"),
                    |dir| dir.join("swarm-manager"),
                )
        })
    }

    /// Root of the cgroup v2 hierarchy: /sys/fs/cgroup, or its subdirectory `unified` on a host
    /// that uses version 1 as well.
    pub(crate) fn cgroup_root(&self) -> PathBuf {
        let whole = Path::new("/sys/fs/cgroup");
        let found = || {
            if whole.join("cgroup.controllers").exists() {
                whole.to_owned()
            } else {
                whole.join("unified")
            }
        };
        self.cgroup_root.clone().unwrap_or_else(found)
    }

    /// Name of this host in the cluster.
    pub(crate) fn host_name(&self) -> String {
        self.hostname.clone().unwrap_or_else(|| {
            nix::unistd::gethostname()
                .ok()
                .and_then(|name| name.into_string().ok())
                .unwrap_or_else(|| String::from("localhost"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_address_has_its_own_port_or_the_managers() {
        let listen = "0.0.0.0:2400".parse().unwrap();
        for (text, expected) in [
            ("10.0.0.9", Some("10.0.0.9:2400")),
            ("10.0.0.9:2377", Some("10.0.0.9:2377")),
            ("fd00::9", Some("[fd00::9]:2400")),
            ("[fd00::9]:5", Some("[fd00::9]:5")),
            ("0.0.0.0", None),
            ("10.0.0.9:0", None),
            ("10.0.0.9:x", None),
            ("eth0", None),
            ("", None),
        ] {
            let parsed = text.parse::<NewAddress>().ok();
            let reached = parsed.map(|given| given.of_manager(listen).to_string());
            assert_eq!(reached.as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_malformed_address_is_refused_on_the_command_line() {
        let refused = read::of_words(&["--advertise-addr", "eth0"]);
        let said = refused.unwrap_err();
        assert!(said.contains("--advertise-addr"), "{said}");
    }

    #[test]
    fn sources_of_published_ports_are_addresses_or_subnets() {
        let parsed = |text: &str| {
            let options = read::of_words(&["--allow-published-from", text]);
            options.map(|it| it.allowed_sources().unwrap_or_default())
        };
        let sources = parsed("10.0.0.0/8,192.0.2.7,::1").unwrap();
        let shown: Vec<String> = sources.iter().map(ToString::to_string).collect();
        assert_eq!(shown, ["10.0.0.0/8", "192.0.2.7/32", "::1/128"]);
        for wrong in ["10.0.0.0/40", "eth0", "::1/129", ""] {
            let refused = parsed(wrong).unwrap_err();
            assert!(refused.contains("--allow-published-from"), "{refused}");
        }
    }
}
