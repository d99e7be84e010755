//! Facts about a host and its membership in a swarm, for `/info` and `/_ping`.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeMap;

use swarm_derive::docker;
use swarm_model::{
    id::NodeId,
    types::{Drivers, GenericResource, Labels},
};

use crate::{container::Container, image::Image, swarm::cluster::ClusterInfo};

/// Facts about a host. Few of them change while its agent runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostFacts {
    /// Identifier of this installation. It is kept across restarts.
    pub id: String,
    /// Hostname.
    pub hostname: String,
    /// Version of the agent.
    pub agent_version: String,
    /// Kernel version, as printed by `uname -r`.
    pub kernel_version: String,
    /// Name of the distribution.
    pub operating_system: String,
    /// Version of the distribution.
    pub os_version: String,
    /// Architecture, as printed by `uname -m`, for example `x86_64`.
    pub architecture: String,
    /// Number of CPUs.
    pub cpus: u32,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// User-defined resources, as the operator says.
    pub generic_resources: Vec<GenericResource>,
    /// Directory of the agent's state.
    pub state_dir: String,
    /// Snapshotter of containerd.
    pub storage_driver: String,
    /// Path of containerd's socket.
    pub containerd_address: String,
    /// Namespace that the agent uses in containerd.
    pub containerd_namespace: String,
    /// Version of containerd. Empty while it cannot be reached.
    pub containerd_version: String,
    /// Version of runc. Empty if unknown.
    pub runc_version: String,
    /// The binary that runs as PID 1 in containers with `--init`.
    pub init_binary: String,
    /// Version of the cgroup hierarchy: `1` or `2`.
    pub cgroup_version: String,
    /// Registries that are used without verified TLS, by name or by subnet.
    pub insecure_registries: Vec<String>,
    /// Mirrors of Docker's own registry.
    pub registry_mirrors: Vec<String>,
    /// Labels from the agent's configuration.
    pub labels: Labels,
    /// The log driver of new containers. `None` stands for `json-file`.
    pub log_driver: Option<String>,
    /// The OCI runtime of new containers. Empty stands for runc.
    pub default_runtime: String,
    /// The binaries and shims that the operator has given names.
    pub runtimes: BTreeMap<String, String>,
    /// Whether a container's parent cgroup can be a slice of systemd.
    pub systemd_cgroups: bool,
    /// Where CDI specifications are read from.
    pub cdi_spec_dirs: Vec<String>,
    /// The plugins that run by themselves. Docker does not list the managed ones here.
    pub socket_plugins: Drivers,
    /// Whether new containers get an AppArmor profile.
    pub apparmor: bool,
    /// Whether new containers get a cgroup namespace.
    pub cgroup_namespace: bool,
    /// What the kernel cannot limit.
    pub missing_limits: MissingLimits,
    /// What containers lack on this host.
    pub warnings: Vec<String>,
}

impl HostFacts {
    /// Docker's name for what makes cgroups.
    pub(crate) const fn cgroup_driver(&self) -> &'static str {
        if self.systemd_cgroups {
            "systemd"
        } else {
            "cgroupfs"
        }
    }

    /// What isolates containers, in Docker's order.
    pub(crate) fn security_options(&self) -> Vec<String> {
        let options = [
            self.apparmor.then_some("name=apparmor"),
            Some("name=seccomp,profile=builtin"),
            self.cgroup_namespace.then_some("name=cgroupns"),
        ];
        options.into_iter().flatten().map(String::from).collect()
    }
}

/// The limits whose cgroup controller the kernel lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MissingLimits {
    /// Memory.
    pub memory: bool,
    /// Swap.
    pub swap: bool,
    /// CPU time.
    pub cpu: bool,
    /// The number of processes.
    pub pids: bool,
}

/// Whether a host is a member of a swarm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MembershipState {
    /// The host is not in a swarm.
    #[default]
    Inactive,
    /// The host is joining.
    Pending,
    /// The host is a member.
    Active,
    /// The host's manager is locked and waits for its key.
    Locked,
    /// The host is a member, but cannot work. See [`Membership::error`].
    Error,
}

/// A host's membership in a swarm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// State of the membership.
    pub state: MembershipState,
    /// Identifier of the node. Empty outside a swarm.
    pub node_id: NodeId,
    /// Advertised address.
    pub node_addr: Option<IpAddr>,
    /// Whether the host's manager serves requests.
    pub control_available: bool,
    /// Whether the node has the role of a manager, even if its manager does not respond.
    pub manager: bool,
    /// Whether a Raft state is on the disk of a node that has not started, and so has no role.
    pub has_manager_state: bool,
    /// Whether the node's certificate has expired.
    pub certificate_expired: bool,
    /// The last error. Empty if there is none.
    pub error: String,
    /// The managers that the host knows.
    pub managers: Vec<(NodeId, SocketAddr)>,
}

