//! Complete plans of small nodes, and properties of every plan.

mod incremental;
mod ports;
mod weights;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString},
    vec::Vec,
};
use core::net::{IpAddr, Ipv4Addr};

use swarm_abi::maps::{
    BackendKey, ENDPOINT_HOST, EndpointKey, HAS_FALLBACK, INTERNAL, InterfaceKey, LOCAL_VNI,
    PublishedKey, PublishedValue, ServiceKey, SourceKey, SourceValue, fallback_table,
};
use swarm_abi::maps::{
    CLIENT_AFFINITY, DSR, ENDPOINT_DRAINING, ENDPOINT_RESTRICTED, ENDPOINT_STOPPING, INGRESS_VNI,
    MAGLEV_SIZE,
};
use swarm_model::{
    assignments::{Assignment, AssignmentKey, EndpointInfo, Former, Peer, ServiceInfo},
    id::{ID_LEN, ServiceId},
    types::{
        Annotations, Attachment, Endpoint, EndpointMode, Meta, Network, NetworkAllocation,
        NetworkSpec, PortConfig, Protocol, PublishMode, Subnet, Task,
    },
};

use super::*;
use crate::datapath::{LocalInterface, Nic, Owner};

fn id<T: core::str::FromStr<Err: core::fmt::Debug>>(letter: char) -> T {
    core::iter::repeat_n(letter, ID_LEN)
        .collect::<String>()
        .parse()
        .unwrap()
}

fn network(letter: char, vni: u32, third: u8, ingress: bool) -> (AssignmentKey, Assignment) {
    let subnet = Subnet {
        address: Ipv4Addr::new(10, 0, third, 0),
        prefix_len: 24,
    };
    let network = Network {
        id: id(letter),
        meta: Meta::default(),
        spec: NetworkSpec {
            annotations: Annotations {
                name: letter.to_string(),
                ..Annotations::default()
            },
            ingress,
            ..NetworkSpec::default()
        },
        allocation: Some(NetworkAllocation {
            vni,
            subnet,
            gateway: Ipv4Addr::new(10, 0, third, 1),
            next_host: 2,
            ipv6: None,
        }),
        ..Network::default()
    };
    (
        AssignmentKey::Network(id(letter)),
        Assignment::Network(network),
    )
}

fn endpoint(
    network: char,
    address: [u8; 4],
    node: char,
    draining: bool,
) -> (AssignmentKey, Assignment) {
    let address = Ipv4Addr::from(address);
    let info = EndpointInfo {
        network: id(network),
        address,
        node: id(node),
        task: None,
        service: Some(id('s')),
        names: Vec::new(),
        serving: true,
        draining,
        weight: 1,
        discoverable: false,
        health_unknown: false,
        stopping: false,
        former_targets: Vec::new(),
        has_net_admin: false,
        ipv6: None,
    };
    (
        AssignmentKey::Endpoint(id(network), address),
        Assignment::Endpoint(info),
    )
}

fn service() -> (AssignmentKey, Assignment) {
    let vip = |network, address: [u8; 4]| Attachment {
        network: id(network),
        address: Ipv4Addr::from(address),
        prefix_len: 24,
        aliases: Vec::new(),
        ipv6: None,
    };
    let info = ServiceInfo {
        id: id('s'),
        name: String::from("web"),
        mode: EndpointMode::Vip,
        virtual_ips: alloc::vec![vip('i', [10, 0, 0, 9]), vip('n', [10, 0, 1, 2])],
        ports: alloc::vec![PortConfig {
            name: String::new(),
            protocol: Protocol::Tcp,
            target_port: 80,
            published_port: 8080,
            publish_mode: PublishMode::Ingress,
        }],
        ..ServiceInfo::default()
    };
    (AssignmentKey::Service(id('s')), Assignment::Service(info))
}

/// The same name and port are often given again at once.
#[test]
fn a_port_belongs_to_the_new_service_while_the_tasks_of_a_removed_one_end() {
    let mut both = assignments(false);
    let (key, Assignment::Service(old)) = service() else {
        panic!("a service");
    };
    let new = |letter, removed| {
        let id: ServiceId = id(letter);
        let info = ServiceInfo {
            id: id.clone(),
            removed,
            ..old.clone()
        };
        (AssignmentKey::Service(id), Assignment::Service(info))
    };
    let mapped = |assignments: &Assignments| {
        let maps = plan(assignments, &facts());
        (maps.published[&port(8080)].service, maps.services)
    };
    both.remove(&key);
    both.extend([new('z', false)]);
    let alone = mapped(&both);
    for other in ['a', 's'] {
        let mut both = both.clone();
        both.extend([new(other, true)]);
        assert_eq!(mapped(&both), alone, "{other}");
    }
}

