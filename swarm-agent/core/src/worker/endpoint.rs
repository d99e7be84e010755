//! The network of a task: its interfaces, its default route, and whether it has a resolver.

use alloc::{borrow::ToOwned as _, collections::BTreeMap, format, string::String, vec::Vec};
use core::net::Ipv4Addr;

use swarm_abi::maps::is_encrypted;
use swarm_model::{
    devices,
    id::NetworkId,
    local_networks::LocalNetwork,
    network_options,
    sub_interface::{self, Parent},
    types::{Attachment, Network, NodeNetwork, Subnet, Task},
};

use crate::datapath::{EndpointSpec, GATEWAY_PREFIX, Grant, InterfaceSpec, NetworkMode, Owner};

/// Whether the task has the host's interfaces instead of its own.
pub fn uses_host_network(task: &Task) -> bool {
    task.spec.node_network == Some(NodeNetwork::Host)
}

/// Whether the agent replies to the task's DNS queries.
pub fn has_resolver(task: &Task) -> bool {
    matches!(task.spec.node_network, None | Some(NodeNetwork::Bridge))
}

/// Whether the task gets an address on the node-local network.
pub fn needs_local_address(task: &Task) -> bool {
    task.attachments.is_empty() && has_resolver(task)
}

/// Whether a task with these interfaces gets the [gateway service](GATEWAY_PREFIX). Its host-mode
/// ports need a route through the data path.
pub fn needs_gateway(task: &Task, interfaces: &[InterfaceSpec]) -> bool {
    let has_ports = task.host_ports().next().is_some();
    let is_enough = |it: &InterfaceSpec| it.can_route() && (!has_ports || it.is_veth());
    interfaces.iter().any(InterfaceSpec::allows_gateway) && !interfaces.iter().any(is_enough)
}

/// The network of a task: one interface for each attachment, and one with its `local` address if it
/// has no other or [needs a gateway](needs_gateway). `grants` are those of network plugins, by the
/// network's identifier.
pub fn task_endpoint(
    task: &Task,
    networks: &BTreeMap<NetworkId, Network>,
    local: Option<(LocalNetwork, Ipv4Addr)>,
    grants: &BTreeMap<String, Grant>,
) -> EndpointSpec {
    let mut interfaces = overlay_interfaces(task, networks);
    for (index, interface) in interfaces.iter_mut().enumerate() {
        if let Some(grant) = (interface.network.as_ref()).and_then(|id| grants.get(id.as_str())) {
            let has_default_name = interface.name == InterfaceSpec::default_name(index);
            if let Some(link) = grant.link.as_ref().filter(|_| has_default_name) {
                interface.name = format!("{}{index}", link.prefix);
            }
            interface.set_grant(grant.clone());
        }
    }
    if let Some((
        LocalNetwork {
            subnet, gateway, ..
        },
        address,
    )) = local
        && (interfaces.is_empty() || needs_gateway(task, &interfaces))
    {
        let mut own = InterfaceSpec::local(address, subnet, gateway);
        if !interfaces.is_empty() {
            own.name = format!("{GATEWAY_PREFIX}0");
        }
        interfaces.push(own);
    }
    if !grants.is_empty() {
        choose_default_route(task, &mut interfaces);
    }
    let mut sysctls = task.spec.container.sysctls.clone();
    sysctls.retain(|name, _| name.starts_with("net."));
    for interface in &interfaces {
        if let Some(options) = interface.network.as_ref().and_then(|id| options(task, id)) {
            sysctls.extend(network_options::sysctls(options, &interface.name));
        }
    }
    let attached = task
        .attachments
        .iter()
        .filter_map(|attached| networks.get(&attached.network));
    let named = attached.filter(|network| !network.spec.ingress);
    EndpointSpec {
        network_names: named
            .map(|network| (network.id.clone(), network.spec.annotations.name.clone()))
            .collect(),
        owner: Owner::Task(task.id.clone()),
        mode: if uses_host_network(task) {
            NetworkMode::Host
        } else {
            NetworkMode::Private
        },
        interfaces,
        sysctls,
        has_net_admin: devices::has_net_admin(&task.spec.container),
    }
}

/// A network plugin may have named no gateway.
fn choose_default_route(task: &Task, interfaces: &mut [InterfaceSpec]) {
    let has_ports = task.host_ports().next().is_some();
    for interface in interfaces.iter_mut() {
        interface.has_default_route = false;
    }
    let usable = interfaces.iter_mut().filter(|it| it.can_route());
    if let Some(best) = usable.min_by_key(|it| has_ports && !it.is_veth()) {
        best.has_default_route = true;
    }
}

/// The driver options of the task's interface on a network.
fn options<'a>(task: &'a Task, network: &NetworkId) -> Option<&'a BTreeMap<String, String>> {
    let mut configs = task.spec.networks.iter();
    let config = configs.find(|config| config.network == *network)?;
    Some(&config.driver_opts)
}

