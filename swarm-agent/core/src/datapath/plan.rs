//! Plans the data path of one node: computes the content of every map from the node's assignments
//! and its interfaces.
//!
//! Endpoints of this node are taken from its interfaces instead of its assignments. So they are
//! reachable before the managers have advertised them to other nodes, and never point at a removed
//! interface.
//!
//! A plan has two stages. The first is all that does not depend on the assigned endpoints; the
//! second adds these. When only endpoints have changed, the second stage runs alone, for their
//! services. The whole plan is the same code with every endpoint as a new one.

mod announced;
mod draft;
mod endpoints;
mod former_targets;
mod ipsec;
mod ipv6;
mod nodes;
mod published;
mod services;
mod tables;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::mem::take;

use swarm_abi::{
    Addr,
    allow_list::{AllowedKey, AllowedValue, SUB_INTERFACES},
    maps::{
        ENDPOINT_DRAINING, ENDPOINT_FORMER_TARGETS, ENDPOINT_RESTRICTED, ENDPOINT_STOPPING,
        EndpointKey, LocalAddressKey, LocalAddressValue, NIC_UNTRUSTED, NIC_WIREGUARD, NicKey,
        NicValue, PEER_ENCRYPTED, PEER_FEATURES, PEER_NO_CLEARTEXT, PEER_PORT_SHIFT, PEER_UNKNOWN,
        PeerKey, PeerValue,
    },
};
use swarm_model::{
    assignments::{Assignment, Assignments, EndpointInfo, Peer},
    id::{NodeId, ServiceId},
    types::NetworkAllocation,
};

use self::{
    announced::{Floating, Members},
    draft::Draft,
    endpoints::EndpointEntries,
    ipsec::plan_ipsec,
    nodes::plan_nodes,
    published::published,
    services::{Frontends, ServiceOn, frontends},
    tables::{Backends, MaglevTables},
};
use super::{
    balancing::balancing,
    desired::{DesiredMaps, flag},
    endpoint_plan::{local_endpoints, remote_endpoint},
    facts::{HostNetwork, LocalFacts},
    policy::{DomainRules, plan_policies},
    socket_lb::socket_lb_entries,
    standalone_plan,
    view::{View, is_same_task},
};
use crate::network_encryption::Transport;

/// Computes the desired content of the node's maps from nothing.
pub fn plan(assignments: &Assignments, facts: &LocalFacts) -> DesiredMaps {
    let mut planner = Planner::default();
    planner.update(assignments, facts);
    planner.draft.maps
}

/// Keeps a plan equal to what [`plan`] gives for the latest assignments and facts.
#[derive(Debug, Default)]
pub struct Planner {
    /// What the plan was made from.
    inputs: Option<(Assignments, LocalFacts)>,
    draft: Draft,
    tables: MaglevTables,
    identities: BTreeMap<ServiceId, u32>,
    domain_rules: DomainRules,
    frontends: BTreeMap<ServiceOn, Frontends>,
    endpoints: EndpointEntries,
    members: Members,
    floating: Floating,
    firewall_warning: Option<alloc::string::String>,
}

/// An endpoint before and after a change.
type Change<'a> = (Option<&'a EndpointInfo>, Option<&'a EndpointInfo>);

/// The assignments, as the second stage reads them.
#[derive(Clone, Copy)]
struct Swarm<'a> {
    assignments: &'a Assignments,
    /// This one.
    node: &'a NodeId,
}

impl<'a> Swarm<'a> {
    /// An endpoint's network, and its node if packets can be sent there.
    fn place(self, endpoint: &EndpointInfo) -> Option<(NetworkAllocation, Option<&'a Peer>)> {
        let network = self.assignments.network(&endpoint.network)?.allocation?;
        let peer = self.assignments.peer(&endpoint.node);
        Some((network, peer.filter(|_| endpoint.node != *self.node)))
    }
}

impl Planner {
    /// The plan.
    pub const fn maps(&self) -> &DesiredMaps {
        &self.draft.maps
    }

    /// The rules by DNS name, whose grants are in no plan.
    pub const fn domain_rules(&self) -> &DomainRules {
        &self.domain_rules
    }

    /// Names the ports that the host's firewall closes for all clients, or for more than it would
    /// under dockerd.
    pub fn firewall_warning(&self) -> Option<&str> {
        self.firewall_warning.as_deref()
    }

    /// Changes the plan. Returns the entries that may have changed, of which only the keys count,
    /// or `None` if any may have.
    pub fn update(&mut self, assignments: &Assignments, facts: &LocalFacts) -> Option<DesiredMaps> {
        let last = self.inputs.take().filter(|(_, known)| known == facts);
        let changes = (last.as_ref()).and_then(|(before, _)| endpoint_changes(before, assignments));
        let node = &facts.node;
        let swarm = Swarm { assignments, node };
        if let Some(changes) = changes {
            self.draft.touched = Some(DesiredMaps::default());
            self.follow(swarm, changes, BTreeSet::new());
        } else {
            self.begin(&View::new(assignments, facts));
            let endpoints = assignments.values().filter_map(Assignment::endpoint);
            let services = self.frontends.keys().cloned().collect();
            let changes = endpoints.map(|it| (None, Some(it))).collect();
            self.follow(swarm, changes, services);
        }
        let facts = last.map_or_else(|| facts.clone(), |(_, known)| known);
        self.inputs = Some((assignments.clone(), facts));
        self.draft.touched.take()
    }

