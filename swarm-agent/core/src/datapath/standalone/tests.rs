//! The interfaces, names and map entries of standalone containers.

use alloc::{collections::BTreeMap, format, string::String, vec, vec::Vec};

use swarm_abi::{
    Addr,
    allow_list::AllowedKey,
    config::PORTS_GATEWAY,
    maps::{GATEWAY_VNI, HOST_ROUTED, InterfaceKey},
};
use swarm_model::{
    assignments::Assignments,
    id::NodeId,
    labels::traffic::Rules,
    local_networks::NetworkRecord,
    standalone::networking::{BoundPort, EndpointConfig, Link},
    types::{NetworkAllocation, NetworkDriver, Protocol, Subnet},
};

use super::*;
use crate::datapath::{
    DesiredMaps, Grant, HostNetwork, LocalFacts, LocalInterface, PluginLink, plan,
};

/// The network 10.`number`.0.0/24.
fn network(number: u8) -> NetworkRecord {
    let subnet: Subnet = format!("10.{number}.0.0/24").parse().unwrap();
    let mut record = NetworkRecord {
        id: format!("id{number}"),
        allocation: Some(NetworkAllocation {
            vni: number.into(),
            subnet,
            gateway: subnet.host(1),
            next_host: 0,
            ipv6: None,
        }),
        ..NetworkRecord::default()
    };
    record.spec.driver = NetworkDriver::Bridge;
    record.spec.annotations.name = format!("net{number}");
    record
}

fn lease(network: &NetworkRecord, host: u32) -> Lease {
    let address = network.allocation.map(|found| found.subnet.host(host));
    Lease::local(network, &EndpointConfig::default(), address)
}

fn port(address: Option<[u8; 4]>, host_port: u16, target: u16) -> BoundPort {
    BoundPort {
        target,
        protocol: Protocol::Tcp,
        host_address: address.map(Into::into),
        host_port,
    }
}

/// Each interface with its name and address, a `*` for the default route, and its number of ports.
fn arranged(leases: &mut [Lease]) -> Vec<String> {
    let spec = arrange(
        "c",
        leases,
        &[port(None, 80, 80)],
        &Rules::default(),
        &BTreeMap::new(),
        false,
    );
    let shown = spec.interfaces.iter().map(|it| {
        let route = if it.has_default_route { "*" } else { "" };
        let ports = it.standalone.as_ref().unwrap().ports.len();
        format!("{} {}{route} {ports}", it.name, it.address)
    });
    shown.collect()
}

#[test]
fn a_plugin_decides_on_its_interface_and_on_the_gateway_service() {
    let joined = |gateways: &[&str], disables_gateway, internal| {
        let mut record = network(1);
        record.spec.internal = internal;
        lease(&record, 2).with_grant(Grant {
            address: [192, 0, 2, 7].into(),
            prefix_len: 32,
            link: Some(PluginLink {
                prefix: "cali".into(),
                gateways: gateways.iter().map(|it| it.parse().unwrap()).collect(),
                disables_gateway,
                ..PluginLink::default()
            }),
            ..Grant::default()
        })
    };
    let routed = joined(&["169.254.1.1"], false, false);
    for (leases, expected) in [
        (vec![joined(&[], false, false)], true),
        (vec![joined(&["fe80::1"], false, false)], true),
        (vec![joined(&[], true, false)], false),
        (vec![joined(&[], false, true)], false),
        (
            vec![joined(&[], false, false), lease(&network(2), 2)],
            false,
        ),
        (vec![routed.clone()], false),
    ] {
        assert_eq!(needs_gateway(&leases), expected, "{leases:?}");
    }
    assert!(!has_egress(core::slice::from_ref(&routed)));
    let both = arranged(&mut [routed, lease(&network(2), 2)]);
    assert_eq!(both, ["cali0 192.0.2.7 0", "eth0 10.2.0.2* 1"]);
}

#[test]
fn the_gateway_service_is_isolated_also_without_its_plugins_lease() {
    let is_isolated = |name: &str, asked: &str| {
        let mut leases = [lease(&network(1), 2)];
        leases[0].network_name = "bridge".into();
        leases[0].interface.as_mut().unwrap().name = name.into();
        let asked = EndpointConfig {
            network: asked.into(),
            ..EndpointConfig::default()
        };
        isolate_gateway(&mut leases, &[asked]);
        let [Lease { interface, .. }] = leases;
        interface.unwrap().standalone.unwrap().is_isolated
    };
    assert!(is_isolated("gw0", "lan"));
    assert!(!is_isolated("gw0", "bridge"));
    assert!(!is_isolated("eth0", "default"));
}

