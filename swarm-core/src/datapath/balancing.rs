//! The part of a node's plan that spreads connections: virtual addresses, published ports, their tables of backends, and who may
//! reach a port.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::net::Ipv4Addr;

use swarm_common::{
    Addr,
    allowed::{AllowedKey, AllowedValue},
    maps::{
        BY_CLIENT, BackendKey, BackendValue, DIRECT, ENDPOINT_GUARDED, ENDPOINT_RETIRED,
        EndpointKey, INGRESS_VNI, LOCAL_VNI, MAGLEV_SIZE, OF_ONE_NODE, PublishedKey,
        PublishedValue, RESTRICTED, ServiceKey, ServiceValue, SiteKey, SiteValue,
    },
};

use super::{
    maglev::maglev,
    numbers::{hash_bytes, numbers},
    plan::{DesiredMaps, LocalInterface, Owner, View},
};
use crate::{
    dispatch::{EndpointInfo, ServiceInfo},
    id::{NetworkId, NodeId, ServiceId, TaskId},
    level,
    model::{Attachment, Labels, PortConfig, Protocol, PublishMode, Subnet, Task},
    traffic::{Rules, in_both},
};

/// What has a table of backends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Balanced<'a> {
    /// A service on one network.
    Service(&'a ServiceId, &'a NetworkId),
    /// The host-mode ports of a task of this node.
    Task(&'a TaskId),
}

impl Balanced<'_> {
    fn hash(&self) -> u64 {
        match self {
            Self::Service(service, network) => {
                hash_bytes(&[service.as_str().as_bytes(), network.as_str().as_bytes()])
            }
            Self::Task(task) => hash_bytes(&[task.as_str().as_bytes()]),
        }
    }
}

/// A backend: network number and address.
type Backend = (u32, Ipv4Addr);

/// Backends with their weights, ordered so that all nodes compute the same tables.
type Backends = BTreeMap<Backend, u32>;

/// Number and backend count of everything with a table.
type Tables<'a> = BTreeMap<Balanced<'a>, (u32, u32)>;

/// Virtual addresses, published ports, their tables and backends.
pub(super) fn balancing(view: &View<'_>, maps: &mut DesiredMaps) {
    retire(view, maps);
    let groups = groups(view);
    let tables = tables(&groups, maps);
    for service in &view.services {
        virtual_addresses(view, service, &service.virtual_ips, &tables, maps);
        for port in &service.ports {
            let is_former = service.removed;
            let port = MeshPort {
                port,
                labels: &service.labels,
                is_former,
            };
            mesh_port(view, service, &port, &tables, maps);
        }
    }
    // A new service may have got the port or address already.
    for service in &view.services {
        for former in &service.former {
            virtual_addresses(view, service, &former.virtual_ips, &tables, maps);
            for port in &former.ports {
                let port = MeshPort {
                    port,
                    labels: &former.labels,
                    is_former: true,
                };
                mesh_port(view, service, &port, &tables, maps);
            }
        }
    }
    // After the mesh: should a port of the mesh get the number that was chosen for a task, then the task keeps it on its node.
    for task in view.tasks.values() {
        host_ports(view, task, &tables, maps);
    }
}

fn by_client(labels: &Labels) -> u32 {
    let rules = Rules::read(labels);
    if rules.is_ok_and(|rules| rules.by_client) {
        BY_CLIENT
    } else {
        0
    }
}

fn direct(rules: Option<&Rules>) -> u32 {
    if rules.is_some_and(|rules| rules.direct) {
        DIRECT
    } else {
        0
    }
}

/// A port that every node publishes.
struct MeshPort<'a> {
    port: &'a PortConfig,
    /// The labels that concern its connections.
    labels: &'a Labels,
    /// Whether it is only there for the connections that exist, until the tasks that serve them have ended.
    is_former: bool,
}