    /// The first stage. Of the last plan only the Maglev tables and their backends stay.
    fn begin(&mut self, view: &View<'_>) {
        let last = take(&mut self.draft.maps);
        let maps = &mut self.draft.maps;
        (maps.backends, maps.maglev) = (last.backends, last.maglev);
        local_endpoints(view, maps);
        standalone_plan::plan_interfaces(view, maps);
        let tables = balancing(view, maps);
        let (meshed, firewall_warning) = published(view, &tables, maps);
        self.firewall_warning = firewall_warning;
        socket_lb_entries(view, maps);
        plan_policies(&view.policies, maps);
        ipv6::add_entries(view, maps);
        peers(view, maps);
        plan_nodes(view, maps);
        host_network(&view.facts.network, maps);
        ingress_addresses(view, maps);
        sub_interfaces(view.facts, maps);
        plan_ipsec(&view.facts.network.ipsec, maps);

        self.frontends = frontends(view, &tables, &meshed, maps);
        let fallbacks = self.frontends.values().filter_map(|it| it.fallback);
        let numbers = (tables.values().map(|it| it.number).chain(fallbacks)).collect();
        self.tables.keep_only(&numbers);
        for table in tables.values() {
            if let Some(only) = table.backend {
                self.tables.set(table.number, Backends::from([(only, 1)]));
            }
        }
        self.identities = view.policies.identities();
        self.domain_rules = view.policies.domain_rules();
        self.members = Members::new(view, &mut self.draft);
        self.endpoints = EndpointEntries::new(&mut self.draft);
        self.floating = Floating::new(view);
    }

    /// The second stage, for changed endpoints, their services and further `services`.
    fn follow(
        &mut self,
        swarm: Swarm<'_>,
        changes: Vec<Change<'_>>,
        mut services: BTreeSet<ServiceOn>,
    ) {
        self.floating.remove(&mut self.draft);
        for (old, new) in changes {
            former_targets::follow(old, new, &mut self.draft);
            // The new one first, so that a node whose only endpoint changes stays a member.
            for (endpoint, gained) in [(new, 1), (old, -1)] {
                let Some(endpoint) = endpoint else { continue };
                if let Some((network, Some(peer))) = swarm.place(endpoint) {
                    self.members.count(network.vni, peer, gained);
                }
                let service = endpoint.service.clone();
                services.extend(service.map(|id| (id, endpoint.network.clone())));
            }
            if let Some(new) = new.filter(|it| it.service.is_none()) {
                self.set_endpoint(swarm, new, 0);
            } else if let (Some(old), None) = (old, new)
                && let Some((network, _)) = swarm.place(old)
            {
                (self.endpoints).set(key(&network, old), None, 0, &mut self.draft);
            }
        }
        for service in &services {
            self.follow_service(swarm, service);
        }
        self.tables.write(&mut self.draft);
        self.members.write(&mut self.draft);
        self.floating.write(&mut self.draft);
    }

    /// Plans all endpoints of a service on a network: whether one gets connections depends on the
    /// others.
    fn follow_service(&mut self, swarm: Swarm<'_>, on: &ServiceOn) {
        let (Swarm { assignments, node }, (service, network)) = (swarm, on);
        let all = assignments.endpoints_of(service);
        let all: Vec<_> = all.filter(|it| it.network == *network).collect();
        let active = EndpointInfo::backends(all.iter().copied());
        let mut flags = 0;
        if let Some(frontends) = self.frontends.get(on) {
            let allocation = assignments.network(network).and_then(|it| it.allocation);
            let open = (assignments.service(service)).map(|it| it.backends(all.iter().copied()));
            let open = open.unwrap_or_default();
            let backends = allocation.map(|it| frontends.backends(it.vni, &open, node));
            let backends = backends.unwrap_or_default();
            let peers = services::peers(assignments, &all, node);
            let is_mixed = all
                .iter()
                .any(|endpoint| !endpoint.former_targets.is_empty());
            frontends.write(&backends, &peers, is_mixed, &mut self.draft);
            let [chosen, others] = backends;
            self.tables.set(frontends.table, chosen);
            if let Some(fallback) = frontends.fallback {
                self.tables.set(fallback, others);
            }
            // Tasks share the ingress network without having been put there.
            flags = flag(frontends.is_restricted, ENDPOINT_RESTRICTED);
        }
        let active: BTreeSet<_> = active.iter().map(|it| it.address).collect();
        for endpoint in all {
            let draining = flag(!active.contains(&endpoint.address), ENDPOINT_DRAINING);
            self.set_endpoint(swarm, endpoint, flags | draining);
        }
    }

