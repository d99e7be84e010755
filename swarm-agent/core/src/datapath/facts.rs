//! What a plan knows about its host: addresses, NICs and the veths of containers.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use swarm_abi::{Addr, maps::IpsecPolicy};
use swarm_model::{
    id::{NetworkId, NodeId, TaskId},
    labels::traffic::Rules,
    standalone::networking::BoundPort,
    types::{FloatingAddress, Ipv6Link, Subnet, addresses, is_placeholder},
};

use super::HostRules;
use crate::{host_firewall::Firewall, network_encryption::Tunnels};

/// The addresses and interfaces of this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalFacts {
    /// This node; empty outside a swarm.
    pub node: NodeId,
    /// Everything outside the overlay.
    pub network: HostNetwork,
    /// Veths whose host side carries the task program.
    pub interfaces: Vec<LocalInterface>,
    /// The WireGuard tunnels to other nodes.
    pub tunnels: Tunnels,
    /// The only sources that reach published ports on this node. `None`: every source that their
    /// services allow.
    pub allowed_sources: Option<Vec<IpNet>>,
    /// The addresses that containers have added, by the index of their veth.
    pub floating: BTreeMap<u32, Vec<FloatingAddress>>,
    /// The addresses that containers have on macvlan and ipvlan interfaces.
    pub sub_interfaces: Vec<IpAddr>,
    /// The ingress addresses that this node holds.
    pub held: BTreeMap<IpAddr, Held>,
}

/// The NIC and the token with which the programs reply for an ingress address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// The NIC in its subnet.
    pub ifindex: u32,
    pub mac: [u8; 6],
    /// See [`crate::ingress::Election::token`].
    pub token: u32,
}

/// The host's network outside the overlay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostNetwork {
    /// The addresses on which published ports are reachable, with the indexes of their interfaces.
    pub addresses: Vec<(IpAddr, u32)>,
    /// The interfaces through which clients and other nodes reach this one.
    pub nics: Vec<Nic>,
    /// Those of its addresses that other nodes take for this one's.
    pub reported: Vec<IpAddr>,
    /// The routes that the managers learn.
    pub routes: Vec<Subnet>,
    /// Its IPsec policies.
    pub ipsec: Vec<IpsecPolicy>,
    /// Its rules that the programs may bypass.
    pub rules: HostRules,
    pub firewall: Firewall,
}

/// An interface of the host outside the overlay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nic {
    /// Its index.
    pub ifindex: u32,
    /// The IPv4 source address of its default route, or else its primary one.
    pub address: Option<Ipv4Addr>,
    /// The same for IPv6, and never a link-local address.
    pub ipv6: Option<Ipv6Addr>,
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
    /// `None` without IPv6.
    pub ipv6: Option<Ipv6Link>,
    /// The host's identifier of the container's network namespace (`ip netns list-id`).
    pub netns_id: Option<u32>,
    /// Whether the container has the capability `NET_ADMIN`.
    pub has_net_admin: bool,
}

impl LocalInterface {
    /// One of the host's own, without its index.
    pub(super) const fn of_host(
        owner: Owner,
        address: Ipv4Addr,
        subnet: Subnet,
        gateway: Ipv4Addr,
    ) -> Self {
        Self {
            owner,
            network: None,
            address,
            subnet,
            gateway,
            ifindex: 0,
            netns: 0,
            standalone: None,
            ipv6: None,
            netns_id: None,
            has_net_admin: false,
        }
    }

    /// The addresses that it has.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + Clone + use<> {
        addresses(self.address, self.ipv6.map(|it| it.address))
    }

    /// The source that its network names for what it sends to the outside in one family.
    pub(super) fn snat_addr(&self, is_v6: bool) -> Addr {
        let mut named = self.standalone.iter().flat_map(|it| &it.snat_addresses);
        (named.find(|it| it.is_ipv6() == is_v6)).map_or(Addr::NONE, |it| (*it).into())
    }

    /// The subnets of its addresses.
    pub fn subnets(&self) -> impl Iterator<Item = IpNet> + use<> {
        let ipv4 = (!is_placeholder(self.address)).then(|| self.subnet.into());
        ipv4.into_iter()
            .chain(self.ipv6.map(|it| it.subnet.net().into()))
    }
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

/// What only the interface of a standalone container has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandaloneSettings {
    /// The number of its network, if that is a local one.
    pub vni: u32,
    /// Whether its network has no route to the outside.
    pub is_internal: bool,
    /// Whether it and the other containers of its network may send each other only replies.
    pub is_isolated: bool,
    /// The sources of what it sends to the outside, at most one of each family.
    pub snat_addresses: Vec<IpAddr>,
    /// `None` for the MAC address that follows from its IP address.
    pub mac: Option<[u8; 6]>,
    /// Its further addresses, in 169.254.0.0/16.
    pub link_local: Vec<Ipv4Addr>,
    /// The ports of the host that lead to it.
    pub ports: Vec<BoundPort>,
    /// The sources that reach them.
    pub allowed: Rules,
}