fn overlay_interfaces(task: &Task, networks: &BTreeMap<NetworkId, Network>) -> Vec<InterfaceSpec> {
    let network = |attached: &Attachment| networks.get(&attached.network);
    // An --internal network has no egress, so the default route takes the first one that has.
    // Published ports need one in the data path.
    let has_ports = task.host_ports().next().is_some();
    let egress = (task.attachments.iter().enumerate())
        .filter_map(|(index, attached)| Some((index, &network(attached)?.spec)))
        .filter(|(_, spec)| !sub_interface::is_internal(spec))
        .min_by_key(|(_, spec)| has_ports && spec.driver.bypasses_data_path())
        .map(|(index, _)| index);
    let interface = |(index, attached): (usize, &Attachment)| {
        let allocation = network(attached).and_then(|network| network.allocation);
        let name = options(task, &attached.network).and_then(network_options::ifname);
        let around = Subnet {
            address: attached.address,
            prefix_len: attached.prefix_len,
        };
        InterfaceSpec {
            name: name.map_or_else(|| InterfaceSpec::default_name(index), str::to_owned),
            network: Some(attached.network.clone()),
            address: attached.address,
            subnet: Subnet {
                address: around.host(0),
                ..around
            },
            gateway: allocation.map(|allocation| allocation.gateway),
            has_default_route: egress == Some(index),
            has_egress: network(attached).is_some_and(|it| !sub_interface::is_internal(&it.spec)),
            ipv6: network(attached).and_then(|it| attached.ipv6_link(it)),
            is_encrypted: allocation.is_some_and(|allocation| is_encrypted(allocation.vni)),
            max_mtu: network(attached).and_then(|found| network_options::mtu(&found.spec.options)),
            standalone: None,
            grant: None,
            parent: network(attached).and_then(|found| Parent::of(found.id.as_str(), &found.spec)),
        }
    };
    task.attachments.iter().enumerate().map(interface).collect()
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use swarm_model::{
        id::ID_LEN,
        types::{NetworkAllocation, NetworkAttachmentConfig},
    };

    use super::*;
    use crate::datapath::PluginLink;

    /// The network 10.0.`third`.0/24, and a task's attachment to it.
    fn network(letter: &str, third: u8, internal: bool) -> (Network, Attachment) {
        let mut network = Network {
            id: letter.repeat(ID_LEN).parse().unwrap(),
            allocation: Some(NetworkAllocation {
                vni: 4097,
                subnet: Subnet {
                    address: Ipv4Addr::new(10, 0, third, 0),
                    prefix_len: 24,
                },
                gateway: Ipv4Addr::new(10, 0, third, 1),
                next_host: 2,
                ipv6: None,
            }),
            ..Network::default()
        };
        network.spec.internal = internal;
        let attachment = Attachment {
            network: network.id.clone(),
            address: Ipv4Addr::new(10, 0, third, 5),
            prefix_len: 24,
            aliases: Vec::new(),
            ipv6: None,
        };
        (network, attachment)
    }

    #[test]
    fn the_default_route_avoids_internal_networks() {
        for (internal, expected) in [
            ([false, false], [Some(Ipv4Addr::new(10, 0, 1, 1)), None]),
            ([true, false], [None, Some(Ipv4Addr::new(10, 0, 2, 1))]),
            ([true, true], [None, None]),
        ] {
            let both = [network("a", 1, internal[0]), network("b", 2, internal[1])];
            let task = Task {
                attachments: both.iter().map(|(_, attached)| attached.clone()).collect(),
                ..Task::default()
            };
            let networks = both.map(|(network, _)| (network.id.clone(), network));
            let spec = task_endpoint(&task, &networks.into(), None, &BTreeMap::new());
            let gateways = spec.interfaces.iter().map(InterfaceSpec::default_gateway);
            assert_eq!(gateways.collect::<Vec<_>>(), expected, "{internal:?}");
            assert_eq!(spec.has_egress(), internal != [true, true]);
            assert!(spec.interfaces.iter().all(|it| it.mtu(1410) == 1410));
            assert_eq!(spec.interfaces[1].subnet, "10.0.2.0/24".parse().unwrap());
        }
    }

    #[test]
    fn a_task_gets_the_gateway_service_only_if_its_plugin_names_no_gateway() {
        let (network, attachment) = network("a", 1, false);
        let (id, networks) = (network.id.clone(), [(network.id.clone(), network)].into());
        let local = Some((LocalNetwork::DEFAULT, Ipv4Addr::new(172, 17, 0, 2)));
        let named = Ipv4Addr::new(10, 0, 1, 9);
        let served = vec![("v0", None), ("gw0", Some(LocalNetwork::DEFAULT.gateway))];
        for (gateways, expected) in [
            (vec![named.into()], vec![("v0", Some(named))]),
            (vec![], served),
        ] {
            let grant = Grant {
                link: Some(PluginLink {
                    prefix: "v".into(),
                    gateways,
                    ..PluginLink::default()
                }),
                ..Grant::default()
            };
            let task = Task {
                attachments: vec![attachment.clone()],
                ..Task::default()
            };
            let spec = task_endpoint(
                &task,
                &networks,
                local,
                &[(id.as_str().into(), grant)].into(),
            );
            let all = spec
                .interfaces
                .iter()
                .map(|it| (it.name.as_str(), it.default_gateway()));
            assert_eq!(all.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_network_can_have_shorter_packets_than_the_underlay() {
        let (mut short, attachment) = network("a", 1, false);
        let mut task = Task {
            attachments: vec![attachment],
            ..Task::default()
        };
        let driver_opts = [
            (network_options::IFNAME, "lan"),
            (
                network_options::SYSCTLS,
                "net.ipv4.conf.IFNAME.forwarding=1",
            ),
        ];
        task.spec.networks = vec![NetworkAttachmentConfig {
            network: short.id.clone(),
            driver_opts: driver_opts
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
            ..NetworkAttachmentConfig::default()
        }];
        for (wanted, expected) in [("1280", 1280), ("9000", 1450)] {
            short.spec.options = [(network_options::MTU.into(), wanted.into())].into();
            let networks = [(short.id.clone(), short.clone())].into();
            let spec = task_endpoint(&task, &networks, None, &BTreeMap::new());
            assert_eq!(spec.interfaces[0].mtu(1450), expected);
            assert_eq!(spec.interfaces[0].name, "lan");
            assert_eq!(spec.sysctls["net.ipv4.conf.lan.forwarding"], "1");
        }
    }
}