/// An update has taken the port away together with the label that restricted it.
#[test]
fn a_former_port_is_as_restricted_as_before_and_gets_no_new_connections() {
    let mut assignments = assignments(false);
    let (key, Assignment::Service(mut info)) = service() else {
        panic!("a service");
    };
    let label = ("swarm.traffic.allow.8080", "192.0.2.7");
    info.former = alloc::vec![Former {
        ports: take(&mut info.ports),
        labels: [(label.0.into(), label.1.into())].into(),
        ..Former::default()
    }];
    assignments.insert(key, Assignment::Service(info));
    let published = plan(&assignments, &facts()).published[&port(8080)];
    assert_eq!((published.backend_count, published.flags), (0, 0));
    assert_ne!(published.allow_list, 0);
}

fn peer(node: char, address: [u8; 4]) -> (AssignmentKey, Assignment) {
    let data_path_addr = IpAddr::from(address);
    let info = Peer {
        node: id(node),
        data_path_addr,
        ..Peer::default()
    };
    (AssignmentKey::Peer(id(node)), Assignment::Peer(info))
}

fn facts() -> LocalFacts {
    let interface = |owner, network, third, last, ifindex| LocalInterface {
        owner,
        network: Some(id(network)),
        address: Ipv4Addr::new(10, 0, third, last),
        subnet: Subnet {
            address: Ipv4Addr::new(10, 0, third, 0),
            prefix_len: 24,
        },
        gateway: Ipv4Addr::new(10, 0, third, 1),
        ifindex,
        netns: 0,
        standalone: None,
        has_net_admin: false,
        ipv6: None,
        netns_id: None,
    };
    LocalFacts {
        node: id('a'),
        network: HostNetwork {
            addresses: alloc::vec![(IpAddr::from([192, 168, 0, 1]), 2)],
            nics: alloc::vec![
                Nic {
                    ifindex: 2,
                    address: Some(Ipv4Addr::new(192, 168, 0, 1)),
                    mtu: 9000,
                    has_ethernet: true,
                    is_untrusted: false,
                    is_wireguard: false,
                    ipv6: None
                },
                Nic {
                    ifindex: 3,
                    address: None,
                    mtu: 1500,
                    has_ethernet: true,
                    is_untrusted: true,
                    is_wireguard: false,
                    ipv6: None
                },
            ],
            ..HostNetwork::default()
        },
        interfaces: alloc::vec![
            interface(Owner::Task(id('t')), 'i', 0, 5, 11),
            interface(Owner::Task(id('t')), 'n', 1, 5, 12),
            interface(Owner::Host, 'i', 0, 2, 13),
        ],
        tunnels: crate::network_encryption::Tunnels::default(),
        allowed_sources: None,
        floating: BTreeMap::new(),
        held: BTreeMap::new(),
        sub_interfaces: Vec::new(),
    }
}

fn assignments(drain_remote: bool) -> Assignments {
    alloc::vec![
        network('i', 4096, 0, true),
        network('n', 4097, 1, false),
        endpoint('i', [10, 0, 0, 5], 'a', false),
        endpoint('n', [10, 0, 1, 5], 'a', false),
        endpoint('i', [10, 0, 0, 6], 'b', drain_remote),
        endpoint('n', [10, 0, 1, 6], 'b', drain_remote),
        endpoint('n', [10, 0, 1, 7], 'z', false),
        service(),
        peer('b', [192, 168, 0, 2]),
    ]
    .into_iter()
    .collect()
}

fn endpoint_key(vni: u32, address: [u8; 4]) -> EndpointKey {
    EndpointKey {
        vni,
        addr: Addr::v4(address),
    }
}

#[test]
fn local_endpoints_point_at_interfaces_and_remote_ones_at_nodes() {
    let maps = plan(&assignments(false), &facts());
    let local = maps.endpoints[&endpoint_key(4097, [10, 0, 1, 5])];
    assert_eq!(
        (local.node, local.ifindex, local.flags),
        (Addr::NONE, 12, 0)
    );
    assert_eq!(local.mac, [2, 0x42, 10, 0, 1, 5]);
    let remote = maps.endpoints[&endpoint_key(4097, [10, 0, 1, 6])];
    assert_eq!(
        (remote.node, remote.ifindex),
        (Addr::v4([192, 168, 0, 2]), 0)
    );
    let host = maps.endpoints[&endpoint_key(4096, [10, 0, 0, 2])];
    assert_eq!((host.ifindex, host.flags), (13, ENDPOINT_HOST));
    // Node z is down or new and has no data path address, so nothing can be sent to it.
    assert!(
        !maps
            .endpoints
            .contains_key(&endpoint_key(4097, [10, 0, 1, 7]))
    );
    assert_eq!(
        maps.interfaces[&InterfaceKey::v4(12)].netmask.to_be32(),
        0xffff_ff00_u32.to_be()
    );
}

