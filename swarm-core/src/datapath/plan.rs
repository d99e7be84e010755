//! Plans the data path of one node: computes the content of every map from the node's assignments
//! and its interfaces.
//!
//! Endpoints of this node are taken from its interfaces instead of its assignments. So they are
//! reachable before the managers have advertised them to other nodes, and never point at a removed
//! interface.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::net::{IpAddr, Ipv4Addr};

use swarm_common::{
    Addr,
    allow_list::{AllowedKey, AllowedValue},
    mac,
    maps::{
        BackendKey, BackendNodeKey, BackendNodeValue, BackendValue, ENDPOINT_HOST, EndpointKey,
        EndpointValue, INGRESS_VNI, INTERNAL, InterfaceKey, InterfaceValue, LOCAL_VNI,
        LocalAddressKey, LocalAddressValue, NIC_UNTRUSTED, NIC_WIREGUARD, NicKey, NicValue,
        PEER_GRO, PeerKey, PeerValue, PublishedKey, PublishedValue, ServiceKey, ServiceValue,
        SocketLbKey, SocketLbValue, SourceKey, SourceValue,
    },
};

use super::{
    balancing::balancing, endpoint::StandaloneSettings, socket_lb::socket_lb_entries,
    standalone_plan,
};
use crate::{
    dispatch::{Assignment, AssignmentKey, Assignments, EndpointInfo, Peer, ServiceInfo},
    feature_level,
    id::{NetworkId, NodeId, TaskId},
    model::{Subnet, Task},
};

/// The desired content of a node's maps. Names of fields and types are those of
/// `swarm_common::maps`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredMaps {
    /// `endpoints`
    pub endpoints: BTreeMap<EndpointKey, EndpointValue>,
    /// `interfaces`
    pub interfaces: BTreeMap<InterfaceKey, InterfaceValue>,
    /// `sources`
    pub sources: BTreeMap<SourceKey, SourceValue>,
    /// `services`
    pub services: BTreeMap<ServiceKey, ServiceValue>,
    /// `shortcuts`
    pub shortcuts: BTreeMap<SocketLbKey, SocketLbValue>,
    /// `backends`
    pub backends: BTreeMap<BackendKey, BackendValue>,
    /// `maglev`: service number to one backend number per slot
    pub maglev: BTreeMap<u32, Vec<u32>>,
    /// `published`
    pub published: BTreeMap<PublishedKey, PublishedValue>,
    /// `address_ports`
    pub address_ports: BTreeMap<ServiceKey, PublishedValue>,
    /// `sites`
    pub sites: BTreeMap<BackendNodeKey, BackendNodeValue>,
    /// `allowed`
    pub allowed: BTreeMap<AllowedKey, AllowedValue>,
    /// `peers`
    pub peers: BTreeMap<PeerKey, PeerValue>,
    /// `local_addresses`
    pub local_addresses: BTreeMap<LocalAddressKey, LocalAddressValue>,
    /// `nics`
    pub nics: BTreeMap<NicKey, NicValue>,
}

impl DesiredMaps {
    /// Whether this node's kernel may use GRO for VXLAN: all peers mark the packets that must not
    /// be merged.
    pub fn may_use_gro(&self) -> bool {
        let mut peers = self.peers.values();
        peers.all(|peer| peer.flags & PEER_GRO != 0)
    }
}

/// The addresses and interfaces of this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalFacts {
    /// This node; empty outside a swarm.
    pub node: NodeId,
    /// Everything outside the overlay.
    pub network: HostNetwork,
    /// Veths whose host side carries the task program.
    pub interfaces: Vec<LocalInterface>,
    /// The interface that encrypts what is sent to each other node.
    pub secure: BTreeMap<NodeId, u32>,
    /// The only sources that reach published ports on this node. `None`: every source that their
    /// services allow.
    pub allowed_sources: Option<Vec<Subnet>>,
}

/// The host's network outside the overlay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostNetwork {
    /// The addresses on which published ports are reachable, with the indexes of their interfaces.
    pub addresses: Vec<(IpAddr, u32)>,
    /// The interfaces through which clients and other nodes reach this one.
    pub nics: Vec<Nic>,
}

/// An interface of the host outside the overlay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nic {
    /// Its index.
    pub ifindex: u32,
    /// Its first address.
    pub address: Option<Ipv4Addr>,
    /// Its MTU.
    pub mtu: u32,
    /// Whether packets have an Ethernet header. Those of most VPNs have none.
    pub has_ethernet: bool,
    /// Whether it is apart from the nodes' network: there are only machines on this host behind it,
    /// such as containers on a bridge, or it belongs to another network.
    pub is_untrusted: bool,
    /// Whether it decrypts what other nodes have encrypted.
    pub is_wireguard: bool,
}

