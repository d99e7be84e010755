//! What a container needs of the host's network, whether or not it belongs to a task, and the
//! interface through which the host itself meets its containers.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use swarm_abi::{
    hdr::{ENCAP_LEN, WIREGUARD_LEN},
    mac,
};
use swarm_model::{
    assignments::{self, Assignment, AssignmentKey, Assignments},
    id::NetworkId,
    sub_interface::Parent,
    types::{Ipv6Cidr, Ipv6Link, MIN_IPV6_MTU, PLACEHOLDERS, Subnet, addresses, is_placeholder},
};

use super::{
    facts::{LocalInterface, Owner, StandaloneSettings},
    grant::{Grant, PluginLink},
};

const VXLAN_OVERHEAD: u32 = 50;
const _: () = assert!(VXLAN_OVERHEAD as usize == ENCAP_LEN);

/// The host's interface while there is no ingress network. No host gives itself one of these
/// link-local addresses (RFC 3927 section 2.1).
const LINK_LOCAL: LocalInterface = LocalInterface::of_host(
    Owner::Host,
    Ipv4Addr::new(169, 254, 255, 2),
    Subnet {
        address: Ipv4Addr::new(169, 254, 255, 0),
        prefix_len: 30,
    },
    Ipv4Addr::new(169, 254, 255, 1),
);

/// The IPv6 address of one of the host's veths that is on no network. It does not leave the host.
pub(super) const fn host_link(number: u16) -> Ipv6Link {
    const fn host(number: u16, host: u16) -> Ipv6Addr {
        Ipv6Addr::new(0xfd73, 0x7761, 0x726d, number, 0, 0, 0, host)
    }
    Ipv6Link {
        address: host(number, 2),
        subnet: Ipv6Cidr {
            address: host(number, 0),
            prefix_len: 126,
        },
        gateway: host(number, 1),
    }
}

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
    /// Whether the container has the capability `NET_ADMIN`.
    pub has_net_admin: bool,
    /// The names of a task's networks, except the ingress network.
    pub network_names: BTreeMap<NetworkId, String>,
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
    /// Whether its network leads to the outside.
    pub has_egress: bool,
    /// Whether its packets are encrypted between nodes.
    pub is_encrypted: bool,
    /// The MTU that the network's options ask for.
    pub max_mtu: Option<u32>,
    /// `None` for a task.
    pub standalone: Option<StandaloneSettings>,
    /// `None` unless it is a macvlan or ipvlan interface.
    pub parent: Option<Parent>,
    /// `None` on a network without plugins. See [`Self::set_grant`].
    pub grant: Option<Grant>,
    /// `None` without IPv6.
    pub ipv6: Option<Ipv6Link>,
}

impl EndpointSpec {
    /// Whether the container reaches more than its own networks.
    pub fn has_egress(&self) -> bool {
        let mut interfaces = self.interfaces.iter();
        interfaces.any(|interface| interface.default_gateway().is_some())
    }

    /// The gateways of the default routes through one interface. The interface with [the default
    /// route](InterfaceSpec::has_default_route) may lack an IP family. That one then takes the
    /// first interface that has it and leads outside.
    pub fn default_gateways(&self, index: usize) -> Vec<IpAddr> {
        let families: [fn(&InterfaceSpec) -> Option<IpAddr>; 2] = [
            |it| it.gateway.filter(|it| !is_placeholder(*it)).map(IpAddr::V4),
            |it| match it.link() {
                Some(link) => {
                    let named = link.gateways.iter().copied().find(IpAddr::is_ipv6);
                    it.ipv6.and(named)
                }
                None => Some(it.ipv6?.gateway.into()),
            },
        ];
        let of_family = families.into_iter().filter_map(|gateway| {
            let all = self.interfaces.iter().enumerate();
            let usable = all.filter(|(_, it)| it.has_egress && gateway(it).is_some());
            let (best, interface) = usable.min_by_key(|(_, it)| !it.has_default_route)?;
            gateway(interface).filter(|_| best == index)
        });
        of_family.collect()
    }

    /// Leaves room for WireGuard on every overlay network.
    pub fn encrypt_overlays(&mut self) {
        for interface in &mut self.interfaces {
            interface.is_encrypted |= interface.network.is_some();
        }
    }