#[test]
fn a_task_may_send_with_its_address_on_another_network() {
    let maps = plan(&assignments(false), &facts());
    let expected = [
        (
            SourceKey {
                ifindex: 11,
                addr: Addr::v4([10, 0, 1, 5]),
            },
            SourceValue { vni: 4097 },
        ),
        (
            SourceKey {
                ifindex: 12,
                addr: Addr::v4([10, 0, 0, 5]),
            },
            SourceValue { vni: 4096 },
        ),
    ];
    assert_eq!(maps.sources, BTreeMap::from(expected));
}

#[test]
fn vips_and_ports_lead_to_all_serving_tasks() {
    let maps = plan(&assignments(false), &facts());
    let key = ServiceKey {
        vni: 4097,
        addr: Addr::v4([10, 0, 1, 2]),
        port_be: 0,
        proto: 0,
        pad: 0,
    };
    let vip = maps.services[&key];
    // 10.0.1.7 is a backend on a node without a data path address. Its share of the flows is lost
    // until the node counts as down.
    assert_eq!(vip.backend_count, 3);
    let table = &maps.maglev[&vip.service];
    assert_eq!(table.len(), MAGLEV_SIZE);
    assert!(table.iter().all(|backend| {
        maps.backends
            .contains_key(&BackendKey { backend: *backend })
    }));
    let port = maps.published[&PublishedKey {
        port_be: 8080_u16.to_be(),
        proto: 6,
        pad: 0,
    }];
    assert_eq!(
        (port.backend_count, port.target_port_be),
        (2, 80_u16.to_be())
    );
    assert_ne!(port.service, vip.service);
}

#[test]
fn draining_tasks_get_no_new_flows_unless_no_other_is_left() {
    let maps = plan(&assignments(true), &facts());
    let port = maps.published[&PublishedKey {
        port_be: 8080_u16.to_be(),
        proto: 6,
        pad: 0,
    }];
    assert_eq!(port.backend_count, 1);
    let mut only_draining = assignments(true);
    only_draining.remove(&endpoint('i', [10, 0, 0, 5], 'a', false).0);
    let maps = plan(&only_draining, &facts());
    let port = maps.published[&PublishedKey {
        port_be: 8080_u16.to_be(),
        proto: 6,
        pad: 0,
    }];
    assert_eq!(port.backend_count, 1);
}

#[test]
fn programs_find_the_nodes_own_interface_and_its_nics() {
    let maps = plan(&assignments(false), &facts());
    let own = maps.interfaces[&InterfaceKey::v4(13)];
    assert_eq!(maps.interfaces[&InterfaceKey::v4(0)], own);
    assert_eq!(own.addr, Addr::v4([10, 0, 0, 2]));
    let nic = |ifindex| maps.nics[&NicKey { ifindex }];
    assert_eq!(nic(2).addr, Addr::v4([192, 168, 0, 1]));
    assert_eq!((nic(2).mtu, nic(2).flags), (9000, 0));
    assert_eq!((nic(3).addr, nic(3).flags), (Addr::NONE, NIC_UNTRUSTED));
}

/// After a downgrade, the programs of 0.6.0 read the entries before their agent writes them.
#[test]
fn every_peer_has_the_flags_that_the_programs_of_0_6_0_read() {
    let assignments = [peer('b', [192, 168, 0, 9])].into_iter().collect();
    let peers = plan(&assignments, &facts()).peers;
    let flags: Vec<u32> = peers.values().map(|peer| peer.flags).collect();
    assert_eq!(flags, [0b1111]);
}

#[test]
fn the_plan_of_two_nodes_agrees_on_tables() {
    let here = plan(&assignments(false), &facts());
    let there = plan(
        &assignments(false),
        &LocalFacts {
            node: id('b'),
            interfaces: Vec::new(),
            ..facts()
        },
    );
    assert_eq!(here.maglev, there.maglev);
    assert_eq!(here.backends, there.backends);
}

