//! The assignment set of one node: what its agent needs to run its tasks and to program its data
//! path. A delta between two sets holds the changed items and the keys of the removed ones.

use alloc::{string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::{
    id::{FileId, NetworkId, NodeId, ServiceId, TaskId},
    types::{
        AddressHolder, Announcements, AttachedContainer, Attachment, BanShard, EndpointMode,
        FeatureLevel, FileData, Labels, Network, NetworkAttachmentConfig, PortConfig, SleepPhase,
        SleepStatus, Task, TunnelKey, Volume,
    },
};

/// Identifies an item of an assignment set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AssignmentKey {
    /// A task of this node.
    Task(TaskId),
    /// A network that one of its containers (or the mesh) uses.
    Network(NetworkId),
    /// A live task or standalone container anywhere on one of those networks.
    Endpoint(NetworkId, Ipv4Addr),
    /// A service on one of those networks, one with ports in the mesh or with a policy for its
    /// `mode=host` ports, one with a local image, or one with a task on this node.
    Service(ServiceId),
    /// Another node of the data path.
    Peer(NodeId),
    /// This node's own address on the ingress network.
    IngressAddress,
    /// A secret or config that one of its tasks uses.
    File(FileId),
    /// A standalone container of this node on attachable networks.
    Container(String),
    /// A volume that this node has a part in, or that is searched for.
    Volume(String),
    /// This node as the others see it, if it has reported its addresses.
    ThisNode,
    /// A shard of the swarm's bans. The agent keeps these apart, see [`Delta::take_bans`].
    Bans(u8),
    /// An ingress address of the swarm, and the nodes that hold it.
    Holder(IpAddr),
}

/// An item of an assignment set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "items live in one map and are moved rarely"
)]
pub enum Assignment {
    /// See [`AssignmentKey::Task`].
    Task(Task),
    /// See [`AssignmentKey::Network`].
    Network(Network),
    /// See [`AssignmentKey::Endpoint`].
    Endpoint(EndpointInfo),
    /// See [`AssignmentKey::Service`].
    Service(ServiceInfo),
    /// See [`AssignmentKey::Peer`].
    Peer(Peer),
    /// See [`AssignmentKey::IngressAddress`].
    IngressAddress(Attachment),
    /// See [`AssignmentKey::File`].
    File(FileInfo),
    /// See [`AssignmentKey::Container`].
    Container(AttachedContainer),
    /// See [`AssignmentKey::Volume`].
    Volume(VolumeInfo),
    /// See [`AssignmentKey::ThisNode`].
    ThisNode(Peer),
    /// See [`AssignmentKey::Bans`].
    Bans(BanShard),
    /// See [`AssignmentKey::Holder`].
    Holder(AddressHolder),
}

impl Assignment {
    /// The endpoint, if it is one.
    pub const fn endpoint(&self) -> Option<&EndpointInfo> {
        let Self::Endpoint(endpoint) = self else {
            return None;
        };
        Some(endpoint)
    }

    /// The service, if it is one.
    pub const fn service(&self) -> Option<&ServiceInfo> {
        let Self::Service(service) = self else {
            return None;
        };
        Some(service)
    }

    /// The DNS names of an endpoint or a service.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        let of_endpoint = self.endpoint().into_iter().flat_map(|it| &it.names);
        of_endpoint.chain(self.service().into_iter().flat_map(ServiceInfo::names))
    }
}

/// A volume as a node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeInfo {
    /// The record, without what only the managers need.
    pub volume: Volume,
    /// The tasks that mount the volume. The target of a move or a cycle pulls their images.
    pub tasks: Vec<Task>,
}

/// A live task, a standalone container or a node's own ingress address, as other nodes on its
/// network see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointInfo {
    /// The network.
    pub network: NetworkId,
    /// Its address there.
    pub address: Ipv4Addr,
    /// The node where it runs.
    pub node: NodeId,
    /// The task; `None` for a node's own ingress address. A standalone container has the beginning
    /// of its identifier here, so that it is not taken for a node.
    pub task: Option<TaskId>,
    /// The service; `None` for all but tasks.
    pub service: Option<ServiceId>,
    /// Names that resolve to it: the container's name first, then its hostname and short ID.
    pub names: Vec<String>,
    /// Whether it runs. Then it takes new connections unless it is draining.
    pub serving: bool,
    /// Whether it is about to stop: it keeps its connections and gets no new ones.
    pub draining: bool,
    /// How many connections it gets beside the others of its service. 0 means 1: the stored
    /// assignments of an earlier release have no weights.
    pub weight: u32,
    /// Whether it is Starting only because it does not listen yet. Its peers can resolve it.
    pub discoverable: bool,
    /// Its IPv6 address, see [`crate::types::NetworkAllocation::ipv6_link`].
    pub ipv6: Option<Ipv6Addr>,
    /// Whether its container has the capability `NET_ADMIN`.
    pub has_net_admin: bool,
    /// Whether it is draining only because its health check cannot be run. Agents before 0.6.0 take
    /// it for one that is about to stop.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub health_unknown: bool,
    /// Whether it is draining only because of a planned stop, so it can finish its UDP sessions.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stopping: bool,
    /// On the ingress network: its published ports whose target an update of its service has changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_targets: Vec<PortConfig>,
}