    /// Takes IPv6 from the interfaces that cannot have it, on a host whose containers have `mtu`.
    /// Fails, with the reason, if one would be left without an address.
    pub fn limit_ipv6(&mut self, has_kernel_support: bool, mtu: u32) -> Result<(), &'static str> {
        for interface in &mut self.interfaces {
            let is_off = |name: &str| {
                let key = format!("net.ipv6.conf.{name}.disable_ipv6");
                self.sysctls.get(&key).is_some_and(|value| value != "0")
            };
            let reason = if !has_kernel_support {
                "the kernel of this node has none"
            } else if interface.mtu(mtu) < MIN_IPV6_MTU {
                "its MTU on this node is below 1280"
            } else if is_off("all") || is_off(&interface.name) {
                "a sysctl of the container disables it"
            } else {
                continue;
            };
            if is_placeholder(interface.address) && interface.ipv6.is_some() {
                return Err(reason);
            }
            interface.ipv6 = None;
        }
        Ok(())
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
            has_egress: true,
            is_encrypted: false,
            max_mtu: None,
            standalone: None,
            parent: None,
            grant: None,
            ipv6: None,
        }
    }

    /// Takes what plugins have given it. A network plugin decides on its routes as well.
    pub fn set_grant(&mut self, grant: Grant) {
        self.address = grant.address;
        if let Some(link) = &grant.link {
            let (mut gateway, mut ipv6_gateway) = (None, Ipv6Addr::UNSPECIFIED);
            for named in &link.gateways {
                match named {
                    IpAddr::V4(it) => gateway = Some(*it),
                    IpAddr::V6(it) => ipv6_gateway = *it,
                }
            }
            let has_ipv6_route = grant.ipv6.is_some() && link.gateways.iter().any(IpAddr::is_ipv6);
            self.gateway = gateway.or_else(|| has_ipv6_route.then_some(PLACEHOLDERS.address));
            (self.subnet.address, self.subnet.prefix_len) = (grant.address, grant.prefix_len);
            self.subnet.address = self.subnet.host(0);
            self.ipv6 = grant.ipv6.map(|it| Ipv6Link {
                address: it.address,
                subnet: it.net().into(),
                gateway: ipv6_gateway,
            });
        } else if let (Some(own), Some(granted)) = (&mut self.ipv6, grant.ipv6) {
            own.address = granted.address;
        }
        self.grant = Some(grant);
    }

    /// What a network plugin has made of it.
    pub fn link(&self) -> Option<&PluginLink> {
        self.grant.as_ref()?.link.as_ref()
    }

    /// Whether it is one of our veths, whose packets pass the data path.
    pub fn is_veth(&self) -> bool {
        self.parent.is_none() && self.link().is_none()
    }

    /// Whether a default route can lead through it.
    pub const fn can_route(&self) -> bool {
        self.has_egress && self.gateway.is_some()
    }

    /// Whether its plugin lets the container have the [gateway service](super::GATEWAY_PREFIX).
    pub fn allows_gateway(&self) -> bool {
        self.has_egress && self.link().is_some_and(|it| !it.disables_gateway)
    }

    /// The name of a container's interface unless the user has chosen one.
    pub fn default_name(index: usize) -> String {
        format!("eth{index}")
    }

    /// The gateway of the default route, if that leads through this interface.
    pub fn default_gateway(&self) -> Option<Ipv4Addr> {
        self.gateway.filter(|_| self.has_default_route)
    }

    /// The addresses that it has.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + Clone + use<> {
        addresses(self.address, self.ipv6.map(|it| it.address))
    }

    /// Those and its link-local ones, with their prefix lengths.
    pub fn configured_addresses(&self) -> Vec<(IpAddr, u8)> {
        const LINK_LOCAL_BITS: u8 = 16;
        let ipv4 =
            (!is_placeholder(self.address)).then_some((self.address, self.subnet.prefix_len));
        let further = self.standalone.iter().flat_map(|own| &own.link_local);
        let ipv4 = ipv4
            .into_iter()
            .chain(further.map(|it| (*it, LINK_LOCAL_BITS)));
        let ipv6 = self
            .ipv6
            .map(|it| [(it.address, it.subnet.prefix_len), link_local(self.address)]);
        let ipv6 = ipv6
            .into_iter()
            .flatten()
            // The kernel gives a plugin's interface its link-local address.
            .take(if self.link().is_some() { 1 } else { 2 })
            .map(|(it, bits)| (it.into(), bits));
        ipv4.map(|(it, bits)| (it.into(), bits))
            .chain(ipv6)
            .collect()
    }

    /// Whether one address could be on its network and on that of another interface.
    pub fn overlaps(&self, other: &Self) -> bool {
        let ipv6 = self.ipv6.zip(other.ipv6);
        (!is_placeholder(self.address) && self.subnet.overlaps(other.subnet))
            || ipv6.is_some_and(|(own, other)| own.subnet.overlaps(other.subnet))
    }

    /// Its MAC address.
    pub fn mac(&self) -> [u8; 6] {
        let chosen = self.standalone.as_ref().and_then(|settings| settings.mac);
        chosen.unwrap_or_else(|| mac::of(self.address.octets()))
    }

    /// Its MTU on a host whose containers have `mtu`, see [`container_mtu`].
    pub fn mtu(&self, mtu: u32) -> u32 {
        if !self.is_veth() {
            return self.max_mtu.unwrap_or(u32::MAX); // the parent or the plugin sets the limit
        }
        if self.network.is_none() && self.standalone.is_some() {
            return self.max_mtu.unwrap_or(mtu + VXLAN_OVERHEAD); // nothing is encapsulated
        }
        let fits = mtu.saturating_sub(if self.is_encrypted { WIREGUARD_LEN } else { 0 });
        self.max_mtu.map_or(fits, |max| max.min(fits))
    }
}

