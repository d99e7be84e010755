//! What network and IPAM plugins have given a container on one network.

use alloc::{string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use swarm_model::types::{Ipv6Cidr, PLACEHOLDERS, addresses};

/// A container's place on a network with a plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grant {
    /// The identifier by which the plugins know it.
    pub endpoint: String,
    /// Its address, or a [placeholder](swarm_model::types::is_placeholder).
    pub address: Ipv4Addr,
    /// The prefix length of that address.
    pub prefix_len: u8,
    /// Its IPv6 address.
    pub ipv6: Option<Ipv6Cidr>,
    /// `None` leaves the choice to whoever makes the interface.
    pub mac: Option<[u8; 6]>,
    /// `None` with a built-in driver.
    pub link: Option<PluginLink>,
}

impl Default for Grant {
    /// Without an address.
    fn default() -> Self {
        Self {
            endpoint: String::new(),
            address: PLACEHOLDERS.address,
            prefix_len: PLACEHOLDERS.prefix_len,
            ipv6: None,
            mac: None,
            link: None,
        }
    }
}

impl Grant {
    /// The addresses of its interface.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        addresses(self.address, self.ipv6.map(|it| it.address))
    }
}

/// A network plugin's reply to `Join`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PluginLink {
    /// The host's interface that the container gets. Empty if the plugin itself has put one there.
    pub source: String,
    /// The beginning of its name in the container.
    pub prefix: String,
    /// At most one for each IP family. With an unspecified one, all addresses are on the link.
    pub gateways: Vec<IpAddr>,
    /// The routes other than default routes.
    pub routes: Vec<StaticRoute>,
    /// Whether the plugin refuses Docker's gateway service, see [`GATEWAY_PREFIX`].
    pub disables_gateway: bool,
}

/// A route through a plugin's interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaticRoute {
    /// The destination, with its prefix length.
    pub to: (IpAddr, u8),
    /// `None` if that is on the link.
    pub via: Option<IpAddr>,
}

/// The beginning of the name of a further interface on the node-local network. A container gets it
/// if no plugin gives it a default route, as it gets one on `docker_gwbridge` in Docker.
pub const GATEWAY_PREFIX: &str = "gw";