/// What an endpoint takes part in. One that is gone is in no assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It has its address, but does not serve yet.
    Starting,
    /// It gets new connections.
    Serving,
    /// It keeps its connections and gets no new ones.
    Draining,
}

impl EndpointInfo {
    /// The endpoint's phase.
    pub fn phase(&self) -> Phase {
        match (self.serving, self.draining) {
            (false, _) => Phase::Starting,
            (true, false) => Phase::Serving,
            (true, true) => Phase::Draining,
        }
    }

    /// The endpoints of a service that get new connections: the serving ones, else those of
    /// unknown health, else the draining ones.
    pub fn backends<'e>(endpoints: impl Iterator<Item = &'e Self>) -> Vec<&'e Self> {
        let (mut serving, mut draining) = (Vec::new(), Vec::new());
        for endpoint in endpoints {
            match endpoint.phase() {
                Phase::Starting => {}
                Phase::Serving => serving.push(endpoint),
                Phase::Draining => draining.push(endpoint),
            }
        }
        if serving.is_empty() {
            if draining.iter().any(|it| it.health_unknown) {
                draining.retain(|it| it.health_unknown);
            }
            draining
        } else {
            serving
        }
    }
}

impl Default for EndpointInfo {
    /// Without an address: network, address and node are always written.
    fn default() -> Self {
        Self {
            network: NetworkId::default(),
            address: Ipv4Addr::UNSPECIFIED,
            node: NodeId::default(),
            task: None,
            service: None,
            names: Vec::new(),
            serving: false,
            draining: false,
            weight: 0,
            discoverable: false,
            ipv6: None,
            has_net_admin: false,
            health_unknown: false,
            stopping: false,
            former_targets: Vec::new(),
        }
    }
}

/// A service as other nodes need it to resolve its name and to balance its virtual IPs and
/// published ports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceInfo {
    /// Identifier.
    pub id: ServiceId,
    /// The name that tasks resolve.
    pub name: String,
    /// Virtual IP or plain DNS.
    pub mode: EndpointMode,
    /// Virtual IPs, each with the service's aliases on that network.
    pub virtual_ips: Vec<Attachment>,
    /// Published ports.
    pub ports: Vec<PortConfig>,
    /// The labels that concern its connections, see [`crate::labels`].
    pub labels: Labels,
    /// The labels of its policy, if that has rules by DNS name. A leader of 0.6.0 leaves those rules
    /// out of [`Self::labels`].
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub policy_with_domains: Labels,
    /// A [digest](crate::labels::policy::digest) of each of its labels, for the rules that name one.
    pub label_digests: Vec<u64>,
    /// Whether its VIPs are translated in each packet, and not in the clients' sockets.
    pub per_packet: bool,
    /// The stack that it belongs to, or empty.
    pub stack: String,
    /// The networks on which the service has no virtual IP, with its aliases.
    pub dnsrr_networks: Vec<NetworkAttachmentConfig>,
    /// The digests of the local images that it needs. Prunes spare them on every node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub local_images: Vec<String>,
    /// Present if it sleeps while it is idle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep: Option<SleepStatus>,
    /// Whether it was removed, while its last tasks still serve the connections that they have.
    /// Managers do not send that: the agent notes it.
    pub removed: bool,
    /// What updates took away, while tasks of that time still serve its connections. Noted by the
    /// agent as well.
    pub former: Vec<Former>,
}

impl ServiceInfo {
    /// Its phase of sleep. Other services are always awake.
    pub fn sleep_phase(&self) -> SleepPhase {
        self.sleep.as_ref().map_or_default(|it| it.phase)
    }

    /// Whether a client that finds no backend waits for it to wake.
    pub fn holds_clients(&self) -> bool {
        self.sleep_phase().holds_clients() && !self.removed
    }

