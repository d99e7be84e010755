//! The networks and ports that a standalone container asks for, and those that it gets.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::types::{Ipv6Link, Network, Protocol};

/// The networks and ports that a container asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Networking {
    /// The container whose network namespace it shares. The agent replaces a name with the
    /// identifier when it creates this one.
    pub shared_with: Option<String>,
    /// Its networks, the primary one first. `bridge`, `host` and `none` are networks, too.
    pub endpoints: Vec<EndpointConfig>,
    /// Its published ports.
    pub ports: Vec<PortBinding>,
    /// Its links on `bridge` while it is disconnected. In Docker they belong to the container.
    pub inactive_links: Vec<Link>,
}

/// The network of legacy links.
const BRIDGE: &str = "bridge";

impl Networking {
    /// Adds an endpoint.
    pub fn connect(&mut self, mut endpoint: EndpointConfig) {
        if endpoint.network == BRIDGE {
            let given = &mut endpoint.links;
            (self.inactive_links).retain(|old| given.iter().all(|new| new.alias != old.alias));
            given.append(&mut self.inactive_links);
        }
        self.endpoints.push(endpoint);
    }

    /// Removes the endpoint at a position.
    pub fn disconnect(&mut self, position: usize) {
        let endpoint = self.endpoints.remove(position);
        if endpoint.network == BRIDGE {
            self.inactive_links = endpoint.links;
        }
    }

    /// Puts the network `primary` first and the others by name. The order decides the default route,
    /// which must not depend on how a tool has connected the container before its start.
    pub fn sort(&mut self, primary: &str) {
        self.endpoints.sort_by(|a, b| {
            (a.network != primary, &a.network).cmp(&(b.network != primary, &b.network))
        });
    }
}

/// How a container wants to be connected to one network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointConfig {
    /// The network's name or identifier.
    pub network: String,
    /// Its additional DNS names there.
    pub aliases: Vec<String>,
    /// Its static IPv4 address.
    pub address: Option<Ipv4Addr>,
    /// Its static IPv6 address.
    pub ipv6: Option<Ipv6Addr>,
    /// Its additional addresses in 169.254.0.0/16.
    pub link_local: Vec<Ipv4Addr>,
    /// Its MAC address.
    pub mac: Option<[u8; 6]>,
    /// Its private names for other containers there (`--link`).
    pub links: Vec<Link>,
    /// The options of the network's driver.
    pub driver_options: BTreeMap<String, String>,
    /// The network with the highest priority has the default route.
    pub gateway_priority: i64,
}

impl EndpointConfig {
    /// The addresses that it asks for.
    pub fn static_addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let ipv4 = self.address.map(IpAddr::V4);
        ipv4.into_iter().chain(self.ipv6.map(IpAddr::V6))
    }
}

/// One `--link`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The other container's name.
    pub container: String,
    /// The name under which it is resolved.
    pub alias: String,
}

/// One port of a `--publish`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortBinding {
    /// The port in the container.
    pub target: u16,
    /// Its protocol.
    pub protocol: Protocol,
    /// `None` for every address of the host, `0.0.0.0` and `::` for those of one family.
    pub host_address: Option<IpAddr>,
    /// The first and the last port of the host, of which a free one is chosen. `None` for the
    /// ephemeral range.
    pub host_ports: Option<(u16, u16)>,
}

/// What a running container has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Connected {
    /// One for each of [`Networking::endpoints`].
    pub endpoints: Vec<ConnectedEndpoint>,
    /// One for each of [`Networking::ports`].
    pub ports: Vec<BoundPort>,
}

/// A running container's connection to one network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectedEndpoint {
    /// The network's identifier.
    pub network_id: String,
    /// The network's name.
    pub network_name: String,
    /// The network, if it is the swarm's. The next agent needs no manager to take over with it.
    pub swarm_network: Option<Network>,
    /// `None` on `host` and `none`.
    pub interface: Option<ConnectedInterface>,
}

/// An interface of a running container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectedInterface {
    /// Its name inside the container.
    pub name: String,
    /// Its address.
    pub address: Ipv4Addr,
    /// The prefix length of the network's subnet.
    pub prefix_len: u8,
    /// `None` on an internal network, and on one that the host routes.
    pub gateway: Option<Ipv4Addr>,
    /// Its MAC address, or [`Self::PARENTS_MAC`].
    pub mac: [u8; 6],
    /// `None` without IPv6.
    pub ipv6: Option<Ipv6Link>,
}

impl ConnectedInterface {
    /// Stands for the MAC address of an interface that has its parent's.
    pub const PARENTS_MAC: [u8; 6] = [0; 6];
}

/// A port of the host that leads to a running container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundPort {
    /// The port in the container.
    pub target: u16,
    /// Its protocol.
    pub protocol: Protocol,
    /// `None` for every address of the host, `0.0.0.0` and `::` for those of one family.
    pub host_address: Option<IpAddr>,
    /// The port of the host.
    pub host_port: u16,
}
