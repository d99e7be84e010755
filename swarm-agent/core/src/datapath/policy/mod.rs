//! The policies of a node, with the numbers by which the programs know them and their peers. All of
//! it follows from the assignments, so reports can turn the numbers back into names.

mod answers;
#[cfg(test)]
mod domain_tests;
mod domains;
mod edges;
mod entries;
mod refusals;
mod renewals;
mod report;
mod targets;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::RangeInclusive;

use swarm_abi::maps::{FIRST_PEER, FIRST_RULE, PEER_UNKNOWN};
use swarm_model::{
    assignments::{self, Assignment, Assignments, ServiceInfo},
    hash,
    id::{NetworkId, ServiceId},
    labels::policy::{Identity, Policy, Protected},
    types::{Network, Protocol, PublishMode, Task},
};

pub use self::{
    answers::{Answers, Expired, Grants, MAX_ANSWERS, OpenServers, Resolved},
    domains::{DomainRules, Lookup},
    refusals::RefusedLookups,
    renewals::Renewals,
    targets::target_address,
};
pub(super) use self::{edges::End, entries::plan_policies};
use super::numbers::{LISTS, numbers_in};

/// The numbers of services. Those of address ranges follow.
const SERVICES: RangeInclusive<u32> = FIRST_PEER..=u32::MAX / 2;
const RANGES: RangeInclusive<u32> = u32::MAX / 2 + 1..=u32::MAX;

/// The traffic that has one policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope<'a> {
    /// To a service, or else to standalone containers, on a network, or else on the node-local one
    /// and at `mode=host` ports.
    Incoming(Option<&'a ServiceId>, Option<&'a NetworkId>),
    /// From a service to the outside.
    Egress(&'a ServiceId),
    /// From a task whose networks are internal, through the interface that its published ports need.
    Internal(&'a ServiceId),
}

impl Scope<'_> {
    fn hash(self) -> u64 {
        let (service, network) = match self {
            Self::Incoming(service, network) => (service, network.map_or("", NetworkId::as_str)),
            Self::Egress(service) => (Some(service), "egress"),
            Self::Internal(service) => (Some(service), "internal"),
        };
        hash::of_bytes(&[
            service.map_or("", ServiceId::as_str).as_bytes(),
            network.as_bytes(),
        ])
    }
}

/// The policies that a node enforces.
#[derive(Debug)]
pub struct Policies<'a> {
    services: BTreeMap<&'a ServiceId, &'a ServiceInfo>,
    /// Also those of which only a task is known.
    owners: BTreeMap<&'a ServiceId, Protected<'a>>,
    networks: BTreeMap<&'a NetworkId, &'a Network>,
    identities: BTreeMap<&'a ServiceId, u32>,
    numbered: BTreeMap<Scope<'a>, (u32, Policy)>,
    /// The TCP ports to which the published ports of this node's tasks lead. The tasks of other
    /// services reach these on the ingress network, as a scraper does.
    targets: BTreeMap<&'a ServiceId, BTreeSet<u16>>,
    /// The TCP ports that this node's tasks of woken services may have yet to open.
    held_ports: BTreeMap<&'a ServiceId, BTreeSet<u16>>,
}

impl<'a> Policies<'a> {
    /// Those of the node's tasks and containers, and those of the services with published ports.
    pub fn of(assignments: &'a Assignments) -> Self {
        let (mut services, mut networks) = (BTreeMap::new(), BTreeMap::new());
        for item in assignments.values() {
            if let Assignment::Service(service) = item {
                services.insert(&service.id, service);
            } else if let Assignment::Network(network) = item {
                networks.insert(&network.id, network);
            }
        }
        let of_tasks = assignments::tasks(assignments);
        let of_tasks = of_tasks.map(|task| (&task.service, (&task.service_annotations).into()));
        let current = services.iter().map(|(id, it)| (*id, protected(it)));
        let owners: BTreeMap<_, _> = of_tasks.chain(current).collect();
        let hashed = owners
            .keys()
            .map(|id| (*id, hash::of_bytes(&[id.as_str().as_bytes()])));
        let mut all = Self {
            identities: numbers_in(SERVICES, hashed),
            numbered: BTreeMap::new(),
            targets: targets(assignments),
            held_ports: held_ports(assignments),
            services,
            owners,
            networks,
        };
        let scopes: BTreeSet<_> = all.scopes(assignments).collect();
        let found = scopes
            .into_iter()
            .filter_map(|scope| Some((scope, all.policy(scope)?)));
        let found: BTreeMap<_, _> = found.collect();
        let numbers = numbers_in(LISTS, found.keys().map(|scope| (*scope, scope.hash())));
        let numbered = found.into_iter().zip(numbers.into_values());
        all.numbered = numbered
            .map(|((scope, policy), number)| (scope, (number, policy)))
            .collect();
        all
    }

