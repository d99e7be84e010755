//! The part of a node's plan for standalone containers: the host as the gateway of their local
//! networks, and their published ports.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use swarm_abi::{
    Addr,
    allow_list::{AllowedKey, AllowedValue, ROUTED_SUBNETS},
    config::{PORTS_CLIENT, PORTS_GATEWAY},
    maps::{
        ENDPOINT_RESTRICTED, EndpointKey, EndpointValue, GATEWAY_VNI, HOST_MODE, HOST_ROUTED,
        InterfaceKey, LocalAddressKey, LocalAddressValue, NO_IPV4, NO_IPV6, PublishedKey,
        PublishedValue, STANDALONE, ServiceKey, SourceKey, SourceValue,
    },
};
use swarm_model::{
    hash::mix,
    local_networks::LocalNetwork,
    types::{Ipv6Link, Subnet, addresses},
};

use crate::datapath::{
    balancing::{Balanced, Tables},
    desired::{DesiredMaps, port_key},
    endpoint::host_link,
    endpoint_plan::local_endpoint,
    facts::{LocalInterface, Owner, StandaloneSettings},
    party,
    view::View,
};

/// The subnet of [`PORTS_CLIENT`] and [`PORTS_GATEWAY`].
const PORTS_SUBNET: Subnet = Subnet {
    address: Ipv4Addr::new(169, 254, 255, 4),
    prefix_len: 30,
};

/// The addresses of the host's veth to its local networks, without its index: first its link-local
/// one, then the gateway of each network. A network is left out if the subnet of another interface
/// (`foreign`) overlaps it, because the host needs its route for that one.
pub fn gateway_interfaces(networks: &[LocalNetwork], foreign: &[IpNet]) -> Vec<LocalInterface> {
    let gateway = |network: &LocalNetwork| LocalInterface {
        ipv6: network.ipv6.map(|it| Ipv6Link {
            address: it.gateway,
            subnet: it.subnet,
            gateway: it.gateway,
        }),
        ..LocalInterface::of_host(
            Owner::Gateway,
            network.gateway,
            network.subnet,
            network.gateway,
        )
    };
    let is_foreign = |own: IpNet| {
        foreign
            .iter()
            .any(|it| it.contains(&own) || own.contains(it))
    };
    let routed = networks
        .iter()
        .map(gateway)
        .filter(|it| !it.subnets().any(is_foreign));
    let link_local = LocalInterface {
        ipv6: networks
            .iter()
            .any(|it| it.ipv6.is_some())
            .then_some(host_link(1)),
        ..LocalInterface::of_host(
            Owner::Gateway,
            PORTS_CLIENT.into(),
            PORTS_SUBNET,
            PORTS_GATEWAY.into(),
        )
    };
    core::iter::once(link_local).chain(routed).collect()
}

/// Adds the host's veth, and completes the entries of the containers' interfaces.
pub(super) fn plan_interfaces(view: &View<'_>, maps: &mut DesiredMaps) {
    let all = view.facts.interfaces.iter();
    let mut routed = Vec::new();
    let mut host_ifindex = 0;
    for own in all.clone().filter(|own| own.owner == Owner::Gateway) {
        for subnet in own.subnets() {
            let key =
                AllowedKey::subnet(ROUTED_SUBNETS, subnet.network().into(), subnet.prefix_len());
            maps.allowed.insert(key, AllowedValue::default());
        }
        if own.address != own.gateway {
            local_endpoint(view, own, GATEWAY_VNI, maps);
            continue;
        }
        let ifindex = own.ifindex;
        host_ifindex = ifindex;
        for addr in own.addresses().map(Addr::from) {
            (maps.local_addresses).insert(LocalAddressKey { addr }, LocalAddressValue::on(ifindex));
        }
        routed.extend(own.subnets());
    }
    for interface in all {
        if let (None, Some(settings)) = (&interface.network, &interface.standalone) {
            let is_routed = interface.subnets().all(|it| routed.contains(&it));
            container(interface, settings, is_routed, maps);
            // The source of the host's multicast names the network that it is for.
            let gateways = addresses(interface.gateway, interface.ipv6.map(|it| it.gateway));
            for addr in gateways.filter(|_| is_routed).map(Addr::from) {
                let (ifindex, vni) = (host_ifindex, settings.vni);
                (maps.sources).insert(SourceKey { ifindex, addr }, SourceValue { vni });
            }
        }
    }
}