fn mesh_port(
    view: &View<'_>,
    service: &ServiceInfo,
    MeshPort {
        port,
        labels,
        is_former,
    }: &MeshPort<'_>,
    tables: &Tables<'_>,
    maps: &mut DesiredMaps,
) {
    let (PublishMode::Ingress, Some(ingress)) = (port.publish_mode, view.ingress) else {
        return;
    };
    let Some(table) = tables.get(&Balanced::Service(&service.id, ingress)) else {
        return;
    };
    // Labels are checked before they are stored. Should they say nothing after all, then nobody reaches the ports.
    let rules = Rules::read(labels).ok();
    let sources = sources(view, rules.as_ref(), port);
    let tasks = view.endpoints.iter().filter(|endpoint| {
        endpoint.service.as_ref() == Some(&service.id) && endpoint.network == *ingress
    });
    if sources.is_some() {
        tasks
            .clone()
            .for_each(|task| guard((INGRESS_VNI, task.address), maps));
    }
    let (number, backends) = *table;
    sites(view, number, tasks.map(|task| &task.node).collect(), maps);
    let flags = by_client(labels) | direct(rules.as_ref());
    if !is_former {
        publish(port, (number, backends), flags, sources, maps);
    } else if !is_published(port, maps) {
        publish(port, (number, 0), flags, sources, maps);
    }
}

/// Lists the other nodes that may have a connection of a service. The list is empty while one of them would not answer the question for it.
fn sites(view: &View<'_>, service: u32, mut nodes: BTreeSet<&NodeId>, maps: &mut DesiredMaps) {
    nodes.remove(&view.facts.node);
    let peers = nodes.iter().filter_map(|node| view.peers.get(node));
    if peers
        .clone()
        .all(|peer| peer.feature_level >= level::SEARCHING)
    {
        for (position, peer) in (0..).zip(peers) {
            let node = Addr::from(peer.data_path_addr);
            maps.sites
                .insert(SiteKey { service, position }, SiteValue { node });
        }
    }
}

/// Keeps tasks away from another one that has a restricted port, on the networks that tasks share without having been put there: the ingress
/// network, and the one of a node's tasks without a network.
fn guard((vni, address): Backend, maps: &mut DesiredMaps) {
    let addr = Addr::from(address);
    if [INGRESS_VNI, LOCAL_VNI].contains(&vni)
        && let Some(endpoint) = maps.endpoints.get_mut(&EndpointKey { vni, addr })
    {
        endpoint.flags |= ENDPOINT_GUARDED;
    }
}

/// Marks the tasks that get no new connections although they still have some.
fn retire(view: &View<'_>, maps: &mut DesiredMaps) {
    let mut of_services: BTreeMap<_, Vec<&EndpointInfo>> = BTreeMap::new();
    for endpoint in &view.endpoints {
        if let Some(service) = &endpoint.service {
            let of_service = of_services.entry((service, &endpoint.network));
            of_service.or_default().push(*endpoint);
        }
    }
    for ((_, network), endpoints) in of_services {
        let backends = EndpointInfo::backends(endpoints.iter().copied());
        let retired = endpoints
            .iter()
            .filter(|endpoint| !backends.contains(endpoint));
        for endpoint in retired {
            let Some(vni) = view.vnis.get(network) else {
                continue;
            };
            let addr = Addr::from(endpoint.address);
            let key = EndpointKey { vni: *vni, addr };
            if let Some(value) = maps.endpoints.get_mut(&key) {
                value.flags |= ENDPOINT_RETIRED;
            }
        }
    }
}

/// For everything with a table its backends.
fn groups<'a>(view: &View<'a>) -> BTreeMap<Balanced<'a>, Backends> {
    let mut groups: BTreeMap<Balanced<'a>, Backends> = BTreeMap::new();
    for service in &view.services {
        let service: &'a ServiceInfo = service;
        let former = service.former.iter().flat_map(|former| &former.virtual_ips);
        for vip in service.virtual_ips.iter().chain(former) {
            groups.insert(
                Balanced::Service(&service.id, &vip.network),
                on_network(view, service, &vip.network),
            );
        }
    }
    for (id, task) in &view.tasks {
        if task.host_ports().next().is_some()
            && let Some(backend) = host_backend(view, id)
        {
            groups.insert(Balanced::Task(id), Backends::from([(backend, 1)]));
        }
    }
    groups
}

