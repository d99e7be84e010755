//! A network and what attaches to it.

pub(super) mod announcement;
pub(super) mod driver;
pub(super) mod endpoint;
pub(super) mod ipv6;
pub(super) mod subnet;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use swarm_abi::maps::INGRESS_VNI;

use super::{
    Annotations, Ipv6Allocation, Ipv6Cidr, Ipv6Config, Ipv6Link, Meta, NetworkDriver, Subnet,
    is_placeholder,
};
use crate::id::NetworkId;

/// The lowest VNI of a network that is not the ingress network.
pub const FIRST_VNI: u32 = INGRESS_VNI + 1;
/// Name of the ingress network.
pub const INGRESS_NETWORK: &str = "ingress";

/// A network of the swarm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Network {
    /// Identifier.
    pub id: NetworkId,
    /// Version and times.
    pub meta: Meta,
    /// The user's specification.
    pub spec: NetworkSpec,
    /// VNI, subnet and gateway. `None` until the allocator has chosen them, and for a network
    /// that [each node configures](NetworkSpec::config_from).
    pub allocation: Option<NetworkAllocation>,
    /// What plugins on the leader have allocated for it.
    #[serde(skip_serializing_if = "PluginState::is_empty")]
    pub plugins: PluginState,
}

impl Network {
    /// Whether it has all that nodes need to carry it.
    pub const fn is_allocated(&self) -> bool {
        let awaits_driver = self.spec.has_global_driver && self.plugins.driver.is_none();
        (self.allocation.is_some() || self.spec.is_configured_by_nodes()) && !awaits_driver
    }

    /// The subnet that its IPAM plugin has given it, or else the one that the user has asked for.
    pub fn named_subnet(&self) -> Option<Subnet> {
        let given = self.plugins.pool.as_ref().map(|it| it.subnet);
        given.or_else(|| Some(self.spec.ipam.first()?.subnet))
    }

    /// The options that its driver gets on the nodes.
    pub fn driver_options(&self) -> &BTreeMap<String, String> {
        let state = self.plugins.driver.as_ref();
        state.map_or(&self.spec.options, |it| &it.options)
    }
}

/// What the plugins of a network have allocated, see `swarm_manager_core::network_plugins`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PluginState {
    /// The pool of the IPAM plugin.
    pub pool: Option<PluginPool>,
    /// The reply of a network plugin with global scope.
    pub driver: Option<DriverState>,
    /// Why the last call failed, or empty.
    pub error: String,
}

impl PluginState {
    /// Whether no plugin has replied.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A pool of an IPAM plugin, and the addresses that it has granted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PluginPool {
    /// The plugin's identifier for it.
    pub id: String,
    /// Its subnet.
    pub subnet: Subnet,
    /// Its gateway, once the plugin has replied to the request for it.
    pub gateway: Option<Ipv4Addr>,
    /// All addresses that are granted and not yet released.
    pub granted: BTreeSet<Ipv4Addr>,
    /// The one of them that the next task or service gets.
    pub spare: Option<Ipv4Addr>,
}

/// What a network plugin on the leader passes to its instances on the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DriverState {
    /// The options of the network on the nodes.
    pub options: BTreeMap<String, String>,
}

/// The user's specification of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Driver.
    pub driver: NetworkDriver,
    /// Whether the driver is a plugin with global scope, which the leader calls too.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_global_driver: bool,
    /// Driver options (`-o k=v`).
    pub options: BTreeMap<String, String>,
    /// Whether the network has no route to the outside.
    pub internal: bool,
    /// Whether containers that belong to no service may attach.
    pub attachable: bool,
    /// Whether this is the network of the routing mesh.
    pub ingress: bool,
    /// Requested subnets. If empty, the allocator chooses one.
    pub ipam: Vec<IpamConfig>,
    /// The IPAM plugin that allocates the addresses, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ipam_driver: String,
    /// Options of the IPAM plugin (`--ipam-opt`). Without one they are only shown.
    pub ipam_options: BTreeMap<String, String>,
    /// The name of the config-only network from which each node takes the options and the subnet,
    /// or empty. The nodes then allocate the addresses.
    pub config_from: String,
    /// `None` for a network without IPv6. The ingress network gets it anyway.
    pub ipv6: Option<Ipv6Config>,
    /// Whether its containers have only IPv6 addresses.
    pub no_ipv4: bool,
    /// An IPv6 subnet that the user has named without enabling IPv6. It is only shown.
    pub disabled_ipv6: Option<Ipv6Config>,
}

