//! The part of a node's plan for load balancing: VIPs, published ports and their tables of
//! backends.

use alloc::{collections::BTreeMap, vec::Vec};
use core::net::Ipv4Addr;

use swarm_common::{
    Addr,
    maps::{
        BackendKey, BackendValue, CLIENT_AFFINITY, ENDPOINT_DRAINING, EndpointKey, INGRESS_VNI,
        MAGLEV_SIZE, PER_PACKET, ServiceKey, ServiceValue,
    },
};

use super::{
    desired::DesiredMaps,
    facts::{LocalInterface, Owner},
    maglev::{Weighting, maglev},
    numbers::numbers,
    view::View,
};
use crate::{
    dispatch::{EndpointInfo, ServiceInfo},
    feature_level, hash,
    id::{NetworkId, ServiceId, TaskId},
    labels::traffic::Rules,
    model::{Attachment, Labels},
};

/// What has a table of backends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Balanced<'a> {
    /// A service on one network.
    Service(&'a ServiceId, &'a NetworkId),
    /// The host-mode ports of a task of this node.
    Task(&'a TaskId),
    /// The published ports of a standalone container, by its identifier.
    Container(&'a str),
}

impl Balanced<'_> {
    fn hash(&self) -> u64 {
        match self {
            Self::Service(service, network) => {
                hash::of_bytes(&[service.as_str().as_bytes(), network.as_str().as_bytes()])
            }
            Self::Task(task) => hash::of_bytes(&[task.as_str().as_bytes()]),
            Self::Container(id) => hash::of_bytes(&[id.as_bytes()]),
        }
    }
}

/// A backend: network number and address.
type Backend = (u32, Ipv4Addr);

/// Backends with their weights, ordered so that all nodes compute the same tables.
type Backends = BTreeMap<Backend, u32>;

/// Number and backend count of everything with a table.
pub(super) type Tables<'a> = BTreeMap<Balanced<'a>, (u32, u32)>;

/// VIPs, and the tables and backends for them and for published ports.
pub(super) fn balancing<'a>(view: &View<'a>, maps: &mut DesiredMaps) -> Tables<'a> {
    retire(view, maps);
    let groups = groups(view);
    let tables = tables(&groups, weighting(view), maps);
    for service in &view.services {
        vips(view, service, &service.virtual_ips, &tables, maps);
    }
    // A new service may have got the address already.
    for service in &view.services {
        for former in &service.former {
            vips(view, service, &former.virtual_ips, &tables, maps);
        }
    }
    tables
}

/// The weighting that all nodes know: a client may reach a published port through any of them.
fn weighting(view: &View<'_>) -> Weighting {
    let mut levels = view.peers.values().map(|peer| peer.feature_level);
    if levels.all(|level| level >= feature_level::MAGLEV_QUOTAS) {
        Weighting::Quotas
    } else {
        Weighting::Turns
    }
}

pub(super) fn by_client(labels: &Labels) -> u32 {
    let rules = Rules::read(labels);
    if rules.is_ok_and(|rules| rules.by_client) {
        CLIENT_AFFINITY
    } else {
        0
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
                value.flags |= ENDPOINT_DRAINING;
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
    for interface in &view.facts.interfaces {
        if (interface.standalone.as_ref()).is_some_and(|settings| !settings.ports.is_empty())
            && let Some(vni) = view.vni_of(interface)
        {
            let backends = Backends::from([((vni, interface.address), 1)]);
            groups.insert(Balanced::Container(interface.owner.name()), backends);
        }
    }
    groups
}

/// The service's tasks on a network that get new connections: only those of this node, if it has
/// some and the service prefers them.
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

/// Where the host-mode ports of a task of this node lead: to its address on the ingress network, if
/// it has one. No external client reaches a task through an internal network.
fn host_backend(view: &View<'_>, task: &TaskId) -> Option<Backend> {
    let of = |interface: &&LocalInterface| match &interface.owner {
        Owner::Task(owner) => owner == task,
        Owner::Container(_) | Owner::Host | Owner::Gateway => false,
    };
    let backend = |interface: &LocalInterface| {
        let vni = view
            .vni_of(interface)
            .filter(|_| !view.is_internal(interface))?;
        Some((vni, interface.address))
    };
    let interfaces = view.facts.interfaces.iter().filter(of);
    let backends: Vec<Backend> = interfaces.filter_map(backend).collect();
    let on_ingress = backends.iter().find(|(vni, _)| *vni == INGRESS_VNI);
    on_ingress.or_else(|| backends.first()).copied()
}

/// Plans the tables with their backends, and gives each its number.
fn tables<'a>(
    groups: &BTreeMap<Balanced<'a>, Backends>,
    weighting: Weighting,
    maps: &mut DesiredMaps,
) -> Tables<'a> {
    let service_numbers = numbers(groups.keys().map(|balanced| (*balanced, balanced.hash())));
    let backend_numbers = numbers(groups.values().flat_map(Backends::keys).map(
        |(vni, address)| {
            (
                (*vni, *address),
                hash::of_bytes(&[&vni.to_be_bytes(), &address.octets()]),
            )
        },
    ));
    let mut tables = Tables::new();
    for (balanced, backends) in groups {
        if let Some(number) = service_numbers.get(balanced) {
            table(*number, backends, &backend_numbers, weighting, maps);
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
    weighting: Weighting,
    maps: &mut DesiredMaps,
) {
    let number = |backend: &Backend| numbers.get(backend).copied().unwrap_or(0);
    let named = |(backend, weight): (&Backend, &u32)| (backend_name(*backend), *weight);
    let named: Vec<_> = backends.iter().map(named).collect();
    let slots = maglev(&named, MAGLEV_SIZE, weighting);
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

fn vips(
    view: &View<'_>,
    service: &ServiceInfo,
    virtual_ips: &[Attachment],
    tables: &Tables<'_>,
    maps: &mut DesiredMaps,
) {
    // The packet path rejects new connections to a removed service.
    let is_per_packet = service.per_packet || service.removed;
    let flags = by_client(&service.labels) | if is_per_packet { PER_PACKET } else { 0 };
    for vip in virtual_ips {
        let entry = tables.get(&Balanced::Service(&service.id, &vip.network));
        let (Some(network), Some(&(service, backend_count))) =
            (view.allocations.get(&vip.network), entry)
        else {
            continue;
        };
        let ipv6 = network.ipv6_of(vip.address).map(Addr::from);
        for addr in ipv6.into_iter().chain([vip.address.into()]) {
            let key = ServiceKey {
                vni: network.vni,
                addr,
                ..ServiceKey::default()
            };
            maps.services.entry(key).or_insert(ServiceValue {
                service,
                backend_count,
                flags,
            });
        }
    }
}