    fn set_endpoint(&mut self, swarm: Swarm<'_>, endpoint: &EndpointInfo, flags: u32) {
        let Some((network, peer)) = swarm.place(endpoint) else {
            return;
        };
        let identity = (endpoint.service.as_ref()).and_then(|id| self.identities.get(id));
        let identity = identity.copied().unwrap_or(PEER_UNKNOWN);
        let remote = peer.map(|peer| remote_endpoint(endpoint, &network, peer, identity));
        let keeps_sessions = endpoint.stopping && flags & ENDPOINT_DRAINING != 0;
        let flags = flags
            | flag(keeps_sessions, ENDPOINT_STOPPING)
            | flag(!endpoint.former_targets.is_empty(), ENDPOINT_FORMER_TARGETS);
        (self.endpoints).set(key(&network, endpoint), remote, flags, &mut self.draft);
    }
}

fn key(network: &NetworkAllocation, endpoint: &EndpointInfo) -> EndpointKey {
    EndpointKey {
        vni: network.vni,
        addr: endpoint.address.into(),
    }
}

/// `None` if something has changed that the first stage reads.
fn endpoint_changes<'a>(
    before: &'a Assignments,
    after: &'a Assignments,
) -> Option<Vec<Change<'a>>> {
    let mut changes = Vec::new();
    for (old, new) in before.changes(after) {
        match old.or(new)? {
            Assignment::Endpoint(_) => changes.push((
                old.and_then(Assignment::endpoint),
                new.and_then(Assignment::endpoint),
            )),
            Assignment::Task(_) if !is_same_task(old, new) => return None,
            Assignment::Network(_)
            | Assignment::Service(_)
            | Assignment::Peer(_)
            | Assignment::Holder(_)
            | Assignment::ThisNode(_) => return None,
            Assignment::Task(_)
            | Assignment::IngressAddress(_)
            | Assignment::File(_)
            | Assignment::Container(_)
            | Assignment::Volume(_)
            | Assignment::Bans(_) => {}
        }
    }
    Some(changes)
}

fn peers(view: &View<'_>, maps: &mut DesiredMaps) {
    let (tunnels, unknown) = (&view.facts.tunnels, Peer::default());
    let own = view.assignments.this_node().unwrap_or(&unknown);
    for peer in view.peers.values() {
        let encryption = match tunnels.transport(own, peer) {
            Transport::Private | Transport::Exposed => 0,
            Transport::Switching => PEER_ENCRYPTED,
            Transport::Encrypted => PEER_ENCRYPTED | PEER_NO_CLEARTEXT,
        };
        let device = tunnels.devices.get(&peer.node);
        let key = peer.tunnel_keys.last().filter(|_| device.is_some());
        let port = key.map_or(0, |key| key.port);

        let node = Addr::from(peer.data_path_addr);
        let value = PeerValue {
            flags: PEER_FEATURES | encryption | u32::from(port) << PEER_PORT_SHIFT,
            secure_ifindex: device.copied().unwrap_or_default(),
        };
        maps.peers.insert(PeerKey { node }, value);
    }
}

fn sub_interfaces(facts: &LocalFacts, maps: &mut DesiredMaps) {
    for address in &facts.sub_interfaces {
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let key = AllowedKey::subnet(SUB_INTERFACES, Addr::from(*address), bits);
        maps.allowed.insert(key, AllowedValue::default());
    }
}

/// Every node serves them, so a packet for a former holder still arrives. An address that the
/// operator has also put on an interface stays the host's own.
fn ingress_addresses(view: &View<'_>, maps: &mut DesiredMaps) {
    for address in view.assignments.holders().map(|it| it.address) {
        let held = view.facts.held.get(&address).copied().unwrap_or_default();
        let key = LocalAddressKey {
            addr: address.into(),
        };
        maps.local_addresses
            .entry(key)
            .or_insert(LocalAddressValue {
                ifindex: held.ifindex,
                token: held.token,
                mac: held.mac,
                is_ingress: 1,
            });
    }
}

fn host_network(network: &HostNetwork, maps: &mut DesiredMaps) {
    for (address, ifindex) in &network.addresses {
        maps.local_addresses.insert(
            LocalAddressKey {
                addr: Addr::from(*address),
            },
            LocalAddressValue::on(*ifindex),
        );
    }
    for nic in &network.nics {
        let key = NicKey {
            ifindex: nic.ifindex,
        };
        let value = NicValue {
            addr: nic.address.map_or(Addr::NONE, Addr::from),
            addr6: nic.ipv6.map_or(Addr::NONE, Addr::from),
            mtu: nic.mtu,
            flags: flag(nic.is_untrusted, NIC_UNTRUSTED) | flag(nic.is_wireguard, NIC_WIREGUARD),
        };
        maps.nics.insert(key, value);
    }
}

#[cfg(test)]
mod tests;
