//! The part of a node's plan for published ports: where each leads, and which sources reach it.
//!
//! A range has tens of thousands of ports, so whatever its ports share is worked out once for all.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::net::Ipv4Addr;

use ipnet::IpNet;
use swarm_abi::{
    Addr,
    allow_list::{AllowedKey, AllowedValue},
    maps::{
        DSR, ENDPOINT_RESTRICTED, EndpointKey, FIREWALLED, HOST_MODE, INGRESS_VNI, InterfaceKey,
        InterfaceValue, LOCAL_VNI, MASQUERADED, PublishedValue, WAKES,
    },
};
use swarm_model::{
    assignments::ServiceInfo,
    hash,
    id::ServiceId,
    labels::traffic::{Rules, intersection},
    netfilter::Publication,
    types::{Labels, PortConfig, Protocol, PublishMode, Task},
};

use crate::datapath::{
    balancing::{Balanced, Tables, by_client},
    desired::{DesiredMaps, flag, port_key},
    facts::Owner,
    numbers::{LISTS, numbers_in},
    party,
    policy::Scope,
    standalone_plan,
    view::View,
};

/// The numbers of the tables with ports in the mesh, and whether one of those is restricted.
pub(super) type Meshed = BTreeMap<u32, bool>;

/// Plans the published ports and their allow-lists. A port of the mesh has one backend so far, or
/// none if it takes no new connections. Also returns the warning of [`Planner::apply_firewall`].
pub(super) fn published(
    view: &View<'_>,
    tables: &Tables<'_>,
    maps: &mut DesiredMaps,
) -> (Meshed, Option<String>) {
    let mut planner = Planner {
        view,
        tables,
        maps,
        lists: BTreeMap::new(),
        meshed: Meshed::new(),
    };
    for service in &view.services {
        planner.mesh_ports(service, &service.ports, &service.labels, service.removed);
    }
    // A new service may have got the port already.
    for service in &view.services {
        for former in &service.former {
            planner.mesh_ports(service, &former.ports, &former.labels, true);
        }
    }
    // After the mesh: should a port of the mesh get the number that was chosen for a task, then the
    // task keeps it on its node.
    // A prepared replacement may have the ports of the old task, which keeps them until it ends.
    let mut tasks: Vec<_> = view.tasks.values().collect();
    tasks.sort_by_key(|task| core::cmp::Reverse(task.spec_version));
    for task in tasks {
        planner.host_ports(task);
    }
    let allow_list = |own: Option<&[IpNet]>| list_number(view, &mut planner.lists, own);
    standalone_plan::plan_ports(view, tables, allow_list, planner.maps);
    let warning = planner.apply_firewall();
    planner.allow_lists();
    let meshed = planner.meshed;
    mark_interfaces(view, tables, maps);
    (meshed, warning)
}

struct Planner<'a, 'v> {
    view: &'a View<'v>,
    tables: &'a Tables<'v>,
    maps: &'a mut DesiredMaps,
    /// The distinct allow-lists, each with a provisional number from 1.
    lists: BTreeMap<Vec<IpNet>, u32>,
    meshed: Meshed,
}

impl Planner<'_, '_> {
    /// Ports that every node publishes. Former ones are only there for the connections that exist,
    /// until the tasks that serve them have ended.
    fn mesh_ports(
        &mut self,
        service: &ServiceInfo,
        ports: &[PortConfig],
        labels: &Labels,
        is_former: bool,
    ) {
        let view = self.view;
        let mut ports = ports
            .iter()
            .filter(|port| port.publish_mode == PublishMode::Ingress)
            .peekable();
        let (Some(number), Some(_)) = (mesh_table(view, self.tables, &service.id), ports.peek())
        else {
            return;
        };
        let rules = Rules::read(labels).ok();
        let is_direct = rules.as_ref().is_some_and(|rules| rules.direct);
        let wakes = service.holds_clients() && !is_former;
        let shared = PublishedValue {
            service: number,
            party: party::of_service(&service.id),
            backend_count: u32::from(!is_former),
            flags: by_client(labels) | flag(is_direct, DSR) | flag(wakes, WAKES),
            policy: view
                .policies
                .number(Scope::Incoming(Some(&service.id), view.ingress)),
            ..PublishedValue::default()
        };
        let is_restricted = self.publish(ports, rules.as_ref(), shared, is_former);
        *self.meshed.entry(number).or_default() |= is_restricted;
    }