/// The service's tasks on a network that get new connections: only those of this node, if it has some and the service prefers them.
fn on_network(view: &View<'_>, service: &ServiceInfo, network: &NetworkId) -> Backends {
    let Some(vni) = view.vnis.get(network) else {
        return Backends::new();
    };
    let endpoints = view.endpoints.iter().copied();
    let of_service = endpoints.filter(|endpoint| {
        endpoint.service.as_ref() == Some(&service.id) && endpoint.network == *network
    });
    let mut backends = EndpointInfo::backends(of_service);
    let is_here = |endpoint: &EndpointInfo| endpoint.node == view.facts.node;
    let prefers = Rules::read(&service.labels).is_ok_and(|rules| rules.prefer_local);
    if prefers && backends.iter().any(|endpoint| is_here(endpoint)) {
        backends.retain(|endpoint| is_here(endpoint));
    }
    let backends = backends.into_iter();
    backends
        .map(|endpoint| ((*vni, endpoint.address), endpoint.weight))
        .collect()
}

/// Where the host-mode ports of a task of this node lead: to its address on the ingress network, if it has one. Nobody outside reaches a
/// task through an internal network.
fn host_backend(view: &View<'_>, task: &TaskId) -> Option<Backend> {
    let of = |interface: &&LocalInterface| match &interface.owner {
        Owner::Task(owner) => owner == task,
        Owner::Host => false,
    };
    let backend = |interface: &LocalInterface| {
        let network = interface.network.as_ref();
        let vni = view.vni(network).filter(|_| !view.is_internal(network))?;
        Some((vni, interface.address))
    };
    let interfaces = view.facts.interfaces.iter().filter(of);
    let backends: Vec<Backend> = interfaces.filter_map(backend).collect();
    let on_ingress = backends.iter().find(|(vni, _)| *vni == INGRESS_VNI);
    on_ingress.or_else(|| backends.first()).copied()
}

/// Plans the tables with their backends, and gives each its number.
fn tables<'a>(groups: &BTreeMap<Balanced<'a>, Backends>, maps: &mut DesiredMaps) -> Tables<'a> {
    let service_numbers = numbers(groups.keys().map(|balanced| (*balanced, balanced.hash())));
    let backend_numbers = numbers(groups.values().flat_map(Backends::keys).map(
        |(vni, address)| {
            (
                (*vni, *address),
                hash_bytes(&[&vni.to_be_bytes(), &address.octets()]),
            )
        },
    ));
    let mut tables = Tables::new();
    for (balanced, backends) in groups {
        if let Some(number) = service_numbers.get(balanced) {
            table(*number, backends, &backend_numbers, maps);
            let count = u32::try_from(backends.len()).unwrap_or(u32::MAX);
            tables.insert(*balanced, (*number, count));
        }
    }
    tables
}

/// One Maglev table with its backends.
fn table(
    service: u32,
    backends: &Backends,
    numbers: &BTreeMap<Backend, u32>,
    maps: &mut DesiredMaps,
) {
    let number = |backend: &Backend| numbers.get(backend).copied().unwrap_or(0);
    let named = |(backend, weight): (&Backend, &u32)| (backend_name(*backend), *weight);
    let slots = maglev(&backends.iter().map(named).collect::<Vec<_>>(), MAGLEV_SIZE);
    if !slots.is_empty() {
        let of_slot: Vec<u32> = backends.keys().map(number).collect();
        let filled = slots.iter().map(|slot| of_slot[*slot]);
        maps.maglev.insert(service, filled.collect());
    }
    for backend in backends.keys() {
        let (vni, address) = *backend;
        let key = BackendKey {
            backend: number(backend),
        };
        let addr = Addr::from(address);
        maps.backends.insert(
            key,
            BackendValue {
                vni,
                addr,
                flags: 0,
            },
        );
    }
}

