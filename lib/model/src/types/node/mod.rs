//! A node: one host with an agent, and possibly a manager.

mod drivers;
mod findings;
pub mod removed_nodes;

use alloc::{string::String, vec::Vec};
use core::{
    fmt,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

pub use self::drivers::*;
pub use self::findings::*;
pub use self::removed_nodes::RemovedNodes;
use super::{
    Annotations, AttachedContainer, Attachment, Condition, ConditionKind, FeatureLevel,
    GenericResource, Labels, Meta, Protocol, Resources,
};
use crate::{
    id::{NetworkId, NodeId, TaskId},
    time::Timestamp,
};

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// Common name of the node's certificate.
    pub id: NodeId,
    /// Version and times.
    pub meta: Meta,
    /// The operator's specification.
    pub spec: NodeSpec,
    /// What the agent reported about its host; `None` until it first connected.
    pub description: Option<NodeDescription>,
    /// State and addresses, as the dispatcher observed them.
    pub status: NodeStatus,
    /// Raft membership; `None` on workers.
    pub manager: Option<ManagerStatus>,
    /// The node's own address on the ingress network. Processes on the node use it to reach
    /// published ports.
    pub attachment: Option<Attachment>,
    /// The node's standalone containers on attachable networks, ordered by identifier.
    pub containers: Vec<AttachedContainer>,
}

/// The operator's specification of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSpec {
    /// Name and labels. The name is usually empty, and the hostname is shown instead.
    pub annotations: Annotations,
    /// Requested role.
    pub role: Role,
    /// Whether the scheduler may place tasks on the node.
    pub availability: Availability,
}

/// The role of a node; the organisational unit of its certificate.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Role {
    /// Runs tasks.
    #[default]
    Worker,
    /// Runs tasks and a manager.
    Manager,
}

/// Whether the scheduler may place tasks on a node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Availability {
    /// The node may get tasks.
    #[default]
    Active,
    /// The node keeps its tasks but gets no new ones.
    Pause,
    /// The node's tasks are shut down and replaced on other nodes.
    Drain,
}

/// State and addresses of a node, as the dispatcher observed them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    /// Observed state.
    pub state: NodeState,
    /// The text of `conditions`.
    pub message: String,
    /// Accessed through [`Self::conditions()`] and [`Self::set_conditions`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// Address the agent's session comes from.
    pub addr: Option<IpAddr>,
    /// Address of the node on the underlay: source and destination of VXLAN packets.
    pub data_path_addr: Option<IpAddr>,
    /// When the state last changed.
    pub since: Timestamp,
    /// Highest assignment generation the agent reported as programmed into its kernel.
    pub programmed_generation: u64,
    /// The last of several tasks that have failed to start here, and not on other nodes. Empty
    /// unless the leader suspects the node for that.
    #[serde(skip_serializing_if = "TaskId::is_empty")]
    pub failed_start: TaskId,
}

/// Observed state of a node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum NodeState {
    /// The node has not connected since it was created or since the leader changed.
    #[default]
    Unknown,
    /// The node missed its heartbeats or left the swarm.
    Down,
    /// The node has a session with a manager.
    Ready,
    /// The node closed its session on purpose.
    Disconnected,
}

impl Node {
    /// Whether the node has had no session since the swarm was restored.
    pub fn is_awaited(&self) -> bool {
        self.status.state == NodeState::Unknown
            && self.status.has(ConditionKind::AwaitedAfterRestore)
    }

    /// Whether it was a manager of the backup that the swarm was restored from.
    pub fn is_replaced(&self) -> bool {
        self.status.state == NodeState::Down && self.status.has(ConditionKind::ReplacedByRestore)
    }

    /// Whether it counts as down although its host replies, so that its containers may run on.
    pub fn runs_unattended(&self) -> bool {
        self.status.state == NodeState::Down && self.status.has(ConditionKind::HostReplies)
    }

    /// The time at which a node that is down has lost its session.
    pub fn absent_since(&self) -> Timestamp {
        let reason = self.status.conditions.first();
        let since = reason.map(|reason| reason.since);
        since
            .filter(|since| *since != Timestamp::default())
            .unwrap_or(self.status.since)
    }

    /// The node's own attachment and those of its standalone containers.
    pub fn attachments(&self) -> impl Iterator<Item = &Attachment> {
        let of_containers = self.containers.iter().flat_map(|found| &found.attachments);
        self.attachment.iter().chain(of_containers)
    }

