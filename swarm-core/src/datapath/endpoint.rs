//! What a container needs of the host's network, whether or not it belongs to a task, and the
//! interface through which the host itself meets its containers.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::net::Ipv4Addr;

use swarm_common::{
    hdr::{ENCAP_LEN, WIREGUARD_LEN},
    mac,
};

use super::plan::{LocalInterface, Owner};
use crate::{
    dispatch::{self, Assignment, AssignmentKey, Assignments},
    id::NetworkId,
    macvlan,
    model::Subnet,
    standalone::networking::BoundPort,
};

/// A container's MTU as Docker has it: 1500 on the underlay less 50 of VXLAN (RFC 7348 section 5).
const MAX_MTU: u32 = 1450;
const VXLAN_OVERHEAD: u32 = 50;
const _: () = assert!(VXLAN_OVERHEAD as usize == ENCAP_LEN);

/// The host's interface while there is no ingress network. No host gives itself one of these
/// link-local addresses (RFC 3927 section 2.1).
const LINK_LOCAL: LocalInterface = LocalInterface {
    owner: Owner::Host,
    network: None,
    address: Ipv4Addr::new(169, 254, 255, 2),
    subnet: Subnet {
        address: Ipv4Addr::new(169, 254, 255, 0),
        prefix_len: 30,
    },
    gateway: Ipv4Addr::new(169, 254, 255, 1),
    ifindex: 0,
    netns: 0,
    standalone: None,
};

/// The network of one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointSpec {
    /// Whose it is.
    pub owner: Owner,
    /// Which network namespace it uses.
    pub mode: NetworkMode,
    /// Its veths, in a namespace of its own. Without any it has only the loopback interface.
    pub interfaces: Vec<InterfaceSpec>,
    /// The `net.*` parameters of that namespace.
    pub sysctls: BTreeMap<String, String>,
}

/// Which network namespace a container uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkMode {
    /// One of its own.
    Private,
    /// The host's.
    Host,
}

/// One interface of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceSpec {
    /// Its name inside the container.
    pub name: String,
    /// The swarm's network; `None` for a local network.
    pub network: Option<NetworkId>,
    /// Its address.
    pub address: Ipv4Addr,
    /// The network's subnet.
    pub subnet: Subnet,
    /// The network's gateway; `None` if the node does not know the network, which is being removed.
    pub gateway: Option<Ipv4Addr>,
    /// Whether the default route leads through it.
    pub has_default_route: bool,
    /// Whether its packets are encrypted between nodes.
    pub is_encrypted: bool,
    /// The MTU that the network's options ask for.
    pub max_mtu: Option<u32>,
    /// `None` for a task.
    pub standalone: Option<StandaloneSettings>,
    /// `None` for a veth, whose packets pass the data path.
    pub macvlan: Option<macvlan::Parent>,
}

/// What only the interface of a standalone container has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandaloneSettings {
    /// The number of its network, if that is a local one.
    pub vni: u32,
    /// Whether its network has no route to the outside.
    pub is_internal: bool,
    /// Whether the other containers of its network may send it only replies.
    pub is_isolated: bool,
    /// `None` for the MAC address that follows from its IP address.
    pub mac: Option<[u8; 6]>,
    /// Its further addresses, in 169.254.0.0/16.
    pub link_local: Vec<Ipv4Addr>,
    /// The ports of the host that lead to it.
    pub ports: Vec<BoundPort>,
}

impl EndpointSpec {
    /// Whether the container reaches more than its own networks.
    pub fn has_egress(&self) -> bool {
        let mut interfaces = self.interfaces.iter();
        interfaces.any(|interface| interface.default_gateway().is_some())
    }
}

impl InterfaceSpec {
    /// A container's only interface, on a node-local network.
    pub fn local(address: Ipv4Addr, subnet: Subnet, gateway: Ipv4Addr) -> Self {
        Self {
            name: Self::default_name(0),
            network: None,
            address,
            subnet,
            gateway: Some(gateway),
            has_default_route: true,
            is_encrypted: false,
            max_mtu: None,
            standalone: None,
            macvlan: None,
        }
    }

    /// The name of a container's interface unless the user has chosen one.
    pub fn default_name(index: usize) -> String {
        format!("eth{index}")
    }

    /// The gateway of the default route, if that leads through this interface.
    pub fn default_gateway(&self) -> Option<Ipv4Addr> {
        self.gateway.filter(|_| self.has_default_route)
    }

    /// Its MAC address.
    pub fn mac(&self) -> [u8; 6] {
        let chosen = self.standalone.as_ref().and_then(|settings| settings.mac);
        chosen.unwrap_or_else(|| mac::of(self.address.octets()))
    }

    /// Its MTU on a host whose containers have `mtu`, see [`container_mtu`].
    pub fn mtu(&self, mtu: u32) -> u32 {
        if self.macvlan.is_some() {
            return self.max_mtu.unwrap_or(u32::MAX); // the parent's is the limit
        }
        if self.network.is_none() && self.standalone.is_some() {
            return self.max_mtu.unwrap_or(mtu + VXLAN_OVERHEAD); // nothing is encapsulated
        }
        let fits = mtu.saturating_sub(if self.is_encrypted { WIREGUARD_LEN } else { 0 });
        self.max_mtu.map_or(fits, |max| max.min(fits))
    }
}

/// The MTU of containers on this underlay: what fits when encapsulated. Never more than Docker's,
/// because the path between two hosts with jumbo frames need not carry them.
pub fn container_mtu(underlay_mtu: u32) -> u32 {
    MAX_MTU.min(underlay_mtu.saturating_sub(VXLAN_OVERHEAD))
}

/// The interface that the host needs, without its index. Without an ingress network it needs one
/// only to meet its own tasks, or containers that are connected.
pub fn host_interface(assignments: &Assignments, has_containers: bool) -> Option<LocalInterface> {
    let is_needed = has_containers || dispatch::tasks(assignments).next().is_some();
    on_ingress_network(assignments).or_else(|| is_needed.then_some(LINK_LOCAL))
}

/// `None` without the network: a node keeps its address when that is removed.
fn on_ingress_network(assignments: &Assignments) -> Option<LocalInterface> {
    let Assignment::IngressAddress(attachment) = assignments.get(&AssignmentKey::IngressAddress)?
    else {
        return None;
    };
    let Assignment::Network(network) =
        assignments.get(&AssignmentKey::Network(attachment.network.clone()))?
    else {
        return None;
    };
    let allocation = network.allocation?;
    Some(LocalInterface {
        network: Some(attachment.network.clone()),
        address: attachment.address,
        subnet: allocation.subnet,
        gateway: allocation.gateway,
        ..LINK_LOCAL
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Task;

    #[test]
    fn a_containers_packets_fit_the_underlay_when_encapsulated() {
        for (underlay, expected) in [
            (1500, 1450),
            (1460, 1410),
            (9000, 1450),
            (1280, 1230),
            (40, 0),
        ] {
            assert_eq!(container_mtu(underlay), expected, "{underlay}");
        }
    }

    #[test]
    fn without_an_ingress_network_the_host_has_an_interface_only_beside_containers() {
        let task = Assignment::Task(Task::default());
        let (none, one) = (Assignments::new(), [(dispatch::key_of(&task), task)].into());
        assert_eq!(host_interface(&none, false), None);
        assert_eq!(host_interface(&none, true), Some(LINK_LOCAL));
        assert_eq!(host_interface(&one, false), Some(LINK_LOCAL));
    }
}
