//! The allocator: subnets and VNIs for networks, VIPs and ports for services, addresses for tasks,
//! nodes and standalone containers. Allocations are fields of the objects themselves, so they are
//! replicated and survive a leader change. The store's indexes say which addresses, VNIs and ports
//! are in use; an address is free when no live object holds it.

mod container;
mod endpoint;
mod ipam;
mod plugins;
mod ports;
mod task;
mod vni;

use alloc::string::String;
use core::net::IpAddr;

use ipnet::IpNet;
use swarm_model::{
    id::NetworkId,
    types::{FIRST_DYNAMIC_PORT, LAST_DYNAMIC_PORT, Protocol, Subnet},
};

pub(crate) use container::allocate_container;
pub(crate) use endpoint::{allocate_node, allocate_service, is_allocated};
pub(crate) use ipam::{allocate_network, is_pending};
pub use ipam::{clashing_network, pool_is_exhausted};
pub(crate) use task::allocate_tasks;

/// Why an address, identifier or port could not be allocated. Tasks that wait for it show this as
/// their error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AllocationError {
    /// No subnet is left in the address pools.
    #[error(
        "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network"
    )]
    NoSubnet,
    /// The wanted subnet overlaps another network's.
    #[error("subnet {subnet} overlaps with network {other}")]
    SubnetTaken {
        /// The subnet that the specification asks for.
        subnet: Subnet,
        /// The network that has it.
        other: NetworkId,
    },
    /// All VXLAN identifiers are used up.
    #[error("no VXLAN network identifier is free")]
    NoVni,
    /// Every address of the subnet is held.
    #[error("could not find an available IP in network {network}: all of {subnet} are in use")]
    NoAddress {
        /// The network.
        network: NetworkId,
        /// Its subnet.
        subnet: IpNet,
    },
    /// A static address is no host address of the subnet.
    #[error("invalid address {address}: it is no host address of the subnet {subnet}")]
    OutsideSubnet {
        /// The address.
        address: IpAddr,
        /// The network's subnet.
        subnet: IpNet,
    },
    /// A static IPv6 address is wanted on a network without IPv6.
    #[error("invalid IPv6 address: the network has no IPv6 subnet")]
    NoIpv6,
    /// A static address is held or reserved.
    #[error("Address already in use: {address}")]
    AddressTaken {
        /// The address.
        address: IpAddr,
    },
    /// The network was removed.
    #[error("network {network} not found")]
    NoNetwork {
        /// The network.
        network: NetworkId,
    },
    /// The network has no subnet yet.
    #[error("network {network} is not allocated")]
    NetworkPending {
        /// The network.
        network: NetworkId,
    },
    /// A plugin has yet to allocate the network, or an address on it.
    #[error("network {name}: {reason}")]
    Plugin {
        /// The network's name.
        name: String,
        /// Which plugin it is, and why its last call failed.
        reason: String,
    },
    /// Ports are to be published but there is no ingress network.
    #[error("service needs ingress network, but no ingress network is present")]
    NoIngress,
    /// Every dynamic port is held.
    #[error("no port between {FIRST_DYNAMIC_PORT} and {LAST_DYNAMIC_PORT} is free")]
    NoPort,
    /// Another service has the port.
    #[error("port '{port}' is already in use")]
    PortTaken {
        /// Transport protocol.
        protocol: Protocol,
        /// The port.
        port: u16,
    },
}

#[cfg(test)]
mod tests;
