//! Applies deltas to an agent's assignment set.

use alloc::{collections::BTreeSet, vec::Vec};

use super::{Assignment, AssignmentKey, Assignments, Delta, Former, ServiceInfo};
use crate::{
    id::{ServiceId, TaskId},
    types::{Attachment, PortConfig, PublishMode},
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
        Assignment::Holder(holder) => AssignmentKey::Holder(holder.address),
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
    let before = set.clone();
    if delta.snapshot {
        set.clear();
    }
    for key in &delta.removals {
        set.remove(key);
    }
    for item in delta.upserts {
        set.insert(key_of(&item), item);
    }
    let after = set.clone();
    let mut affected = BTreeSet::new();
    for (old, new) in before.changes(&after) {
        if let Some(former) = old.and_then(Assignment::service) {
            keep(set, former.clone(), &before);
        }
        affected.extend(old.or(new).and_then(Assignment::service).map(|it| &it.id));
        affected.extend(old.and_then(|it| it.endpoint()?.service.as_ref()));
    }
    for service in affected {
        release(set, service);
    }
}

/// The tasks of a service that have an address.
fn tasks(set: &Assignments, service: &ServiceId) -> Vec<TaskId> {
    let endpoints = set.endpoints_of(service);
    endpoints.filter_map(|it| it.task.clone()).collect()
}

/// Drops what was kept of a service for tasks that have ended since.
fn release(set: &mut Assignments, id: &ServiceId) {
    let is_ending = |service: &&ServiceInfo| service.removed || !service.former.is_empty();
    let Some(mut service) = set.service(id).filter(is_ending).cloned() else {
        return;
    };
    let (key, left) = (AssignmentKey::Service(id.clone()), tasks(set, id));
    let serves = |former: &Former| former.tasks.iter().any(|task| left.contains(task));
    service.former.retain(serves);
    if service.removed && left.is_empty() {
        set.remove(&key);
    } else {
        set.insert(key, Assignment::Service(service));
    }
}

/// Keeps what a service had and has no more.
fn keep(set: &mut Assignments, mut former: ServiceInfo, before: &Assignments) {
    let key = AssignmentKey::Service(former.id.clone());
    let Some(mut service) = set.service(&former.id).cloned() else {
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
            tasks: tasks(before, &former.id),
        });
    }
    set.insert(key, Assignment::Service(service));
}