/// The link-local IPv6 address of the interface with this IPv4 address, and its prefix length.
pub fn link_local(address: Ipv4Addr) -> (Ipv6Addr, u8) {
    (mac::link_local(address.octets()).octets().into(), 64)
}

/// The MTU of containers on this underlay: what fits when encapsulated. Never more than Docker's,
/// because the path between two hosts with jumbo frames need not carry them.
pub fn container_mtu(underlay_mtu: u32, is_ipv6: bool) -> u32 {
    const LONGER_HEADER: u32 = 20;
    let fits = swarm_model::network_options::MAX_OVERLAY_MTU
        .min(underlay_mtu.saturating_sub(VXLAN_OVERHEAD));
    fits.saturating_sub(if is_ipv6 { LONGER_HEADER } else { 0 })
}

/// The interface that the host needs, without its index. Without an ingress network it needs one
/// only to meet its own tasks, or containers that are connected. `has_local_ipv6`: a local network
/// has IPv6.
pub fn host_interface(
    assignments: &Assignments,
    has_containers: bool,
    has_local_ipv6: bool,
) -> Option<LocalInterface> {
    let is_needed = has_containers || assignments::tasks(assignments).next().is_some();
    let has_ipv6 = || assignments.networks().any(|it| it.spec.ipv6.is_some());
    let link_local = || LocalInterface {
        ipv6: (has_local_ipv6 || has_ipv6()).then_some(host_link(0)),
        ..LINK_LOCAL
    };
    on_ingress_network(assignments).or_else(|| is_needed.then(link_local))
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
        ipv6: attachment.ipv6_link(network),
        ..LINK_LOCAL
    })
}

#[cfg(test)]
mod tests {
    use swarm_model::types::Task;

    use super::*;

    #[test]
    fn a_containers_packets_fit_the_underlay_when_encapsulated() {
        for (underlay, expected) in [
            (1500, 1450),
            (1460, 1410),
            (9000, 1450),
            (1280, 1230),
            (40, 0),
        ] {
            assert_eq!(container_mtu(underlay, false), expected, "{underlay}");
        }
    }

    #[test]
    fn without_an_ingress_network_the_host_has_an_interface_only_beside_containers() {
        let task = Assignment::Task(Task::default());
        let (none, one) = (
            Assignments::new(),
            [(assignments::key_of(&task), task)].into(),
        );
        assert_eq!(host_interface(&none, false, false), None);
        assert_eq!(host_interface(&none, true, false), Some(LINK_LOCAL));
        assert_eq!(host_interface(&one, false, false), Some(LINK_LOCAL));
    }
}
