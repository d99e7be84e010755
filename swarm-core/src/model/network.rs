//! A network and what attaches to it.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use swarm_common::maps::INGRESS_VNI;

use super::{Annotations, Meta, Subnet};
use crate::id::NetworkId;

/// The lowest VNI of a network that is not the ingress network.
pub const FIRST_VNI: u32 = INGRESS_VNI + 1;
/// Name of the ingress network.
pub const INGRESS_NETWORK: &str = "ingress";

/// An overlay network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Network {
    /// Identifier.
    pub id: NetworkId,
    /// Version and times.
    pub meta: Meta,
    /// The user's specification.
    pub spec: NetworkSpec,
    /// VNI, subnet and gateway. `None` until the allocator has chosen them.
    pub allocation: Option<NetworkAllocation>,
}

/// The user's specification of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Driver, always `overlay` for swarm networks.
    pub driver: String,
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
        }
    }
}

/// An address on a network, held by a task, a service (its virtual IP) or a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Attachment {
    /// The network.
    pub network: NetworkId,
    /// The address.
    pub address: Ipv4Addr,
    /// Prefix length of the network's subnet.
    pub prefix_len: u8,
    /// Additional DNS names of the task on this network, beside its own name and its service's.
    pub aliases: Vec<String>,
}

impl Default for Attachment {
    /// An unusable value, for fields that are missing in a stored object. Managers always write an
    /// address.
    fn default() -> Self {
        Self {
            network: NetworkId::default(),
            address: Ipv4Addr::UNSPECIFIED,
            prefix_len: 0,
            aliases: Vec::new(),
        }
    }
}