    /// The ports that a task of this node publishes here alone.
    fn host_ports(&mut self, task: &Task) {
        let view = self.view;
        let Some(table) = self.tables.get(&Balanced::Task(&task.id)) else {
            return; // it has none, or its interfaces are not there yet
        };
        let Some(service) = view.service(&task.service) else {
            return; // the service was removed
        };
        let shared = PublishedValue {
            service: table.number,
            party: party::of_service(&service.id),
            backend_count: 1,
            flags: HOST_MODE,
            policy: (view.policies).number(Scope::Incoming(Some(&task.service), None)),
            ..PublishedValue::default()
        };
        // A task that an earlier release stored may have ports without a number.
        let ports = task.host_ports().filter(|port| port.published_port != 0);
        if !self.publish(
            ports,
            Rules::read(&service.labels).ok().as_ref(),
            shared,
            false,
        ) {
            return;
        }
        for interface in &view.facts.interfaces {
            if matches!(&interface.owner, Owner::Task(owner) if *owner == task.id)
                && let Some(vni) = view.vni(interface.network.as_ref())
            {
                restrict(vni, interface.address, self.maps);
            }
        }
    }

    /// Publishes ports that lead to the same backends; former ones only where they are free.
    /// Returns whether one of them is restricted.
    fn publish<'p>(
        &mut self,
        ports: impl Iterator<Item = &'p PortConfig>,
        rules: Option<&Rules>,
        shared: PublishedValue,
        is_former: bool,
    ) -> bool {
        // Labels are checked before they are stored. Should they be invalid after all, the ports
        // are closed to all sources.
        let common = self.list(rules.map_or(Some(&[]), Rules::common_sources));
        let mut is_restricted = false;
        for (key, port) in
            ports.filter_map(|port| Some((port_key(port.protocol, port.published_port)?, port)))
        {
            let own = rules.and_then(|rules| rules.own_sources(port));
            let value = PublishedValue {
                target_port_be: port.target_port.to_be(),
                allow_list: own.map_or(common, |own| self.list(Some(own))),
                flags: shared.flags | flag(rules.is_some_and(|it| it.masquerades), MASQUERADED),
                ..shared
            };
            is_restricted |= value.allow_list != 0;
            if !is_former || !self.maps.published.contains_key(&key) {
                self.maps.published.insert(key, value);
            }
        }
        is_restricted
    }

    fn list(&mut self, of_service: Option<&[IpNet]>) -> u32 {
        list_number(self.view, &mut self.lists, of_service)
    }

    /// Gives the ports without an allow-list the one that the host's firewall amounts to. Returns a
    /// warning about the ports whose lists may lack clients, or else about those that admit none.
    fn apply_firewall(&mut self) -> Option<String> {
        let everywhere = self.maps.published.iter_mut();
        let everywhere = everywhere.map(|(key, value)| (key.proto, key.port_be, value));
        let at_addresses = self.maps.address_ports.iter_mut();
        let at_addresses = at_addresses.filter(|(key, _)| !is_own_alias(key.addr));
        let at_addresses = at_addresses.map(|(key, value)| (key.proto, key.port_be, value));

        let firewall = &self.view.facts.network.firewall;
        let (mut inexact, mut rules) = (BTreeSet::new(), None);
        let mut closed = BTreeMap::new();
        for (proto, port_be, value) in everywhere.chain(at_addresses) {
            if value.allow_list != 0 || value.service == 0 {
                continue;
            }
            let port = publication(proto, port_be, value);
            let Some(found) = firewall.closure(port) else {
                continue;
            };
            value.allow_list = list_number(self.view, &mut self.lists, Some(&found.admitted));
            value.flags |= FIREWALLED;

            if let Some(lost) = found.lost_rule {
                inexact.insert(format!("{}/{}", port.port, port.protocol));
                rules.get_or_insert((found.rule, lost));
            } else if firewall.admits_only_host(&found) {
                closed.insert(format!("{}/{}", port.port, port.protocol), found.rule);
            }
        }

        if let Some(rule) = closed.values().next().filter(|_| rules.is_none()) {
            let ports = Vec::from_iter(closed.keys().cloned()).join(", ");
            return Some(format!(
                "the host's firewall closes published port {ports} for every client ({rule}): remove the rule, or give the port an allow-list"
            ));
        }

        let (ports, (rule, lost)) = (Vec::from_iter(inexact).join(", "), rules?);
        Some(format!(
            "the host's firewall closes published port {ports} ({rule}), also for the clients that it admits by more than their address ({lost}): give the port an allow-list"
        ))
    }

    /// Writes the lists that ports refer to. A list's number is a hash of its content, so a port
    /// changes from one complete list to another by a single update.
    fn allow_lists(&mut self) {
        let numbered = numbers_in(LISTS, self.lists.keys().map(|list| (list, hash_of(list))));
        let lists = self.lists.iter();
        let lists: BTreeMap<u32, (u32, &Vec<IpNet>)> = lists
            .filter_map(|(list, provisional)| Some((*provisional, (*numbered.get(list)?, list))))
            .collect();
        let mut used = BTreeMap::new();
        let at_addresses = self.maps.address_ports.values_mut();
        for port in self.maps.published.values_mut().chain(at_addresses) {
            if let Some((number, list)) = lists.get(&port.allow_list) {
                port.allow_list = *number;
                used.insert(*number, *list);
            }
        }
        for (number, list) in used {
            for subnet in list {
                let key = AllowedKey::subnet(number, subnet.network().into(), subnet.prefix_len());
                self.maps.allowed.insert(key, AllowedValue::default());
            }
        }
    }
}