    fn scopes(&self, assignments: &'a Assignments) -> impl Iterator<Item = Scope<'a>> {
        let of_tasks = assignments::tasks(assignments).flat_map(|task| {
            let networks = task.attachments.iter().map(|it| Some(&it.network));
            let is_local = task.attachments.is_empty() || task.host_ports().next().is_some();
            let networks = networks.chain(is_local.then_some(None));
            let incoming = networks.map(|network| Scope::Incoming(Some(&task.service), network));
            let internal = is_internal(assignments, task).then_some(Scope::Internal(&task.service));
            incoming
                .chain([Scope::Egress(&task.service)])
                .chain(internal)
        });
        let ingress = self
            .networks
            .values()
            .find(|it| it.spec.ingress)
            .map(|it| &it.id);
        let published = self.services.values().flat_map(move |service| {
            let has = |mode| service.ports.iter().any(|port| port.publish_mode == mode);
            let meshed = has(PublishMode::Ingress).then_some(ingress);
            let networks = meshed
                .into_iter()
                .chain(has(PublishMode::Host).then_some(None));
            networks.map(|network| Scope::Incoming(Some(&service.id), network))
        });
        let of_containers = self
            .networks
            .keys()
            .map(|id| Scope::Incoming(None, Some(id)));
        // The client's node judges what would wake a service.
        let sleeping = self.services.values().filter(|it| it.holds_clients());
        let sleeping = sleeping.flat_map(|service| {
            let networks = service.virtual_ips.iter().map(|it| Some(&it.network));
            networks.map(|network| Scope::Incoming(Some(&service.id), network))
        });
        (of_tasks.chain(published).chain(of_containers)).chain(sleeping)
    }

    fn policy(&self, scope: Scope<'_>) -> Option<Policy> {
        match scope {
            Scope::Incoming(service, network) => Policy::incoming(
                service.and_then(|id| self.owners.get(id).copied()),
                network.and_then(|id| Some(&self.networks.get(id)?.spec.annotations)),
            ),
            Scope::Egress(service) => Policy::egress(self.owners.get(service)?.labels),
            Scope::Internal(service) => Policy::internal(self.owners.get(service)?.labels),
        }
    }

    /// The number of a policy; 0 if there is none.
    pub(super) fn number(&self, scope: Scope<'a>) -> u32 {
        self.numbered.get(&scope).map_or(0, |(number, _)| *number)
    }

    /// Whether a network keeps its members apart.
    pub(super) fn isolates(&self, network: &'a NetworkId) -> bool {
        let found = self.numbered.get(&Scope::Incoming(None, Some(network)));
        found.is_some_and(|(_, policy)| !policy.is_audited)
    }

    /// Whether a service was just woken, so that its tasks may have yet to open their ports.
    pub(super) fn is_waking(&self, service: &ServiceId) -> bool {
        self.held_ports.contains_key(service)
    }

    /// The number of a service as a peer.
    pub(super) fn identity(&self, service: Option<&ServiceId>) -> u32 {
        let number = service.and_then(|id| self.identities.get(id));
        number.copied().unwrap_or(PEER_UNKNOWN)
    }

    /// The numbers of all services.
    pub(super) fn identities(&self) -> BTreeMap<ServiceId, u32> {
        let all = self.identities.iter();
        all.map(|(id, number)| ((*id).clone(), *number)).collect()
    }

    /// A service as rules see it.
    fn selectable(&self, service: &ServiceId) -> Option<Identity<'a>> {
        let Protected { name, stack, .. } = *self.owners.get(service)?;
        let labels = self
            .services
            .get(service)
            .map_or(&[][..], |it| &it.label_digests);
        Some(Identity {
            name,
            stack,
            labels,
        })
    }
}

/// Whether a task publishes ports, and all the networks that its service names are internal.
pub(super) fn is_internal(assignments: &Assignments, task: &Task) -> bool {
    let attachments = task.attachments.iter();
    let networks = attachments.filter_map(|attachment| assignments.network(&attachment.network));
    let mut named = networks.filter(|network| !network.spec.ingress).peekable();

    let has_ports = (task.endpoint.iter()).any(|endpoint| !endpoint.ports.is_empty());
    has_ports && named.peek().is_some() && named.all(|network| network.spec.internal)
}

fn targets(assignments: &Assignments) -> BTreeMap<&ServiceId, BTreeSet<u16>> {
    let mut targets = BTreeMap::<_, BTreeSet<u16>>::new();
    for task in assignments::tasks(assignments) {
        let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        for port in ports.filter(|port| port.protocol == Protocol::Tcp) {
            targets
                .entry(&task.service)
                .or_default()
                .insert(port.target_port);
        }
    }
    targets
}

fn held_ports(assignments: &Assignments) -> BTreeMap<&ServiceId, BTreeSet<u16>> {
    let held = assignments::tasks(assignments).filter_map(|task| {
        let ports = &assignments
            .service(&task.service)?
            .sleep
            .as_ref()?
            .held_ports;
        let applies = task.is_wanted() && !ports.is_empty();
        applies.then(|| (&task.service, ports.iter().copied().collect()))
    });
    held.collect()
}

fn protected(service: &ServiceInfo) -> Protected<'_> {
    Protected {
        name: &service.name,
        stack: &service.stack,
        labels: service.policy_labels(),
    }
}

/// The number of the rule with this name. It only serves reports, so two may have the same.
fn rule_number(name: &str) -> u32 {
    let bits = hash::mix(hash::of_bytes(&[name.as_bytes()])) >> 32;
    u32::try_from(bits).unwrap_or_default().max(FIRST_RULE)
}