/// A veth of this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalInterface {
    /// Its owner.
    pub owner: Owner,
    /// The overlay network; `None` for a local network.
    pub network: Option<NetworkId>,
    /// Its address.
    pub address: Ipv4Addr,
    /// The network's subnet.
    pub subnet: Subnet,
    /// The network's gateway.
    pub gateway: Ipv4Addr,
    /// Index of the side that carries the program.
    pub ifindex: u32,
    /// Cookie of the network namespace of a task; 0 for the host.
    pub netns: u64,
    /// `Some` for a standalone container.
    pub standalone: Option<StandaloneSettings>,
}

/// The owner of a veth.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// A task.
    Task(TaskId),
    /// A container that belongs to no task, by its identifier.
    Container(String),
    /// The node itself, for its address on the ingress network.
    Host,
    /// The node itself, as the gateway of its local networks. Its veth is listed once for each of
    /// its addresses.
    Gateway,
}

impl Owner {
    /// The name of its network namespace.
    pub fn name(&self) -> &str {
        match self {
            Self::Task(id) => id.as_str(),
            Self::Container(id) => id,
            Self::Host | Self::Gateway => "host",
        }
    }
}

/// Computes the desired content of the node's maps.
pub fn plan(assignments: &Assignments, facts: &LocalFacts) -> DesiredMaps {
    let view = View::new(assignments, facts);
    let mut maps = DesiredMaps::default();
    local_endpoints(&view, &mut maps);
    standalone_plan::plan_interfaces(&view, &mut maps);
    remote_endpoints(&view, &mut maps);
    balancing(&view, &mut maps);
    socket_lb_entries(&view, &mut maps);
    for peer in view.peers.values() {
        let node = Addr::from(peer.data_path_addr);
        let merges = peer.feature_level >= feature_level::MERGING;
        let secure = view.facts.secure.get(&peer.node);
        let value = PeerValue {
            flags: if merges { PEER_GRO } else { 0 },
            secure_ifindex: secure.copied().unwrap_or_default(),
        };
        maps.peers.insert(PeerKey { node }, value);
    }
    host_network(&facts.network, &mut maps);
    maps
}

fn host_network(network: &HostNetwork, maps: &mut DesiredMaps) {
    for (address, ifindex) in &network.addresses {
        maps.local_addresses.insert(
            LocalAddressKey {
                addr: Addr::from(*address),
            },
            LocalAddressValue { ifindex: *ifindex },
        );
    }
    for nic in &network.nics {
        let key = NicKey {
            ifindex: nic.ifindex,
        };
        let value = NicValue {
            addr: nic.address.map_or(Addr::NONE, Addr::from),
            mtu: nic.mtu,
            flags: if nic.is_untrusted { NIC_UNTRUSTED } else { 0 }
                | if nic.is_wireguard { NIC_WIREGUARD } else { 0 },
        };
        maps.nics.insert(key, value);
    }
}

/// The assignments sorted by kind.
pub(super) struct View<'a> {
    pub(super) facts: &'a LocalFacts,
    pub(super) vnis: BTreeMap<&'a NetworkId, u32>,
    pub(super) ingress: Option<&'a NetworkId>,
    internal: BTreeSet<&'a NetworkId>,
    pub(super) endpoints: Vec<&'a EndpointInfo>,
    pub(super) services: Vec<&'a ServiceInfo>,
    pub(super) tasks: BTreeMap<&'a TaskId, &'a Task>,
    pub(super) peers: BTreeMap<&'a NodeId, &'a Peer>,
}

impl<'a> View<'a> {
    fn new(assignments: &'a Assignments, facts: &'a LocalFacts) -> Self {
        let mut view = Self {
            facts,
            vnis: BTreeMap::new(),
            ingress: None,
            internal: BTreeSet::new(),
            endpoints: Vec::new(),
            services: Vec::new(),
            tasks: BTreeMap::new(),
            peers: BTreeMap::new(),
        };
        for (key, assignment) in assignments {
            view.add(key, assignment);
        }
        // What a removed service had may belong to another one by now.
        view.services.sort_by_key(|service| service.removed);
        view
    }

    fn add(&mut self, key: &'a AssignmentKey, assignment: &'a Assignment) {
        match (key, assignment) {
            (AssignmentKey::Network(id), Assignment::Network(network)) => {
                if let Some(allocation) = &network.allocation {
                    self.vnis.insert(id, allocation.vni);
                }
                if network.spec.ingress {
                    self.ingress = Some(id);
                }
                if network.spec.internal {
                    self.internal.insert(id);
                }
            }
            (_, Assignment::Endpoint(endpoint)) => self.endpoints.push(endpoint),
            (_, Assignment::Service(service)) => self.services.push(service),
            (AssignmentKey::Task(id), Assignment::Task(task)) => {
                self.tasks.insert(id, task);
            }
            (AssignmentKey::Peer(id), Assignment::Peer(peer)) => {
                self.peers.insert(id, peer);
            }
            (
                _,
                Assignment::Network(_)
                | Assignment::Task(_)
                | Assignment::Peer(_)
                | Assignment::IngressAddress(_)
                | Assignment::File(_)
                | Assignment::Container(_),
            ) => {}
        }
    }

