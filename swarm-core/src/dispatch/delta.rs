//! Applies deltas to an agent's assignment set.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use super::{Assignment, AssignmentKey, Assignments, Delta, Former, ServiceInfo};
use crate::{
    id::{ServiceId, TaskId},
    model::{Attachment, PortConfig, PublishMode},
};

/// The key under which an item lives in a set.
pub fn key_of(item: &Assignment) -> AssignmentKey {
    match item {
        Assignment::Task(task) => AssignmentKey::Task(task.id.clone()),
        Assignment::Network(network) => AssignmentKey::Network(network.id.clone()),
        Assignment::Endpoint(endpoint) => {
            AssignmentKey::Endpoint(endpoint.network.clone(), endpoint.address)
        }
        Assignment::Service(service) => AssignmentKey::Service(service.id.clone()),
        Assignment::Peer(peer) => AssignmentKey::Peer(peer.node.clone()),
        Assignment::ThisNode(_) => AssignmentKey::ThisNode,
        Assignment::IngressAddress(_) => AssignmentKey::IngressAddress,
        Assignment::File(file) => AssignmentKey::File(file.id.clone()),
        Assignment::Container(container) => AssignmentKey::Container(container.id.clone()),
        Assignment::Volume(info) => AssignmentKey::Volume(info.volume.name.clone()),
        Assignment::Bans(shard) => AssignmentKey::Bans(shard.number),
    }
}

/// The whole set as the first delta of a session.
pub fn snapshot(set: &Assignments, index: u64) -> Delta {
    Delta {
        index,
        snapshot: true,
        upserts: set.values().cloned().collect(),
        removals: Vec::new(),
    }
}

/// Applies a delta to a set. A removed service stays in the set as long as it has tasks, marked as
/// [`ServiceInfo::removed`], and a port or virtual IP that an update took away as long as there are
/// tasks of before: connections go on, and the rules for them.
pub fn apply(set: &mut Assignments, delta: Delta) {
    let former = changed_services(set, &delta);
    let before = if former.is_empty() {
        BTreeMap::new()
    } else {
        tasks(set)
    };
    if delta.snapshot {
        set.clear();
    }
    for key in &delta.removals {
        set.remove(key);
    }
    for item in delta.upserts {
        set.insert(key_of(&item), item);
    }
    if former.is_empty()
        && !set
            .values()
            .any(|item| service(item).is_some_and(is_ending))
    {
        return;
    }
    for service in former {
        keep(set, service, &before);
    }
    let tasks = tasks(set);
    let of = |service: &ServiceInfo| tasks.get(&service.id).map_or(&[][..], Vec::as_slice);
    set.retain(|_, item| {
        let Assignment::Service(service) = item else {
            return true;
        };
        let left = of(service);
        let serves = |former: &Former| former.tasks.iter().any(|task| left.contains(task));
        service.former.retain(serves);
        !(service.removed && left.is_empty())
    });
}

pub(super) fn service(item: &Assignment) -> Option<&ServiceInfo> {
    let Assignment::Service(service) = item else {
        return None;
    };
    Some(service)
}

/// Whether something of a service is only there until tasks have ended.
fn is_ending(service: &ServiceInfo) -> bool {
    service.removed || !service.former.is_empty()
}

/// The services that a delta changes or removes, as they are before it.
fn changed_services(set: &Assignments, delta: &Delta) -> Vec<ServiceInfo> {
    let upserts = delta.upserts.iter().filter(|item| service(item).is_some());
    let keys = delta.removals.iter().cloned().chain(upserts.map(key_of));
    let found: Vec<&Assignment> = if delta.snapshot {
        set.values().collect()
    } else {
        keys.filter_map(|key| set.get(&key)).collect()
    };
    found.into_iter().filter_map(service).cloned().collect()
}

/// The tasks of each service that have an address.
fn tasks(set: &Assignments) -> BTreeMap<ServiceId, Vec<TaskId>> {
    let mut tasks: BTreeMap<ServiceId, Vec<TaskId>> = BTreeMap::new();
    for item in set.values() {
        if let Assignment::Endpoint(endpoint) = item
            && let (Some(service), Some(task)) = (&endpoint.service, &endpoint.task)
        {
            tasks.entry(service.clone()).or_default().push(task.clone());
        }
    }
    tasks
}

/// Keeps what a service had and has no more.
fn keep(set: &mut Assignments, mut former: ServiceInfo, tasks: &BTreeMap<ServiceId, Vec<TaskId>>) {
    let key = AssignmentKey::Service(former.id.clone());
    let Some(Assignment::Service(service)) = set.get_mut(&key) else {
        former.removed = true;
        set.insert(key, Assignment::Service(former));
        return;
    };
    let ports: BTreeSet<&PortConfig> = service.ports.iter().collect();
    let is_gone =
        |port: &PortConfig| port.publish_mode == PublishMode::Ingress && !ports.contains(port);
    former.ports.retain(is_gone);
    let is_kept = |ip: &Attachment| {
        service
            .virtual_ips
            .iter()
            .any(|kept| kept.address == ip.address)
    };
    former.virtual_ips.retain(|ip| !is_kept(ip));
    service.former = former.former;
    if !former.ports.is_empty() || !former.virtual_ips.is_empty() {
        service.former.push(Former {
            ports: former.ports,
            virtual_ips: former.virtual_ips,
            labels: former.labels,
            tasks: tasks.get(&former.id).cloned().unwrap_or_default(),
        });
    }
}
