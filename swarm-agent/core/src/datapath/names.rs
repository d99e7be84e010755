//! The names that a container can resolve: the services, aliases, tasks and standalone containers
//! on each of its networks. As in Docker, the ingress network has none: it only routes.

mod changes;
#[cfg(test)]
mod tests;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::net::{IpAddr, Ipv4Addr};

use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments, EndpointInfo, ServiceInfo},
    id::{NetworkId, ServiceId},
    labels::policy::Policy,
    types::{self, Network, Task},
};

pub use self::changes::NameChanges;

/// Addresses by name in lower case.
type Records<A = IpAddr> = BTreeMap<String, BTreeSet<A>>;

/// The names that one task resolves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskNames {
    /// Names of the task's own stack that another stack has on an earlier network. They win.
    pub preferred: Records,
    /// Its networks, in the order in which they are searched.
    pub networks: Vec<NetworkNames>,
    /// Whether its policy allows nothing outside. The host then forwards none of its queries.
    pub is_confined: bool,
    /// Its service, whose rules by DNS name apply. `None` for a standalone container.
    pub service: Option<ServiceId>,
    /// Its `--dns-search` domains.
    pub search: Vec<String>,
    /// The subnets of its overlay networks, by their names.
    pub subnets: BTreeMap<String, types::Subnet>,
}

/// The names on one network of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkNames {
    /// The network's name; `name.network` resolves like `name`.
    pub network: String,
    /// The A and AAAA records.
    pub names: Records,
    /// The PTR records.
    pub reverse: BTreeMap<IpAddr, String>,
}

/// The names that `task` resolves. Unless it has a health check, it finds itself among the tasks
/// of its service from its first instruction on, before the managers know that it has started.
pub fn names(assignments: &Assignments, task: &Task, has_health_check: bool) -> TaskNames {
    let client = Client {
        task: Some(task),
        has_health_check,
    };
    let mut found = TaskNames {
        is_confined: is_confined(assignments, task),
        service: Some(task.service.clone()),
        search: task.spec.container.dns.search.clone(),
        ..TaskNames::default()
    };
    let mut of_stack = BTreeSet::new();
    for network in networks(assignments, task) {
        let (own, mut all) = client.names_on(assignments, network);
        for (name, addresses) in own {
            let mut earlier = found.networks.iter();
            if of_stack.insert(name.clone()) && earlier.any(|on| on.names.contains_key(&name)) {
                found.preferred.insert(name.clone(), addresses.clone());
            }
            all.names.insert(name, addresses);
        }
        if let Some(allocation) = network
            .allocation
            .filter(|_| !network.spec.driver.bypasses_data_path())
        {
            found.subnets.insert(all.network.clone(), allocation.subnet);
        }
        found.networks.push(all);
    }
    found
}

/// A change of labels replaces no task, so those of the service go before the task's copy.
fn is_confined(assignments: &Assignments, task: &Task) -> bool {
    let labels = match assignments.get(&AssignmentKey::Service(task.service.clone())) {
        Some(Assignment::Service(service)) => service.policy_labels(),
        Some(_) | None => &task.service_annotations.labels,
    };
    let internal =
        Policy::internal(labels).filter(|_| super::policy::is_internal(assignments, task));
    let policy = internal.or_else(|| Policy::egress(labels));
    policy.is_some_and(|policy| policy.rules.is_empty() && !policy.is_audited)
}

/// The names that a standalone container resolves on a network of the swarm.
pub fn standalone_names(assignments: &Assignments, network: &Network) -> NetworkNames {
    let client = Client {
        task: None,
        has_health_check: false,
    };
    client.names_on(assignments, network).1
}

fn networks<'a>(assignments: &'a Assignments, task: &'a Task) -> impl Iterator<Item = &'a Network> {
    task.attachments.iter().filter_map(|attachment| {
        match assignments.get(&AssignmentKey::Network(attachment.network.clone())) {
            Some(Assignment::Network(network)) if !network.spec.ingress => Some(network),
            Some(_) | None => None,
        }
    })
}

/// The container that sends the queries.
#[derive(Clone, Copy)]
struct Client<'a> {
    /// `None` for a standalone container.
    task: Option<&'a Task>,
    has_health_check: bool,
}