    pub(super) fn vni(&self, network: Option<&NetworkId>) -> Option<u32> {
        network.map_or(Some(LOCAL_VNI), |network| self.vnis.get(network).copied())
    }

    /// The number of an interface's network.
    pub(super) fn vni_of(&self, interface: &LocalInterface) -> Option<u32> {
        match (&interface.network, &interface.standalone) {
            (None, Some(settings)) => Some(settings.vni),
            (network, _) => self.vni(network.as_ref()),
        }
    }

    /// Whether nothing but its network's own endpoints can be reached through an interface.
    pub(super) fn is_internal(&self, interface: &LocalInterface) -> bool {
        match (&interface.network, &interface.standalone) {
            (Some(network), _) => self.internal.contains(network),
            (None, settings) => settings.as_ref().is_some_and(|own| own.is_internal),
        }
    }
}

fn local_endpoints(view: &View<'_>, maps: &mut DesiredMaps) {
    let interfaces = view.facts.interfaces.iter();
    for interface in interfaces.filter(|interface| interface.owner != Owner::Gateway) {
        // The programs find the host under the number of the ingress network, also in a swarm that
        // has none.
        let of_host = (interface.owner == Owner::Host).then_some(INGRESS_VNI);
        let Some(vni) = of_host.or_else(|| view.vni_of(interface)) else {
            continue; // the last task on this network is being removed, and its assignment has gone already
        };
        let is_internal = view.is_internal(interface);
        local_endpoint(interface, vni, is_internal, maps);
        sources(view, interface, maps);
    }
}

pub(super) fn local_endpoint(
    interface: &LocalInterface,
    vni: u32,
    is_internal: bool,
    maps: &mut DesiredMaps,
) {
    let flags = match interface.owner {
        Owner::Host | Owner::Gateway => ENDPOINT_HOST,
        Owner::Task(_) | Owner::Container(_) => 0,
    };
    let addr = Addr::from(interface.address);
    let chosen = interface.standalone.as_ref().and_then(|own| own.mac);
    let mac = chosen.unwrap_or_else(|| mac::of(interface.address.octets()));
    let ifindex = interface.ifindex;
    maps.endpoints.insert(
        EndpointKey { vni, addr },
        EndpointValue {
            node: Addr::NONE,
            ifindex,
            flags,
            mac,
            pad: [0; 2],
        },
    );
    let value = InterfaceValue {
        vni,
        flags: if is_internal { flags | INTERNAL } else { flags },
        addr,
        gateway: Addr::from(interface.gateway),
        netmask_be: netmask_be(interface.subnet.prefix_len),
        mac,
        ..InterfaceValue::default()
    };
    maps.interfaces.insert(InterfaceKey { ifindex }, value);
    if interface.owner == Owner::Host {
        maps.interfaces.insert(InterfaceKey { ifindex: 0 }, value);
    } else if interface.owner != Owner::Gateway {
        let subnet = &interface.subnet;
        let key = AllowedKey::of_tasks(subnet.address.octets(), subnet.prefix_len);
        maps.allowed.insert(key, AllowedValue::default());
    }
}

/// The addresses of the owner's other interfaces, from which it may send as well.
fn sources(view: &View<'_>, interface: &LocalInterface, maps: &mut DesiredMaps) {
    let ifindex = interface.ifindex;
    let siblings = view
        .facts
        .interfaces
        .iter()
        .filter(|other| other.owner == interface.owner && other.ifindex != ifindex);
    for sibling in siblings {
        if let Some(vni) = view.vni_of(sibling) {
            let addr = Addr::from(sibling.address);
            maps.sources
                .insert(SourceKey { ifindex, addr }, SourceValue { vni });
        }
    }
}

fn remote_endpoints(view: &View<'_>, maps: &mut DesiredMaps) {
    for endpoint in view
        .endpoints
        .iter()
        .filter(|endpoint| endpoint.node != view.facts.node)
    {
        let vni = view.vnis.get(&endpoint.network);
        let node = view.peers.get(&endpoint.node);
        if let (Some(vni), Some(node)) = (vni, node) {
            maps.endpoints.insert(
                EndpointKey {
                    vni: *vni,
                    addr: Addr::from(endpoint.address),
                },
                EndpointValue {
                    node: Addr::from(node.data_path_addr),
                    ifindex: 0,
                    flags: if endpoint.task.is_none() {
                        ENDPOINT_HOST
                    } else {
                        0
                    },
                    mac: mac::of(endpoint.address.octets()),
                    pad: [0; 2],
                },
            );
        }
    }
}

/// The netmask of a prefix length, in network byte order.
fn netmask_be(prefix_len: u8) -> u32 {
    let host_bits = 32 - u32::from(prefix_len.min(32));
    u32::MAX.checked_shl(host_bits).unwrap_or(0).to_be()
}

#[cfg(test)]
mod tests;