    /// The node's standalone containers on a network.
    pub fn containers_on<'a>(
        &'a self,
        network: &'a NetworkId,
    ) -> impl Iterator<Item = (&'a AttachedContainer, &'a Attachment)> {
        self.containers.iter().filter_map(move |container| {
            let mut attachments = container.attachments.iter();
            Some((container, attachments.find(|it| it.network == *network)?))
        })
    }

    /// Whether the agent has announced a reboot or power-off. Its next session takes that back.
    pub fn is_shutting_down(&self) -> bool {
        let description = self.description.as_ref();
        description.is_some_and(|found| found.shutting_down)
    }

    /// Whether its agent has reported the host's addresses. A description from before 0.4.0 has none.
    pub fn has_reported_addresses(&self) -> bool {
        (self.description.as_ref()).is_some_and(|found| !found.addresses.is_empty())
    }

    /// Whether new tasks may be placed on the node.
    pub fn accepts_tasks(&self) -> bool {
        self.status.state == NodeState::Ready
            && self.spec.availability == Availability::Active
            && !self.is_shutting_down()
    }

    /// Whether the node gets only those new tasks that no other node can take.
    pub fn is_sick(&self) -> bool {
        !self.status.failed_start.is_empty()
            || (self.description.as_ref()).is_some_and(|it| it.findings.show_sickness())
    }

    /// The condition of a node that loses its session again and again.
    pub fn flapping(&self) -> Option<&Condition> {
        let mut all = self.status.conditions.iter();
        all.find(|condition| condition.kind == ConditionKind::Flapping)
    }

    /// Whether none of the peers that its agent has last probed on the overlay replies.
    pub fn is_cut_off(&self) -> bool {
        (self.description.as_ref()).is_some_and(|host| host.findings.is_cut_off)
    }

    /// Whether its agent has found that no task can start.
    pub fn cannot_start_tasks(&self) -> bool {
        (self.description.as_ref()).is_some_and(|it| it.findings.prevent_starts())
    }

    /// The node with the warnings of its agent in the text of its status.
    pub fn with_warnings(mut self) -> Self {
        if let Some(description) = &self.description {
            self.status
                .add_conditions(description.conditions().into_owned());
        }
        self
    }
}

/// What an agent reports about its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDescription {
    /// The host's name.
    pub hostname: String,
    /// Operating system and CPU architecture.
    pub platform: Platform,
    /// CPUs and memory of the host.
    pub resources: Resources,
    /// What the host has besides, as its operator says.
    pub generic_resources: Vec<GenericResource>,
    /// Random, and new whenever the host boots. Empty in a description from before 0.6.0.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub boot_id: String,
    /// Version of the agent.
    pub engine_version: String,
    /// Labels from the agent's configuration.
    pub engine_labels: Labels,
    /// Certificate facts shown in `node inspect`.
    pub tls: NodeTls,
    /// The highest feature level that the agent supports. A stored description may have any level
    /// until its agent returns.
    pub feature_level: FeatureLevel,
    /// Ports that host processes have bound, in order. There a published port does not reach its
    /// service.
    pub held_ports: Vec<HeldPort>,
    /// The texts of [`Self::conditions`]. `node inspect` shows them in the status.
    pub warnings: Vec<String>,
    /// With which other nodes encrypt what they send to this one, one for each epoch
    /// (`swarm_agent_core::network_encryption`).
    pub tunnel_keys: Vec<TunnelKey>,
    /// The subnet of its data path address, if that is on a WireGuard or TUN/TAP interface.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vpn_subnet: String,
    /// The multicast groups and floating addresses of its containers.
    pub announcements: super::Announcements,
    /// The addresses at which other machines reach the host.
    pub addresses: Vec<IpAddr>,
    /// The tasks to which this node sends no new connections.
    pub ejections: Vec<Ejection>,
    /// The host reboots or powers off. Its tasks are stopped, and it gets no new ones.
    pub shutting_down: bool,
    /// The plugins that the node can use. The built-in drivers are not listed.
    pub plugins: Drivers,
    /// The devices and privileges that its tasks may ask for.
    #[serde(skip_serializing_if = "super::DeviceOffer::is_empty")]
    pub devices: super::DeviceOffer,
    /// The faults that its agent has found.
    #[serde(skip_serializing_if = "HostFindings::is_empty")]
    pub findings: HostFindings,
}

