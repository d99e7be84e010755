//! The part of a node's plan for standalone containers: the host as the gateway of their local
//! networks, and their published ports.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr};

use swarm_common::{
    Addr,
    allow_list::{AllowedKey, AllowedValue, ROUTED_SUBNETS},
    config::{PORTS_CLIENT, PORTS_GATEWAY},
    maps::{
        ENDPOINT_RESTRICTED, EndpointKey, GATEWAY_VNI, HOST_MODE, HOST_ROUTED, InterfaceKey,
        LocalAddressKey, LocalAddressValue, PublishedKey, PublishedValue, STANDALONE, ServiceKey,
        SourceKey, SourceValue,
    },
};

use crate::{
    allocator::LocalNetwork,
    datapath::{
        balancing::{Balanced, Tables},
        endpoint::StandaloneSettings,
        maglev::mix,
        plan::{DesiredMaps, LocalInterface, Owner, View, local_endpoint},
        published::key,
    },
    model::Subnet,
};

/// The subnet of [`PORTS_CLIENT`] and [`PORTS_GATEWAY`].
const PORTS_SUBNET: Subnet = Subnet {
    address: Ipv4Addr::new(169, 254, 255, 4),
    prefix_len: 30,
};

/// The addresses of the host's veth to its local networks, without its index: first its link-local
/// one, then the gateway of each network. A network is left out if the subnet of another interface
/// (`foreign`) overlaps it, because the host needs its route for that one.
pub fn gateway_interfaces(networks: &[LocalNetwork], foreign: &[Subnet]) -> Vec<LocalInterface> {
    let interface = |address, subnet, gateway| LocalInterface {
        owner: Owner::Gateway,
        network: None,
        address,
        subnet,
        gateway,
        ifindex: 0,
        netns: 0,
        standalone: None,
    };
    let routed = (networks.iter())
        .filter(|network| !foreign.iter().any(|other| other.overlaps(network.subnet)))
        .map(|network| interface(network.gateway, network.subnet, network.gateway));
    let link_local = interface(PORTS_CLIENT.into(), PORTS_SUBNET, PORTS_GATEWAY.into());
    core::iter::once(link_local).chain(routed).collect()
}

/// Adds the host's veth, and completes the entries of the containers' interfaces.
pub(super) fn plan_interfaces(view: &View<'_>, maps: &mut DesiredMaps) {
    let all = view.facts.interfaces.iter();
    let mut routed = Vec::new();
    for own in all.clone().filter(|own| own.owner == Owner::Gateway) {
        let (subnet, ifindex) = (own.subnet, own.ifindex);
        let key = AllowedKey::subnet(ROUTED_SUBNETS, subnet.address.octets(), subnet.prefix_len);
        maps.allowed.insert(key, AllowedValue::default());
        if own.address == own.gateway {
            let addr = Addr::from(own.address);
            (maps.local_addresses).insert(LocalAddressKey { addr }, LocalAddressValue { ifindex });
            routed.push(subnet);
        } else {
            local_endpoint(own, GATEWAY_VNI, false, maps);
        }
    }
    for interface in all {
        if let (None, Some(settings)) = (&interface.network, &interface.standalone) {
            let is_routed = routed.contains(&interface.subnet);
            container(interface, settings, is_routed, maps);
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
    if is_routed && let Some(sender) = maps.interfaces.get_mut(&InterfaceKey { ifindex }) {
        sender.flags |= HOST_ROUTED;
        // The subnets of local networks do not overlap, so the host finds all in one.
        let vni = GATEWAY_VNI;
        maps.endpoints.insert(EndpointKey { vni, addr }, endpoint);
    }
    if settings.is_isolated {
        endpoint.flags |= ENDPOINT_RESTRICTED;
        maps.endpoints.insert(EndpointKey { vni, addr }, endpoint);
    }
    for addr in settings.link_local.iter().copied().map(Addr::from) {
        maps.endpoints.insert(EndpointKey { vni, addr }, endpoint);
        (maps.sources).insert(SourceKey { ifindex, addr }, SourceValue { vni });
    }
}

/// Adds the published ports. A container keeps its port if a service gets the same number later.
pub(super) fn plan_ports(
    view: &View<'_>,
    tables: &Tables<'_>,
    allow_list: u32,
    maps: &mut DesiredMaps,
) {
    let mut at_addresses = Vec::new();
    for interface in &view.facts.interfaces {
        let table = tables.get(&Balanced::Container(interface.owner.name()));
        let (Some(settings), Some(&(service, backend_count))) = (&interface.standalone, table)
        else {
            continue;
        };
        let ifindex = interface.ifindex;
        if let Some(sender) = maps.interfaces.get_mut(&InterfaceKey { ifindex }) {
            sender.host_ports = service; // its outbound UDP keeps these ports
        }
        let ports = settings.ports.iter();
        for (key, port) in ports.filter_map(|it| Some((key(it.protocol, it.host_port)?, it))) {
            let value = PublishedValue {
                service,
                target_port_be: port.target.to_be(),
                alias_port_be: key.port_be,
                backend_count,
                flags: HOST_MODE | STANDALONE,
                allow_list,
            };
            if let Some(IpAddr::V4(address)) = port.host_address {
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
fn publish_at(address: Ipv4Addr, key: PublishedKey, value: PublishedValue, maps: &mut DesiredMaps) {
    let at = |address: Ipv4Addr, port_be| ServiceKey {
        addr: Addr::from(address),
        port_be,
        proto: key.proto,
        ..ServiceKey::default()
    };
    let gateway = Ipv4Addr::from(PORTS_GATEWAY);
    let hash = mix(u64::from(address.to_bits()) << 16 | u64::from(key.port_be));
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