impl Client<'_> {
    /// The records of the task's own stack on a network, and the network with all others.
    fn names_on(self, assignments: &Assignments, network: &Network) -> (Records, NetworkNames) {
        let mut own = Records::new();
        let mut others = NetworkNames {
            network: network.spec.annotations.name.clone(),
            ..NetworkNames::default()
        };
        let stack = self
            .task
            .map_or("", |task| task.service_annotations.stack());
        let suffix = |name: &str| format!("{name}.{}", network.spec.annotations.name);
        for (service, tasks) in members(assignments, &network.id) {
            let is_own = !stack.is_empty() && service.is_some_and(|found| found.stack == stack);
            let service = service.filter(|service| !service.removed);
            let records = if is_own { &mut own } else { &mut others.names };
            let fixed = tasks.iter().filter_map(|it| Some((it.address, it.ipv6?)));
            let fixed: BTreeMap<_, _> = fixed.collect();
            let both = |address: Ipv4Addr| {
                let ipv6 = fixed.get(&address).copied();
                types::addresses(
                    address,
                    ipv6.or_else(|| network.allocation?.ipv6_of(address)),
                )
            };
            for (name, addresses) in self.records(service, &network.id, &tasks) {
                records
                    .entry(name)
                    .or_default()
                    .extend(addresses.into_iter().flat_map(both));
            }
            let named = tasks.iter().map(|task| (task.address, task.names.first()));
            let vip = service.and_then(|found| Some((vip(found, &network.id)?, Some(&found.name))));
            for (address, name) in named.chain(vip) {
                others
                    .reverse
                    .extend(both(address).filter_map(|it| Some((it, suffix(name?)))));
            }
        }
        (own, others)
    }

    /// The records of one service and of its tasks on a network, each by its IPv4 address.
    fn records(
        self,
        service: Option<&ServiceInfo>,
        network: &NetworkId,
        tasks: &[&EndpointInfo],
    ) -> Records<Ipv4Addr> {
        let mut records = Records::new();
        let visible = self.visible(tasks);
        if let Some(service) = service {
            let vip = vip(service, network).map(|vip| BTreeSet::from([vip]));
            for name in service_names(service, network) {
                let name = name.to_ascii_lowercase();
                records.insert(format!("tasks.{name}"), visible.clone());
                records.insert(name, vip.as_ref().unwrap_or(&visible).clone());
            }
        }
        // Tasks share a hostname, such as the old and the new one during an update.
        let mut by_name: BTreeMap<String, Vec<&EndpointInfo>> = BTreeMap::new();
        for task in tasks {
            for name in &task.names {
                let holders = by_name.entry(name.to_ascii_lowercase()).or_default();
                holders.push(task);
            }
        }
        for (name, holders) in by_name {
            let all = holders.iter().map(|task| task.address);
            // Members that wait for each other in their health checks need each other's names.
            if let Some(of_service) = records.get_mut(&name) {
                // The VIP stays, because a proxy that resolves only once must outlive the task.
                of_service.extend(all.filter(|it| visible.is_empty() || visible.contains(it)));
            } else {
                let best = Some(self.visible(&holders)).filter(|best| !best.is_empty());
                records.insert(name, best.unwrap_or_else(|| all.collect()));
            }
        }
        records
    }

    /// Which of a service's tasks are in a reply: those that get connections, and those that do
    /// not listen yet if the client is their peer or if there are no others.
    fn visible(self, tasks: &[&EndpointInfo]) -> BTreeSet<Ipv4Addr> {
        let backends = EndpointInfo::backends(tasks.iter().copied());
        let is_peer =
            |task: &EndpointInfo| task.service.as_ref() == self.task.map(|own| &own.service);
        let starting = tasks.iter().filter(|task| {
            let is_client = task.task.as_ref() == self.task.map(|own| &own.id);
            (task.discoverable && (backends.is_empty() || is_peer(task)))
                || (is_client && !task.draining && !self.has_health_check)
        });
        let all = backends.iter().chain(starting);
        all.map(|task| task.address).collect()
    }
}

/// The services on a network, each with its tasks there. Tasks can outlive their service, and
/// standalone containers have none.
fn members<'a>(
    assignments: &'a Assignments,
    network: &NetworkId,
) -> impl Iterator<Item = (Option<&'a ServiceInfo>, Vec<&'a EndpointInfo>)> + use<'a> {
    let key = |address| AssignmentKey::Endpoint(network.clone(), address);
    let mut members: BTreeMap<Option<&ServiceId>, (_, Vec<_>)> = BTreeMap::new();
    for (_, item) in assignments.range(key(Ipv4Addr::UNSPECIFIED)..=key(Ipv4Addr::BROADCAST)) {
        if let Assignment::Endpoint(endpoint) = item {
            members
                .entry(endpoint.service.as_ref())
                .or_default()
                .1
                .push(endpoint);
        }
    }
    for item in assignments.values() {
        if let Assignment::Service(service) = item
            && (members.contains_key(&Some(&service.id)) || aliases(service, network).is_some())
        {
            members.entry(Some(&service.id)).or_default().0 = Some(service);
        }
    }
    members.into_values()
}

fn vip(service: &ServiceInfo, network: &NetworkId) -> Option<Ipv4Addr> {
    let mut vips = service.virtual_ips.iter();
    Some(vips.find(|vip| vip.network == *network)?.address)
}

/// `None` if the service is not attached to the network.
fn aliases<'a>(service: &'a ServiceInfo, network: &NetworkId) -> Option<&'a [String]> {
    let vips = service.virtual_ips.iter();
    let dnsrr = service.dnsrr_networks.iter();
    let vips = vips.map(|vip| (&vip.network, &vip.aliases));
    let mut all = vips.chain(dnsrr.map(|config| (&config.network, &config.aliases)));
    Some(all.find(|(on, _)| *on == network)?.1)
}

fn service_names<'a>(
    service: &'a ServiceInfo,
    network: &NetworkId,
) -> impl Iterator<Item = &'a String> + use<'a> {
    core::iter::once(&service.name).chain(aliases(service, network).unwrap_or_default())
}