#[test]
fn interfaces_keep_their_names_and_ports_follow_the_default_route() {
    let mut internal = network(1);
    internal.spec.internal = true;
    let mut leases = vec![lease(&internal, 2)];
    assert!(!has_egress(&leases));
    leases.extend([lease(&network(2), 2), lease(&network(3), 2)]);
    let expected = ["eth0 10.1.0.2 0", "eth1 10.2.0.2* 1", "eth2 10.3.0.2 0"];
    assert_eq!(arranged(&mut leases), expected);
    leases.remove(1);
    assert_eq!(
        arranged(&mut leases),
        ["eth0 10.1.0.2 0", "eth2 10.3.0.2* 1"]
    );
    leases.push(lease(&network(4), 2));
    leases[2].config.gateway_priority = 1;
    let expected = ["eth0 10.1.0.2 0", "eth2 10.3.0.2 0", "eth1 10.4.0.2* 1"];
    assert_eq!(arranged(&mut leases), expected);
}

#[test]
fn containers_have_names_aliases_and_private_links() {
    let (mut first, mut second) = (lease(&network(1), 2), lease(&network(1), 3));
    first.config.aliases = vec!["Pool".into()];
    second.config.aliases = vec!["pool".into()];
    let link = |container: &str, alias: &str| Link {
        container: container.into(),
        alias: alias.into(),
    };
    first.config.links = vec![link("/db", "sql"), link("absent", "later")];
    let members = [("web", "aaa", "", &first), ("db", "bbb", "pg", &second)];
    let members = members.map(|(name, short_id, hostname, lease)| Named {
        name,
        short_id,
        hostname,
        lease,
    });
    let found = local_names(&first, members.into_iter());
    let shown = found.names.iter().map(|(name, addresses)| {
        let hosts: Vec<u8> = addresses
            .iter()
            .map(|it| Addr::from(*it).v4_octets()[3])
            .collect();
        format!("{name}{hosts:?}")
    });
    let shown: Vec<String> = shown.collect();
    assert_eq!(
        shown.join(" "),
        "aaa[2] bbb[3] db[3] pg[3] pool[2, 3] sql[3] web[2]"
    );
    assert_eq!(found.reverse[&[10, 1, 0, 3].into()], "db.net1");
    let of_second = local_names(&second, members.into_iter());
    assert!(!of_second.names.contains_key("sql"));
}

/// The plan for one container with these ports on each of the networks 1, 2 and so on. Its veth has
/// the network's number.
fn planned(ports: &[BoundPort], foreign: &[Subnet]) -> DesiredMaps {
    planned_for(&Rules::default(), ports, foreign)
}

fn planned_for(allowed: &Rules, ports: &[BoundPort], foreign: &[Subnet]) -> DesiredMaps {
    let networks: Vec<_> = (1..)
        .zip(ports)
        .map(|(number, _)| network(number))
        .collect();
    let bridges: Vec<_> = networks.iter().filter_map(NetworkRecord::bridge).collect();
    let mut interfaces = gateway_interfaces(
        &bridges,
        &foreign.iter().map(|it| (*it).into()).collect::<Vec<_>>(),
    );
    for (ifindex, (network, port)) in (1..).zip(networks.iter().zip(ports)) {
        let leases = &mut [lease(network, 2)];
        let mut spec = arrange(
            &network.id,
            leases,
            &[*port],
            allowed,
            &BTreeMap::new(),
            false,
        );
        let interface = spec.interfaces.remove(0);
        interfaces.push(LocalInterface {
            owner: spec.owner,
            network: None,
            address: interface.address,
            subnet: interface.subnet,
            gateway: interface.gateway.unwrap(),
            ifindex,
            netns: 0,
            standalone: interface.standalone,
            has_net_admin: false,
            ipv6: None,
            netns_id: None,
        });
    }
    let facts = LocalFacts {
        node: NodeId::default(),
        network: HostNetwork::default(),
        interfaces,
        tunnels: crate::network_encryption::Tunnels::default(),
        allowed_sources: None,
        floating: BTreeMap::new(),
        held: BTreeMap::new(),
        sub_interfaces: Vec::new(),
    };
    plan(&Assignments::new(), &facts)
}