/// The service of [`assignments`] with these labels, whose task on this node publishes port 80 as
/// 32767 of this node.
fn labelled(labels: &[(&str, &str)]) -> Assignments {
    let mut assignments = assignments(false);
    let (key, Assignment::Service(mut info)) = service() else {
        panic!("a service");
    };
    let labels = labels.iter();
    info.labels = labels
        .map(|(name, value)| ((*name).to_string(), (*value).to_string()))
        .collect();
    assignments.insert(key, Assignment::Service(info));
    let task = Task {
        id: id('t'),
        service: id('s'),
        endpoint: Some(Endpoint {
            ports: alloc::vec![PortConfig {
                target_port: 80,
                published_port: 32_767,
                publish_mode: PublishMode::Host,
                ..PortConfig::default()
            }],
            ..Endpoint::default()
        }),
        ..Task::default()
    };
    assignments.insert(AssignmentKey::Task(id('t')), Assignment::Task(task));
    assignments
}

fn port(number: u16) -> PublishedKey {
    PublishedKey {
        port_be: number.to_be(),
        proto: 6,
        pad: 0,
    }
}

fn backend(maps: &DesiredMaps, port: PublishedValue) -> (u32, Addr) {
    let number = maps.maglev[&port.service][0];
    let backend = maps.backends[&BackendKey { backend: number }];
    (backend.vni, backend.addr)
}

/// The task is on the node-local network only.
fn without_networks() -> LocalFacts {
    let mut facts = facts();
    let is_tasks = |interface: &LocalInterface| interface.owner != Owner::Host;
    facts
        .interfaces
        .retain(|interface| !is_tasks(interface) || interface.network != Some(id('i')));
    for interface in facts.interfaces.iter_mut().filter(|found| is_tasks(found)) {
        interface.network = None;
        interface.address = Ipv4Addr::new(172, 17, 0, 2);
    }
    facts
}

#[test]
fn affinity_and_dsr_are_enabled_by_labels() {
    let affinity = [("swarm.traffic.affinity", "client-ip")];
    let direct = [("swarm.traffic.return", "direct")];
    for (labels, expected) in [(&[][..], 0), (&affinity, CLIENT_AFFINITY), (&direct, DSR)] {
        let maps = plan(&labelled(labels), &facts());
        assert_eq!(maps.published[&port(8080)].flags, expected);
        let of_addresses = expected & CLIENT_AFFINITY;
        assert!(maps.services.values().all(|vip| vip.flags == of_addresses));
    }
}

#[test]
fn a_node_gives_connections_to_its_own_tasks_if_the_service_prefers_them() {
    let backends = |labels: &[(&str, &str)], node: char| {
        let mut here = facts();
        here.node = id(node);
        let maps = plan(&labelled(labels), &here);
        let port = maps.published[&port(8080)];
        let [chosen, others] = [port.service, fallback_table(port.service)].map(|table| {
            let slots = maps.maglev.get(&table).into_iter().flatten();
            slots.collect::<BTreeSet<_>>().len()
        });
        assert_eq!(port.flags & HAS_FALLBACK != 0, others != 0);
        assert_eq!(port.backend_count as usize, chosen + others);
        (chosen, others)
    };
    let prefer = [("swarm.traffic.prefer", "local")];
    let (all, others) = backends(&[], 'a');
    assert!(all > 1 && others == 0);
    assert_eq!(backends(&prefer, 'a'), (1, all - 1), "of its own");
    assert_eq!(backends(&prefer, 'z'), (all, 0), "it has none");
}

#[test]
fn a_task_that_gets_no_new_connections_is_marked() {
    let retired = |draining: [bool; 2]| {
        let endpoints = [[10, 0, 1, 5], [10, 0, 1, 6]];
        let mut assignments = labelled(&[]);
        for (address, draining) in endpoints.into_iter().zip(draining) {
            let (key, endpoint) = endpoint('n', address, 'b', draining);
            assignments.insert(key, endpoint);
        }
        let maps = plan(&assignments, &facts());
        endpoints.map(|address| {
            let value = maps.endpoints[&endpoint_key(4097, address)];
            value.flags & ENDPOINT_DRAINING != 0
        })
    };
    assert_eq!(retired([false, true]), [false, true]);
    assert_eq!(retired([false, false]), [false, false]);
}

#[test]
fn a_stopping_task_keeps_udp_flows_unless_its_node_seems_lost() {
    let keeps = |seems_lost| {
        let mut assignments = labelled(&[]);
        let (key, draining) = endpoint('n', [10, 0, 1, 6], 'b', true);
        let stopping = EndpointInfo {
            stopping: true,
            ..draining.endpoint().unwrap().clone()
        };
        assignments.insert(key, Assignment::Endpoint(stopping));
        if seems_lost {
            crate::notifications::avoid(&mut assignments, &id('b'));
        }
        let maps = plan(&assignments, &facts());
        maps.endpoints[&endpoint_key(4097, [10, 0, 1, 6])].flags & ENDPOINT_STOPPING != 0
    };
    assert!(keeps(false));
    assert!(!keeps(true));
}