    /// The endpoints that get new connections. The tasks that a sleep stops get none.
    pub fn backends<'e>(
        &self,
        endpoints: impl Iterator<Item = &'e EndpointInfo>,
    ) -> Vec<&'e EndpointInfo> {
        let phase = self.sleep_phase();
        let is_open = |it: &&EndpointInfo| match phase {
            SleepPhase::Awake | SleepPhase::Failed => true,
            SleepPhase::Draining | SleepPhase::Checking | SleepPhase::Asleep => false,
            SleepPhase::Waking => !it.draining,
        };
        EndpointInfo::backends(endpoints.filter(is_open))
    }

    /// Labels that have its whole policy.
    pub fn policy_labels(&self) -> &Labels {
        if self.policy_with_domains.is_empty() {
            &self.labels
        } else {
            &self.policy_with_domains
        }
    }

    /// Its name, and its aliases on all networks.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        let of_vips = self.virtual_ips.iter().flat_map(|it| &it.aliases);
        let of_dnsrr = self.dnsrr_networks.iter().flat_map(|it| &it.aliases);
        core::iter::once(&self.name).chain(of_vips).chain(of_dnsrr)
    }
}

/// Where a service is not reached any more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Former {
    /// Ports of the mesh.
    pub ports: Vec<PortConfig>,
    /// Virtual IPs.
    pub virtual_ips: Vec<Attachment>,
    /// The service's labels of that time, which say who reaches the ports.
    pub labels: Labels,
    /// Those who may still serve connections to them.
    pub tasks: Vec<TaskId>,
}

/// Another node of the data path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// The node.
    pub node: NodeId,
    /// Its hostname, for messages.
    pub hostname: String,
    /// Its address on the underlay.
    pub data_path_addr: IpAddr,
    /// The feature level of its agent, as of its last session.
    pub feature_level: FeatureLevel,
    /// With which to encrypt what is sent to it.
    pub tunnel_keys: Vec<TunnelKey>,
    /// See [`crate::types::Cluster::tunnel_port`].
    pub tunnel_port: Option<u16>,
    /// Decides whether every network is encrypted on the way to it.
    pub exposure: crate::exposure::Exposure,
    /// The multicast groups and floating addresses of its containers.
    pub announcements: Announcements,
    /// All addresses at which other machines reach it.
    pub addresses: Vec<IpAddr>,
    /// The `mode=host` ports of its tasks that have a policy.
    pub protected_ports: Vec<ProtectedPort>,
}

/// A port that one node publishes for a service with a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProtectedPort {
    /// The service.
    pub service: ServiceId,
    /// The port.
    pub port: PortConfig,
}

impl Default for Peer {
    /// Without an address: one is always written.
    fn default() -> Self {
        Self {
            node: NodeId::default(),
            hostname: String::new(),
            data_path_addr: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            feature_level: FeatureLevel::default(),
            tunnel_keys: Vec::new(),
            tunnel_port: None,
            exposure: crate::exposure::Exposure::default(),
            announcements: Announcements::default(),
            addresses: Vec::new(),
            protected_ports: Vec::new(),
        }
    }
}

/// A secret or config as a node needs it for its tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileInfo {
    /// Identifier.
    pub id: FileId,
    /// The content.
    pub data: FileData,
    /// Whether each task expands the content for itself.
    pub is_template: bool,
    /// Whether `data` is empty, and each task asks for its value.
    pub has_driver: bool,
}

/// The difference between two assignment sets. `T` is the form of the assignments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta<T = Assignment> {
    /// Index of the store that the set reflects to which the delta leads. The agent acknowledges
    /// it.
    pub index: u64,
    /// Whether the agent must first drop its whole previous set.
    pub snapshot: bool,
    /// New or changed items.
    pub upserts: Vec<T>,
    /// Keys of removed items.
    pub removals: Vec<AssignmentKey>,
}

impl Delta {
    /// Takes the shards of the bans out. An assignment set is saved at every
    /// change, which long lists would slow down. Shards are emptied, and never removed.
    pub fn take_bans(&mut self) -> Vec<BanShard> {
        let mut shards = Vec::new();
        self.upserts.retain_mut(|item| {
            let Assignment::Bans(shard) = item else {
                return true;
            };
            shards.push(core::mem::take(shard));
            false
        });
        shards
    }
}

impl<T> Default for Delta<T> {
    fn default() -> Self {
        Self {
            index: 0,
            snapshot: false,
            upserts: Vec::new(),
            removals: Vec::new(),
        }
    }
}