/// A client from such a subnet appears as the gateway.
#[test]
fn each_container_has_a_list_with_its_own_subnets_only() {
    let maps = planned(&[port(None, 81, 80), port(None, 82, 80)], &[]);
    let lists = |ifindex| {
        let list = swarm_abi::allow_list::task_subnets(ifindex);
        let own = maps
            .allowed
            .keys()
            .filter(|key| AllowedKey::subnet(list, Addr::v4([10, 1, 0, 0]), 24) == **key);
        own.count()
    };
    assert_eq!([1, 2].map(lists), [1, 0]);
}

#[test]
fn the_host_is_the_gateway_of_each_network_unless_another_interface_has_its_subnet() {
    let ports = [port(None, 81, 80), port(None, 82, 80)];
    let maps = planned(&ports, &["10.2.0.0/16".parse().unwrap()]);
    let endpoints = maps
        .endpoints
        .keys()
        .map(|it| format!("{} {}", it.vni, it.addr));
    let expected = [
        "1 10.1.0.2".into(),
        "2 10.2.0.2".into(),
        format!("{GATEWAY_VNI} 10.1.0.2"),
        format!("{GATEWAY_VNI} 169.254.255.6"),
    ];
    assert_eq!(endpoints.collect::<Vec<String>>(), expected);
    let flags = [1, 2].map(|ifindex| maps.interfaces[&InterfaceKey::v4(ifindex)].flags);
    assert_eq!(flags, [HOST_ROUTED, 0]);
    let own: Vec<Addr> = maps.local_addresses.keys().map(|key| key.addr).collect();
    assert_eq!(own, [Addr::v4([10, 1, 0, 1])]);
    assert_eq!(maps.published.len(), 2);
}

#[test]
fn one_port_leads_to_another_container_at_each_address() {
    let addresses = [[127, 0, 0, 1], [192, 0, 2, 1]];
    let ports = [
        port(Some(addresses[0]), 80, 1),
        port(Some(addresses[1]), 80, 2),
    ];
    let maps = planned(&ports, &[]);
    let at = |maps: &DesiredMaps, address, port_be| {
        let mut all = maps.address_ports.iter();
        let found = all.find(|(key, _)| (key.addr, key.port_be) == (Addr::v4(address), port_be));
        *found.unwrap().1
    };
    for (target, address) in (1_u16..).zip(addresses) {
        let port = at(&maps, address, 80_u16.to_be());
        assert_eq!(port.target_port_be, target.to_be());
        assert_eq!(at(&maps, PORTS_GATEWAY, port.alias_port_be), port);
    }
    let elsewhere: Vec<u32> = maps.published.values().map(|it| it.service).collect();
    assert_eq!(elsewhere, [0]);
    let first = |maps| at(maps, addresses[0], 80_u16.to_be());
    assert_eq!(first(&planned(&ports[..1], &[])), first(&maps));
}

#[test]
fn a_port_has_its_own_allow_list_or_the_containers_at_every_address() {
    let labels = [
        ("swarm.traffic.allow", "192.0.2.7"),
        ("swarm.traffic.allow.82", "192.0.2.8"),
        ("swarm.traffic.affinity", "no effect here"),
    ];
    let labels = labels.map(|(name, value)| (name.into(), value.into()));
    let rules = Rules::of_container(&labels.into()).unwrap();
    let ports = [port(None, 81, 1), port(Some([192, 0, 2, 1]), 82, 2)];
    for (rules, expected) in [
        (rules, [Some(7), Some(8), Some(8)]),
        (Rules::closed(), [None; 3]),
    ] {
        let maps = planned_for(&rules, &ports, &[]);
        let all = maps.published.values().chain(maps.address_ports.values());
        let admitted = all.filter(|it| it.service != 0).map(|it| {
            assert_ne!(it.allow_list, 0);
            let key = |host| AllowedKey::subnet(it.allow_list, Addr::v4([192, 0, 2, host]), 32);
            (7..=8_u8).find(|host| maps.allowed.contains_key(&key(*host)))
        });
        assert_eq!(admitted.collect::<Vec<_>>(), expected);
    }
}