/// A requested subnet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IpamConfig {
    /// The subnet.
    pub subnet: Subnet,
    /// The gateway. `None` means the first address of the range.
    pub gateway: Option<Ipv4Addr>,
    /// The part of the subnet from which tasks and services get their addresses. `None` means all
    /// of it.
    pub range: Option<Subnet>,
    /// Addresses that are never allocated, by the name of their user.
    pub reserved: BTreeMap<String, Ipv4Addr>,
}

impl NetworkSpec {
    /// The name of its IPAM plugin.
    pub fn ipam_plugin(&self) -> Option<&str> {
        Some(self.ipam_driver.as_str()).filter(|name| !name.is_empty())
    }

    /// Whether the leader calls plugins for it, if it is a network of the swarm.
    pub const fn has_leader_plugins(&self) -> bool {
        self.has_global_driver || !self.ipam_driver.is_empty()
    }

    /// The IPv4 addresses that are never allocated.
    pub fn reserved(&self) -> impl Iterator<Item = Ipv4Addr> {
        (self.ipam.iter()).flat_map(|it| it.reserved.values().copied())
    }

    /// Whether each node allocates the addresses of its own containers.
    pub const fn is_configured_by_nodes(&self) -> bool {
        !self.config_from.is_empty()
    }

    /// The part of the subnet from which tasks and services get their addresses, if it is not all
    /// of it.
    pub fn range(&self) -> Option<Subnet> {
        self.ipam.first()?.range
    }
}

/// The VNI, subnet and gateway that the allocator chose for a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkAllocation {
    /// VXLAN network identifier (24 bits).
    pub vni: u32,
    /// The network's subnet.
    pub subnet: Subnet,
    /// Gateway address inside the subnet. The data path replies for it.
    pub gateway: Ipv4Addr,
    /// Host part where the next search for a free address starts. A released address is used again
    /// only after the search has wrapped around.
    pub next_host: u32,
    /// Its IPv6 subnet.
    pub ipv6: Option<Ipv6Allocation>,
}

impl Default for NetworkAllocation {
    /// An unusable value, for fields that are missing in a stored object. Managers always write
    /// both the VNI and the subnet.
    fn default() -> Self {
        Self {
            vni: 0,
            subnet: Subnet::default(),
            gateway: Ipv4Addr::UNSPECIFIED,
            next_host: 0,
            ipv6: None,
        }
    }
}

/// An address on a network, held by a task, a service (its virtual IP), a node or a standalone
/// container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Attachment {
    /// The network.
    pub network: NetworkId,
    /// The address, see [`Self::has_address`].
    pub address: Ipv4Addr,
    /// Prefix length of the network's subnet.
    pub prefix_len: u8,
    /// Additional DNS names of the task on this network, beside its own name and its service's.
    pub aliases: Vec<String>,
    /// Its IPv6 address, if the network had IPv6 when this was allocated.
    pub ipv6: Option<Ipv6Cidr>,
}

impl Attachment {
    /// Whether the managers have allocated an address. A service has none on a network that
    /// bypasses the data path, and nothing has one on a network that each node configures.
    pub const fn has_address(&self) -> bool {
        !self.address.is_unspecified()
    }

    /// Each of its addresses as `address/prefix`, the IPv4 one first.
    pub fn cidrs(&self) -> impl Iterator<Item = String> {
        let (address, prefix_len) = (self.address, self.prefix_len);
        let has_ipv4 = self.has_address() && !is_placeholder(address);
        let ipv4 = has_ipv4.then(|| format!("{address}/{prefix_len}"));
        ipv4.into_iter().chain(self.ipv6.map(|it| format!("{it}")))
    }

    /// Its place in the IPv6 subnet of its network.
    pub fn ipv6_link(&self, network: &Network) -> Option<Ipv6Link> {
        (network.allocation?).ipv6_link(self.address, self.ipv6.map(|it| it.address))
    }
}

impl Default for Attachment {
    /// Without an address.
    fn default() -> Self {
        Self {
            network: NetworkId::default(),
            address: Ipv4Addr::UNSPECIFIED,
            prefix_len: 0,
            aliases: Vec::new(),
            ipv6: None,
        }
    }
}

/// A standalone container on attachable networks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachedContainer {
    /// Container identifier: 64 hex digits.
    pub id: String,
    /// Its DNS names on all of these networks, the container's name first.
    pub names: Vec<String>,
    /// Its addresses and aliases.
    pub attachments: Vec<Attachment>,
    /// Whether it has the capability `NET_ADMIN`.
    pub has_net_admin: bool,
}
