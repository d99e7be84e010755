//! The assignment set of one node. The agent hands a copy to every part that follows it, and each
//! part [compares](Assignments::changes) it with its last one. Neither costs more in a large swarm
//! than in a small one.

use alloc::{string::String, vec::Vec};
use core::{
    fmt,
    net::Ipv4Addr,
    ops::{Bound, Index, RangeBounds},
};

use super::{
    assignment::{Assignment, AssignmentKey, EndpointInfo, Peer, ServiceInfo, VolumeInfo},
    shared_map::{Iter, SharedMap},
};
use crate::{
    hash,
    id::{NetworkId, NodeId, ServiceId, TaskId},
    types::{AddressHolder, Network, Task},
};

/// The assignment set of one node, in the order of its keys. A copy takes constant time.
#[derive(Clone, Default)]
pub struct Assignments {
    items: SharedMap<AssignmentKey, Assignment>,
    /// The keys by the [`tags`] of their items. Tags are hashes, so a lookup checks what it finds.
    index: SharedMap<(u64, AssignmentKey), ()>,
}

impl Assignments {
    /// An empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether it has no items.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// The item with a key.
    pub fn get(&self, key: &AssignmentKey) -> Option<&Assignment> {
        self.items.get(key)
    }

    /// Whether it has an item with a key.
    pub fn contains_key(&self, key: &AssignmentKey) -> bool {
        self.get(key).is_some()
    }

    /// Adds or replaces an item.
    pub fn insert(&mut self, key: AssignmentKey, item: Assignment) {
        self.retag(&key, &tags(&item));
        self.items.insert(key, item);
    }

    /// Removes an item; a missing one is fine.
    pub fn remove(&mut self, key: &AssignmentKey) {
        self.retag(key, &[]);
        self.items.remove(key);
    }

    /// Removes all items.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// The keys with their items.
    pub fn iter(&self) -> Iter<'_, AssignmentKey, Assignment> {
        self.items.after(|_| false)
    }

    /// The keys.
    pub fn keys(&self) -> impl Iterator<Item = &AssignmentKey> + Clone {
        self.iter().map(|(key, _)| key)
    }

    /// The items.
    pub fn values(&self) -> impl Iterator<Item = &Assignment> + Clone {
        self.iter().map(|(_, item)| item)
    }

    /// The keys in a range with their items.
    pub fn range(
        &self,
        range: impl RangeBounds<AssignmentKey>,
    ) -> impl Iterator<Item = (&AssignmentKey, &Assignment)> {
        let is_before =
            |key: &AssignmentKey| !(range.start_bound(), Bound::Unbounded).contains(key);
        let from = self.items.after(is_before);
        from.take_while(move |(key, _)| range.contains(*key))
    }

    /// Each item that differs in a `later` set, as it is here and there. If that set was made from
    /// a copy of this one, only the changes take time.
    pub fn changes<'a>(
        &'a self,
        later: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a Assignment>, Option<&'a Assignment>)> {
        self.items.changes(&later.items)
    }

    /// The networks.
    pub fn networks(&self) -> impl Iterator<Item = &Network> {
        let from = self.range(AssignmentKey::Network(NetworkId::default())..);
        from.map_while(|(_, item)| {
            let Assignment::Network(network) = item else {
                return None;
            };
            Some(network)
        })
    }

    /// The ingress addresses.
    pub fn holders(&self) -> impl Iterator<Item = &AddressHolder> {
        let from = self.range(AssignmentKey::Holder(Ipv4Addr::UNSPECIFIED.into())..);
        from.map_while(|(_, item)| {
            let Assignment::Holder(holder) = item else {
                return None;
            };
            Some(holder)
        })
    }

    /// One network.
    pub fn network(&self, id: &NetworkId) -> Option<&Network> {
        let Assignment::Network(network) = self.get(&AssignmentKey::Network(id.clone()))? else {
            return None;
        };
        Some(network)
    }

    /// One service.
    pub fn service(&self, id: &ServiceId) -> Option<&ServiceInfo> {
        self.get(&AssignmentKey::Service(id.clone()))?.service()
    }

    /// This node, as the others see it.
    pub fn this_node(&self) -> Option<&Peer> {
        let Assignment::ThisNode(own) = self.get(&AssignmentKey::ThisNode)? else {
            return None;
        };
        Some(own)
    }

    /// One other node.
    pub fn peer(&self, id: &NodeId) -> Option<&Peer> {
        let Assignment::Peer(peer) = self.get(&AssignmentKey::Peer(id.clone()))? else {
            return None;
        };
        Some(peer)
    }

    /// The endpoints of a service, by network and address.
    pub fn endpoints_of(&self, service: &ServiceId) -> impl Iterator<Item = &EndpointInfo> {
        let found = self.tagged(service_tag(service));
        let endpoints = found.filter_map(Assignment::endpoint);
        endpoints.filter(move |it| it.service.as_ref() == Some(service))
    }

    /// The endpoints of a task, or else the nodes' own.
    pub fn endpoints_of_task(&self, task: Option<&TaskId>) -> impl Iterator<Item = &EndpointInfo> {
        let endpoints = self.tagged(task_tag(task)).filter_map(Assignment::endpoint);
        endpoints.filter(move |it| it.task.as_ref() == task)
    }

    /// The items that have this among their names, in any letter case.
    pub fn named(&self, name: &str) -> impl Iterator<Item = &Assignment> {
        let found = self.tagged(name_tag(name));
        found.filter(move |item| item.names().any(|it| it.eq_ignore_ascii_case(name)))
    }

    fn tagged(&self, tag: u64) -> impl Iterator<Item = &Assignment> {
        let from = self.index.after(|(other, _)| *other < tag);
        let keys = from.map_while(move |((other, key), ())| (*other == tag).then_some(key));
        keys.filter_map(|key| self.get(key))
    }

    fn retag(&mut self, key: &AssignmentKey, new: &[u64]) {
        let old = self.get(key).map_or_default(tags);
        for tag in old.iter().filter(|tag| !new.contains(tag)) {
            self.index.remove(&(*tag, key.clone()));
        }
        for tag in new.iter().filter(|tag| !old.contains(tag)) {
            self.index.insert((*tag, key.clone()), ());
        }
    }
}

