//! The part of a node's plan for load balancing: what has a table of backends, and the VIPs.

use alloc::{collections::BTreeMap, vec::Vec};
use core::net::Ipv4Addr;

use swarm_abi::{
    Addr,
    maps::{CLIENT_AFFINITY, INGRESS_VNI, PER_PACKET, ServiceKey, ServiceValue, WAKES},
};
use swarm_model::{
    assignments::ServiceInfo,
    hash,
    id::{NetworkId, ServiceId, TaskId},
    labels::traffic::Rules,
    types::{Attachment, Labels},
};

use super::{
    desired::{DesiredMaps, flag},
    facts::{LocalInterface, Owner},
    numbers::numbers,
    party,
    policy::Scope,
    view::View,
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
pub(super) type Backend = (u32, Ipv4Addr);

/// A table of backends.
#[derive(Clone, Copy)]
pub(super) struct Table {
    pub(super) number: u32,
    /// The only one of a task's or a container's table. Those of a service are its endpoints.
    pub(super) backend: Option<Backend>,
}

pub(super) type Tables<'a> = BTreeMap<Balanced<'a>, Table>;

/// Numbers the tables, and plans the VIPs without their counts of backends.
pub(super) fn balancing<'a>(view: &View<'a>, maps: &mut DesiredMaps) -> Tables<'a> {
    let groups = groups(view);
    let numbers = numbers(groups.keys().map(|balanced| (*balanced, balanced.hash())));
    let numbered = groups.into_iter().zip(numbers.into_values());
    let tables: Tables<'a> = numbered
        .map(|((balanced, backend), number)| (balanced, Table { number, backend }))
        .collect();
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

pub(super) fn by_client(labels: &Labels) -> u32 {
    let rules = Rules::read(labels);
    if rules.is_ok_and(|rules| rules.by_client) {
        CLIENT_AFFINITY
    } else {
        0
    }
}

/// Everything with a table, and its [`Table::backend`].
fn groups<'a>(view: &View<'a>) -> BTreeMap<Balanced<'a>, Option<Backend>> {
    let mut groups = BTreeMap::new();
    for service in &view.services {
        let service: &'a ServiceInfo = service;
        let former = service.former.iter().flat_map(|former| &former.virtual_ips);
        for vip in service.virtual_ips.iter().chain(former) {
            groups.insert(Balanced::Service(&service.id, &vip.network), None);
        }
    }
    for (id, task) in &view.tasks {
        if task.host_ports().next().is_some()
            && let Some(backend) = host_backend(view, id)
        {
            groups.insert(Balanced::Task(id), Some(backend));
        }
    }
    for interface in &view.facts.interfaces {
        if (interface.standalone.as_ref()).is_some_and(|settings| !settings.ports.is_empty())
            && let Some(vni) = view.vni_of(interface)
        {
            let backend = Some((vni, interface.address));
            groups.insert(Balanced::Container(interface.owner.name()), backend);
        }
    }
    groups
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
    let flags = flags | flag(service.holds_clients(), WAKES);
    let party = party::of_service(&service.id);
    for vip in virtual_ips {
        let entry = tables.get(&Balanced::Service(&service.id, &vip.network));
        let (Some(network), Some(table)) = (view.allocations.get(&vip.network), entry) else {
            continue;
        };
        let policy = (view.policies).number(Scope::Incoming(Some(&service.id), Some(&vip.network)));
        let policy = flag(service.holds_clients(), policy);
        let ipv6 = network.ipv6_of(vip.address).map(Addr::from);
        for addr in ipv6.into_iter().chain([vip.address.into()]) {
            let key = ServiceKey {
                vni: network.vni,
                addr,
                ..ServiceKey::default()
            };
            maps.services.entry(key).or_insert(ServiceValue {
                service: table.number,
                backend_count: 0,
                flags,
                party,
                policy,
            });
        }
    }
}