impl Membership {
    /// Whether the host holds a copy of the swarm's state, whether or not its node runs.
    pub const fn holds_swarm_state(&self) -> bool {
        self.manager || self.has_manager_state
    }

    /// Value of the header `Swarm` in the response to `/_ping`.
    pub fn header(&self) -> &'static str {
        match (self.state, self.manager) {
            (MembershipState::Active, true) => "active/manager",
            (MembershipState::Active, false) => "active/worker",
            (state, _) => state_name(state),
        }
    }
}

/// Docker's name for a state.
pub fn state_name(state: MembershipState) -> &'static str {
    match state {
        MembershipState::Inactive => "inactive",
        MembershipState::Pending => "pending",
        MembershipState::Active => "active",
        MembershipState::Locked => "locked",
        MembershipState::Error => "error",
    }
}

/// The field `Swarm` of `/info`.
#[docker]
pub struct SwarmInfo {
    /// Identifier of this node.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Address of this node.
    pub node_addr: String,
    /// State of the membership.
    pub local_node_state: String,
    /// Whether the node's manager serves requests.
    pub control_available: bool,
    /// The last error.
    pub error: String,
    /// Known managers. `null` if there are none.
    pub remote_managers: Option<Vec<RemoteManager>>,
    /// Number of nodes in the cluster.
    #[omitempty]
    pub nodes: usize,
    /// Number of managers in the cluster.
    #[omitempty]
    pub managers: usize,
    /// The cluster.
    #[omitempty]
    pub cluster: Option<ClusterInfo>,
}

/// A manager's node and address.
#[docker]
pub struct RemoteManager {
    /// Identifier.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Address.
    pub addr: String,
}

/// Facts that only a manager can add to `/info`.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterFacts {
    /// The cluster.
    pub cluster: ClusterInfo,
    /// Number of nodes.
    pub nodes: usize,
    /// Number of managers.
    pub managers: usize,
}

impl SwarmInfo {
    /// The swarm information of this node. `cluster` is its manager's response, or the reason why
    /// there is none.
    pub fn new(membership: &Membership, cluster: Option<Result<ClusterFacts, String>>) -> Self {
        let manager = |(id, addr): &(NodeId, SocketAddr)| RemoteManager {
            node_id: id.to_string(),
            addr: addr.to_string(),
        };
        let managers: Vec<_> = membership.managers.iter().map(manager).collect();
        let mut info = Self {
            node_id: membership.node_id.to_string(),
            node_addr: membership.node_addr.map_or_default(|addr| addr.to_string()),
            local_node_state: state_name(membership.state).to_owned(),
            control_available: membership.control_available,
            error: membership.error.clone(),
            remote_managers: Some(managers).filter(|managers| !managers.is_empty()),
            ..Self::default()
        };
        match cluster {
            None => {}
            Some(Ok(facts)) => {
                info.nodes = facts.nodes;
                info.managers = facts.managers;
                info.cluster = Some(facts.cluster);
            }
            Some(Err(reason)) => info.error = reason,
        }
        info
    }
}

/// Docker's warnings about the number of managers. `docker info` prints them.
pub fn warnings(swarm: &SwarmInfo) -> Vec<String> {
    if swarm.managers != 2 {
        return Vec::new();
    }
    vec![String::from(
        "WARNING: Running Swarm in a two-manager configuration. This configuration provides\n         no fault tolerance, and poses a high risk to lose control over the cluster.\n         Refer to https://docs.docker.com/engine/swarm/admin_guide/ to configure the\n         Swarm for fault-tolerance.",
    )]
}

/// Numbers of containers and images on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Containers that run and are not paused.
    pub running: usize,
    /// Paused containers.
    pub paused: usize,
    /// Containers that do not run.
    pub stopped: usize,
    /// Images.
    pub images: usize,
}

impl Counts {
    /// Counts containers and images.
    pub fn new(containers: &[Container], images: &[Image]) -> Self {
        let count = |state| {
            let all = containers.iter();
            all.filter(|it| it.state_name() == state).count()
        };
        let (running, paused) = (count("running"), count("paused"));
        Self {
            running,
            paused,
            stopped: containers.len() - running - paused,
            images: images.len(),
        }
    }
}