fn backend_name((vni, address): Backend) -> u64 {
    (u64::from(vni) << 32) | u64::from(address.to_bits())
}

fn virtual_addresses(
    view: &View<'_>,
    service: &ServiceInfo,
    virtual_ips: &[Attachment],
    tables: &Tables<'_>,
    maps: &mut DesiredMaps,
) {
    let flags = by_client(&service.labels);
    for vip in virtual_ips {
        let entry = tables.get(&Balanced::Service(&service.id, &vip.network));
        if let (Some(vni), Some((number, backend_count))) = (view.vnis.get(&vip.network), entry) {
            let key = ServiceKey {
                vni: *vni,
                addr: Addr::from(vip.address),
                port_be: 0,
                proto: 0,
                pad: 0,
            };
            maps.services.entry(key).or_insert(ServiceValue {
                service: *number,
                backend_count: *backend_count,
                flags,
            });
        }
    }
}

/// The ports that a task of this node publishes here alone.
fn host_ports(view: &View<'_>, task: &Task, tables: &Tables<'_>, maps: &mut DesiredMaps) {
    let mut services = view.services.iter();
    let (Some(table), Some(_), Some(service)) = (
        tables.get(&Balanced::Task(&task.id)),
        host_backend(view, &task.id),
        services.find(|service| service.id == task.service),
    ) else {
        return; // its interfaces are not there yet, or the service was removed
    };
    let rules = Rules::read(&service.labels).ok();
    // A manager of an earlier release leaves ports without a number.
    for port in task.host_ports().filter(|port| port.published_port != 0) {
        let sources = sources(view, rules.as_ref(), port);
        if sources.is_some() {
            let of_task = view.facts.interfaces.iter().filter(
                |interface| matches!(&interface.owner, Owner::Task(owner) if *owner == task.id),
            );
            for interface in of_task {
                if let Some(vni) = view.vni(interface.network.as_ref()) {
                    guard((vni, interface.address), maps);
                }
            }
        }
        publish(port, *table, OF_ONE_NODE, sources, maps);
    }
}

/// The sources that reach a port on this node; `None`: everybody. Without rules nobody does.
fn sources(view: &View<'_>, rules: Option<&Rules>, port: &PortConfig) -> Option<Vec<Subnet>> {
    let of_service = rules.map_or(Some(&[][..]), |rules| rules.sources(port));
    match (of_service, &view.facts.allowed_sources) {
        (None, None) => None,
        (Some(some), None) => Some(some.to_vec()),
        (None, Some(some)) => Some(some.clone()),
        (Some(one), Some(other)) => Some(in_both(one, other)),
    }
}

fn is_published(port: &PortConfig, maps: &DesiredMaps) -> bool {
    key(port).is_some_and(|key| maps.published.contains_key(&key))
}

fn key(port: &PortConfig) -> Option<PublishedKey> {
    Some(PublishedKey {
        port_be: port.published_port.to_be(),
        proto: protocol_number(port.protocol)?,
        pad: 0,
    })
}

fn publish(
    port: &PortConfig,
    (service, backend_count): (u32, u32),
    flags: u32,
    sources: Option<Vec<Subnet>>,
    maps: &mut DesiredMaps,
) {
    let Some(key) = key(port) else {
        return;
    };
    let restricted = if sources.is_some() { RESTRICTED } else { 0 };
    maps.published.insert(
        key,
        PublishedValue {
            service,
            target_port_be: port.target_port.to_be(),
            pad: 0,
            backend_count,
            flags: flags | restricted,
        },
    );
    for subnet in sources.into_iter().flatten() {
        let first = subnet.address.octets();
        let key = AllowedKey::subnet(key.port_be, key.proto, first, subnet.prefix_len);
        maps.allowed.insert(key, AllowedValue::default());
    }
}

/// The IP protocol number; `None` for protocols whose ports the data path cannot publish.
fn protocol_number(protocol: Protocol) -> Option<u8> {
    match protocol {
        Protocol::Tcp => Some(6),
        Protocol::Udp => Some(17),
        Protocol::Sctp => None,
    }
}