impl NodeDescription {
    /// Most addresses of one node. Every node gets them.
    pub const MAX_ADDRESSES: usize = 256;
}

/// A task that a node's programs have ejected.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Ejection {
    /// The task.
    pub task: TaskId,
    /// Its port.
    pub port: u16,
    /// Whether its node does not reply. Otherwise it has no listener.
    pub is_silent: bool,
}

impl Ejection {
    /// Most ejections that one node reports.
    pub const MAX: usize = 128;
}

/// A public key of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TunnelKey {
    /// Peers use keys of the same epoch with each other.
    pub epoch: u64,
    /// The UDP port on which the node waits for packets that were encrypted with it.
    pub port: u16,
    /// WireGuard's text for the key, base64.
    pub key: String,
}

/// A port that a host process has bound.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(default)]
pub struct HeldPort {
    /// The number.
    pub port: u16,
    /// Transport protocol.
    pub protocol: Protocol,
}

impl fmt::Display for HeldPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.port, self.protocol)
    }
}

/// Operating system and CPU architecture.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    /// CPU architecture as `uname -m` prints it, e.g. `x86_64`.
    pub architecture: String,
    /// `linux`.
    pub os: String,
}

impl Platform {
    /// Whether what needs this platform runs on a node. An empty part fits every node.
    pub fn runs_on(&self, node: &Node) -> bool {
        let same =
            |wanted: &str, found: &str| wanted.is_empty() || canonical(wanted) == canonical(found);
        node.description.as_ref().is_some_and(|found| {
            same(&self.os, &found.platform.os)
                && same(&self.architecture, &found.platform.architecture)
        })
    }
}

/// One name for each CPU architecture: Docker's and the kernel's differ.
fn canonical(name: &str) -> String {
    let lower = name.to_ascii_lowercase();
    match lower.as_str() {
        "x86_64" => String::from("amd64"),
        "aarch64" => String::from("arm64"),
        _ => lower,
    }
}

/// Which root the node trusts and who issued its certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeTls {
    /// Trusted root, PEM.
    pub trust_root: String,
    /// Issuer's subject, DER.
    pub issuer_subject: Vec<u8>,
    /// Issuer's public key, DER (SubjectPublicKeyInfo).
    pub issuer_public_key: Vec<u8>,
}

/// A manager's membership in Raft.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagerStatus {
    /// Raft member number. It is never given to another member.
    pub raft_id: u64,
    /// Where other nodes reach the manager.
    pub addr: SocketAddr,
    /// Whether the manager was the leader when this was stored. The API replaces it by the current
    /// state.
    pub leader: bool,
    /// Whether the leader can reach the manager.
    pub reachability: Reachability,
}

impl Default for ManagerStatus {
    /// An unusable value, for fields that are missing in a stored object. Managers always write
    /// number and address.
    fn default() -> Self {
        Self {
            raft_id: 0,
            addr: SocketAddr::from(([0, 0, 0, 0], 0)),
            leader: false,
            reachability: Reachability::Unknown,
        }
    }
}

impl ManagerStatus {
    /// A reachable follower.
    pub fn new(raft_id: u64, addr: SocketAddr) -> Self {
        Self {
            raft_id,
            addr,
            leader: false,
            reachability: Reachability::Reachable,
        }
    }
}

/// Whether the leader can reach a manager.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Reachability {
    /// Not known yet.
    #[default]
    Unknown,
    /// The manager did not reply.
    Unreachable,
    /// The manager replies.
    Reachable,
}

impl Node {
    /// The role that the node has now. A demoted manager stays one until it has been removed from
    /// Raft, because its vote may be needed for its own removal.
    pub fn role_now(&self) -> Role {
        match self.manager {
            Some(_) => Role::Manager,
            None => self.spec.role,
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::borrow::ToOwned as _;

    use super::*;

    #[test]
    fn the_warnings_of_a_host_are_part_of_its_status() {
        let described = |warnings: &[&str]| Node {
            description: Some(NodeDescription {
                warnings: warnings.iter().map(|text| (*text).to_owned()).collect(),
                ..NodeDescription::default()
            }),
            ..Node::default()
        };
        let message = |warnings| described(warnings).with_warnings().status.message;
        assert_eq!(message(&[]), "");
        assert_eq!(
            message(&["a map is full", "a disk too"]),
            "a map is full; a disk too"
        );
    }
}
