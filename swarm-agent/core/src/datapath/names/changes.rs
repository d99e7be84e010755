//! The records that a change of the assignments concerns. Their values are computed like all
//! others, from only those items that have one of the names.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use swarm_model::{
    assignments::{Assignment, Assignments, ServiceInfo, key_of},
    id::{NetworkId, TaskId},
    types::{Task, addresses},
};

use super::{TaskNames, is_confined, names};
use crate::datapath::view::is_same_task;

/// What may differ between the names of two assignment sets.
#[derive(Debug, Default)]
pub struct NameChanges {
    /// In lower case.
    names: BTreeSet<String>,
    /// By the name of their network.
    addresses: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The tasks that are new, or see other names now.
    tasks: BTreeSet<TaskId>,
    holders: Assignments,
    after: Assignments,
}

impl NameChanges {
    /// `None` if a network has changed, and with it any name.
    pub fn between(before: &Assignments, after: &Assignments) -> Option<Self> {
        let mut changes = Self {
            after: after.clone(),
            ..Self::default()
        };
        for (old, new) in before.changes(after) {
            if let Some(Assignment::Network(_)) = old.or(new) {
                return None;
            } else if let Some(Assignment::Task(task)) = new
                && !is_same_task(old, new)
            {
                changes.tasks.insert(task.id.clone());
            }
            for item in old.into_iter().chain(new) {
                changes.add(item, after);
            }
            if let Some(item) = new.filter(|it| it.endpoint().is_some()) {
                hold(&mut changes.holders, item);
            }
        }
        for name in &changes.names {
            let of_tasks = name.strip_prefix("tasks.").map(|it| after.named(it));
            for item in after.named(name).chain(of_tasks.into_iter().flatten()) {
                hold_with_relatives(&mut changes.holders, item, after);
            }
        }
        for network in after.networks() {
            hold(&mut changes.holders, &Assignment::Network(network.clone()));
        }
        Some(changes)
    }

    /// A part of the later set that gives the same values as the whole for the changed records.
    pub const fn holders(&self) -> &Assignments {
        &self.holders
    }

    /// A table of a task in which the changed records are right. `None` if the task needs a whole
    /// new one.
    pub fn of_task(&self, task: &Task, has_health_check: bool) -> Option<TaskNames> {
        (!self.tasks.contains(&task.id)).then(|| TaskNames {
            is_confined: is_confined(&self.after, task),
            ..names(&self.holders, task, has_health_check)
        })
    }

    /// Copies the changed A and AAAA records. Returns whether one was different.
    pub fn copy_names<V: Clone + PartialEq>(
        &self,
        from: &BTreeMap<String, V>,
        to: &mut BTreeMap<String, V>,
    ) -> bool {
        copy(&self.names, from, to)
    }

    /// The same for the PTR records of a network.
    pub fn copy_reverse(
        &self,
        network: &str,
        from: &BTreeMap<IpAddr, String>,
        to: &mut BTreeMap<IpAddr, String>,
    ) -> bool {
        (self.addresses.get(network)).is_some_and(|addresses| copy(addresses, from, to))
    }

    /// Adds the records that an item has a part in.
    fn add(&mut self, item: &Assignment, set: &Assignments) {
        if let Some(endpoint) = item.endpoint() {
            self.add_names(&endpoint.names);
            self.add_address(set, &endpoint.network, endpoint.address, endpoint.ipv6);
            if let Some(service) = endpoint.service.as_ref().and_then(|id| set.service(id)) {
                self.add_service_names(service);
            }
        } else if let Some(service) = item.service() {
            self.add_service_names(service);
            for vip in &service.virtual_ips {
                self.add_address(set, &vip.network, vip.address, None);
            }
            // Its stack decides whose names those of its tasks are.
            for endpoint in set.endpoints_of(&service.id) {
                self.add_names(&endpoint.names);
            }
        }
    }

    fn add_names(&mut self, names: &[String]) {
        (self.names).extend(names.iter().map(|name| name.to_ascii_lowercase()));
    }

    fn add_service_names(&mut self, service: &ServiceInfo) {
        for name in service.names().map(|name| name.to_ascii_lowercase()) {
            self.names.extend([format!("tasks.{name}"), name]);
        }
    }

    fn add_address(
        &mut self,
        set: &Assignments,
        network: &NetworkId,
        address: Ipv4Addr,
        ipv6: Option<Ipv6Addr>,
    ) {
        if let Some(network) = set.network(network) {
            let ipv6 = ipv6.or_else(|| network.allocation?.ipv6_of(address));
            let of_network = self.addresses.entry(network.spec.annotations.name.clone());
            of_network.or_default().extend(addresses(address, ipv6));
        }
    }
}

fn hold(holders: &mut Assignments, item: &Assignment) {
    let key = key_of(item);
    if !holders.contains_key(&key) {
        holders.insert(key, item.clone());
    }
}

/// The records of a service depend on all its endpoints, and those of an endpoint on its service.
fn hold_with_relatives(holders: &mut Assignments, item: &Assignment, set: &Assignments) {
    hold(holders, item);
    if let Some(service) = item.service() {
        for endpoint in set.endpoints_of(&service.id) {
            hold(holders, &Assignment::Endpoint(endpoint.clone()));
        }
    } else if let Some(id) = item.endpoint().and_then(|it| it.service.as_ref())
        && let Some(service) = set.service(id).filter(|_| holders.service(id).is_none())
    {
        hold(holders, &Assignment::Service(service.clone()));
    }
}

fn copy<K: Ord + Clone, V: Clone + PartialEq>(
    keys: &BTreeSet<K>,
    from: &BTreeMap<K, V>,
    to: &mut BTreeMap<K, V>,
) -> bool {
    let mut has_changed = false;
    for key in keys {
        let value = from.get(key);
        let former = match value {
            Some(value) => to.insert(key.clone(), value.clone()),
            None => to.remove(key),
        };
        has_changed |= former.as_ref() != value;
    }
    has_changed
}