/// What an item is found by, beside its key.
fn tags(item: &Assignment) -> Vec<u64> {
    let mut tags: Vec<u64> = item.names().map(|name| name_tag(name)).collect();
    if let Some(endpoint) = item.endpoint() {
        tags.push(task_tag(endpoint.task.as_ref()));
        tags.extend(endpoint.service.as_ref().map(service_tag));
    }
    tags
}

fn service_tag(service: &ServiceId) -> u64 {
    hash::of_bytes(&[b"service ", service.as_str().as_bytes()])
}

fn task_tag(task: Option<&TaskId>) -> u64 {
    hash::of_bytes(&[b"task ", task.map_or("", TaskId::as_str).as_bytes()])
}

fn name_tag(name: &str) -> u64 {
    hash::of_bytes(&[name.to_ascii_lowercase().as_bytes()])
}

/// The tasks of a set.
pub fn tasks(assignments: &Assignments) -> impl Iterator<Item = &Task> {
    // Their keys come first.
    assignments.values().map_while(|item| {
        let Assignment::Task(task) = item else {
            return None;
        };
        Some(task)
    })
}

/// The volumes of a set.
pub fn volumes(assignments: &Assignments) -> impl Iterator<Item = &VolumeInfo> {
    let from = assignments.range(AssignmentKey::Volume(String::new())..);
    from.filter_map(|(_, item)| {
        let Assignment::Volume(volume) = item else {
            return None;
        };
        Some(volume)
    })
}

impl PartialEq for Assignments {
    fn eq(&self, other: &Self) -> bool {
        self.changes(other).next().is_none()
    }
}

impl Eq for Assignments {}

impl fmt::Debug for Assignments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl Index<&AssignmentKey> for Assignments {
    type Output = Assignment;

    fn index(&self, key: &AssignmentKey) -> &Assignment {
        self.get(key).expect("the key is in the set")
    }
}

impl<'a> IntoIterator for &'a Assignments {
    type Item = (&'a AssignmentKey, &'a Assignment);
    type IntoIter = Iter<'a, AssignmentKey, Assignment>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl Extend<(AssignmentKey, Assignment)> for Assignments {
    fn extend<T: IntoIterator<Item = (AssignmentKey, Assignment)>>(&mut self, items: T) {
        for (key, item) in items {
            self.insert(key, item);
        }
    }
}

impl FromIterator<(AssignmentKey, Assignment)> for Assignments {
    fn from_iter<T: IntoIterator<Item = (AssignmentKey, Assignment)>>(items: T) -> Self {
        let mut set = Self::new();
        set.extend(items);
        set
    }
}

impl<const N: usize> From<[(AssignmentKey, Assignment); N]> for Assignments {
    fn from(items: [(AssignmentKey, Assignment); N]) -> Self {
        items.into_iter().collect()
    }
}