/// Completes the entries of a container's interface on a local network.
fn container(
    interface: &LocalInterface,
    settings: &StandaloneSettings,
    is_routed: bool,
    maps: &mut DesiredMaps,
) {
    let (vni, addr, ifindex) = (settings.vni, interface.address.into(), interface.ifindex);
    let Some(mut endpoint) = maps.endpoints.get(&EndpointKey { vni, addr }).copied() else {
        return;
    };
    if is_routed && let Some(sender) = maps.interfaces.get_mut(&InterfaceKey::v4(ifindex)) {
        sender.flags |= HOST_ROUTED;
        // The subnets of local networks do not overlap, so the host finds all in one.
        if let Some(addr) = interface.addresses().next().map(Addr::from) {
            let other = if addr.is_v4() {
                endpoint.other
            } else {
                interface.address.into()
            };
            // The host reaches an isolated container, too.
            let (vni, flags) = (GATEWAY_VNI, endpoint.flags & !ENDPOINT_RESTRICTED);
            let routed = EndpointValue {
                flags,
                other,
                ..endpoint
            };
            maps.endpoints.insert(EndpointKey { vni, addr }, routed);
        }
    }
    endpoint.other = Addr::NONE;
    for addr in settings.link_local.iter().copied().map(Addr::from) {
        maps.endpoints.insert(EndpointKey { vni, addr }, endpoint);
        (maps.sources).insert(SourceKey { ifindex, addr }, SourceValue { vni });
    }
}

/// Adds the published ports. A container keeps its port if a service gets the same number later.
/// `allow_list` numbers the sources that reach a port.
pub(super) fn plan_ports(
    view: &View<'_>,
    tables: &Tables<'_>,
    mut allow_list: impl FnMut(Option<&[IpNet]>) -> u32,
    maps: &mut DesiredMaps,
) {
    let mut at_addresses = Vec::new();
    for interface in &view.facts.interfaces {
        let table = tables.get(&Balanced::Container(interface.owner.name()));
        let (Some(settings), Some(service)) = (&interface.standalone, table.map(|it| it.number))
        else {
            continue;
        };
        let ifindex = interface.ifindex;
        if let Some(sender) = maps.interfaces.get_mut(&InterfaceKey::v4(ifindex)) {
            sender.host_ports = service; // its outbound UDP keeps these ports
        }
        let ports = settings.ports.iter();
        for (key, port) in ports.filter_map(|it| Some((port_key(it.protocol, it.host_port)?, it))) {
            let value = PublishedValue {
                service,
                target_port_be: port.target.to_be(),
                alias_port_be: key.port_be,
                backend_count: 1,
                flags: HOST_MODE
                    | STANDALONE
                    | match port.host_address {
                        Some(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => NO_IPV6,
                        Some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => NO_IPV4,
                        Some(_) | None => 0,
                    },
                allow_list: allow_list(settings.allowed.sources_of(port)),
                policy: 0,
                party: party::of_container(interface.owner.name()),
            };
            if let Some(address) = port.host_address.filter(|it| !it.is_unspecified()) {
                // An entry without a service keeps the port from masqueraded flows.
                maps.published.entry(key).or_insert_with(|| PublishedValue {
                    flags: HOST_MODE,
                    ..PublishedValue::default()
                });
                at_addresses.push((address, key, value));
            } else {
                maps.published.insert(key, value);
            }
        }
    }
    for (address, key, value) in at_addresses {
        publish_at(address, key, value, maps);
    }
}

/// Publishes a port at one address. Host processes reach all addresses through [`PORTS_GATEWAY`],
/// so the port gets a number of its own there. That is a hash, and stays while others come and go.
fn publish_at(address: IpAddr, key: PublishedKey, value: PublishedValue, maps: &mut DesiredMaps) {
    let at = |address: IpAddr, port_be| ServiceKey {
        addr: Addr::from(address),
        port_be,
        proto: key.proto,
        ..ServiceKey::default()
    };
    let gateway = IpAddr::from(PORTS_GATEWAY);
    let hash = mix(u64::from(Addr::from(address).fold()) << 16 | u64::from(key.port_be));
    let [first, second, ..] = hash.to_be_bytes();
    let start = u16::from_be_bytes([first, second]);
    let is_free = |&port_be: &u16| {
        port_be != 0
            && !maps
                .published
                .contains_key(&PublishedKey { port_be, ..key })
            && !maps.address_ports.contains_key(&at(gateway, port_be))
    };
    let alias = (start..=u16::MAX).chain(0..start).find(is_free);
    let value = PublishedValue {
        alias_port_be: alias.unwrap_or(key.port_be),
        ..value
    };
    maps.address_ports.insert(at(address, key.port_be), value);
    (maps.address_ports).insert(at(gateway, value.alias_port_be), value);
}