/// Whether only this host's processes send to an address.
fn is_own_alias(address: Addr) -> bool {
    address == Addr::from(Ipv4Addr::from(swarm_abi::config::PORTS_GATEWAY))
}

/// A port as netfilter would see it under dockerd.
const fn publication(proto: u8, port_be: u16, value: &PublishedValue) -> Publication {
    let is_tcp = proto == swarm_abi::hdr::ipproto::TCP;
    let is_meshed = value.flags & HOST_MODE == 0;
    Publication {
        protocol: if is_tcp { Protocol::Tcp } else { Protocol::Udp },
        port: u16::from_be(port_be),
        translated_port: u16::from_be(if is_meshed {
            port_be
        } else {
            value.target_port_be
        }),
    }
}

/// The provisional number of the list of sources that both a port's owner and this node allow; 0 if
/// they allow all.
fn list_number(
    view: &View<'_>,
    lists: &mut BTreeMap<Vec<IpNet>, u32>,
    own: Option<&[IpNet]>,
) -> u32 {
    let sources = match (own, view.facts.allowed_sources.as_deref()) {
        (None, None) => return 0,
        (Some(some), None) | (None, Some(some)) => some.to_vec(),
        (Some(one), Some(other)) => intersection(one, other),
    };
    let next = u32::try_from(lists.len() + 1).unwrap_or(u32::MAX);
    *lists.entry(sources).or_insert(next)
}

fn hash_of(list: &[IpNet]) -> u64 {
    let bytes = |it: &IpNet| {
        Addr::from(it.network())
            .octets()
            .into_iter()
            .chain([it.prefix_len()])
    };
    hash::of_bytes(&[&list.iter().flat_map(bytes).collect::<Vec<u8>>()])
}

/// The number of a service's table on the ingress network.
fn mesh_table<'t>(view: &View<'t>, tables: &Tables<'t>, service: &'t ServiceId) -> Option<u32> {
    let table = tables.get(&Balanced::Service(service, view.ingress?))?;
    Some(table.number)
}

/// Notes in each task's interfaces which ports lead to it: its outbound UDP keeps those.
fn mark_interfaces(view: &View<'_>, tables: &Tables<'_>, maps: &mut DesiredMaps) {
    for interface in &view.facts.interfaces {
        let key = InterfaceKey::v4(interface.ifindex);
        if let Owner::Task(id) = &interface.owner
            && let (Some(task), Some(value)) = (view.tasks.get(id), maps.interfaces.get_mut(&key))
        {
            *value = InterfaceValue {
                ingress_ports: mesh_table(view, tables, &task.service).unwrap_or(0),
                host_ports: tables.get(&Balanced::Task(id)).map_or(0, |it| it.number),
                ..*value
            };
        }
    }
}

/// Keeps tasks away from another one that has a restricted port, on the networks that tasks share
/// without having been put there: the ingress network, and the one of a node's tasks without a
/// network.
fn restrict(vni: u32, address: Ipv4Addr, maps: &mut DesiredMaps) {
    let addr = Addr::from(address);
    if [INGRESS_VNI, LOCAL_VNI].contains(&vni)
        && let Some(endpoint) = maps.endpoints.get_mut(&EndpointKey { vni, addr })
    {
        endpoint.flags |= ENDPOINT_RESTRICTED;
    }
}
