//! Change logs shared by all sessions: one for each network, and one each for peers, bans and
//! services. A session is a cursor into these logs. A change therefore costs one visit of the
//! changed objects and one delta for each affected node; no session scans the whole store.
//!
//! ```text
//!  store changes ─► Feed::sync ───► peers      ──┐
//!                                   services    ─┼─► Feed::next ─► delta of one node
//!                                   network ... ─┘        ▲
//!                                        the node's own tasks and files, and its cursor
//! ```

mod resume;
mod sync;
mod topic;

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::net::{Ipv4Addr, SocketAddr};

use swarm_model::{
    assignments::{
        Assignment, AssignmentKey, Assignments, Delta, Fingerprint, Resume, ServiceInfo, key_of,
    },
    id::{NetworkId, NodeId, ServiceId},
    store::{ObjectId, Store},
    types::AddressHolder,
};

use super::{HeartbeatTimes, feed::topic::Topic, view};

/// The logs. `T` is the form in which assignments are sent, so that each is encoded once.
#[derive(Debug)]
pub struct Feed<T> {
    encode: fn(&Assignment) -> T,
    /// `None` if no session resumes with this feed.
    digest: Option<fn(&T) -> u64>,
    /// Index of the store that the logs reflect; `None` before the first sync.
    seen: Option<u64>,
    peers: Topic<AssignmentKey, T>,
    bans: Topic<AssignmentKey, T>,
    services: Topic<ServiceId, ServiceEntry<T>>,
    /// Services that all nodes know, see [`view::is_published`].
    published: Topic<ServiceId, T>,
    networks: BTreeMap<NetworkId, OnNetwork<T>>,
    /// The addresses of live tasks and of nodes.
    held: BTreeMap<ObjectId, Vec<(NetworkId, Ipv4Addr)>>,
    /// When the node, or one of its tasks, last changed.
    touched: BTreeMap<NodeId, u64>,
    /// When every node's own part last changed: the ingress network appeared, a network vanished,
    /// a search for a volume began or ended, or the settings of encryption changed.
    all_touched: u64,
    /// The epoch of each volume, and the nodes that have a part in it.
    volumes: BTreeMap<String, (u64, Vec<NodeId>)>,
    managers: BTreeMap<NodeId, SocketAddr>,
    holders: Vec<AddressHolder>,
    exposure: swarm_model::exposure::Settings,
    times: Option<HeartbeatTimes>,
    /// When the cluster object, a manager's address or the heartbeat times last changed.
    cluster_changed: u64,
}

/// What the nodes know that carry a network.
#[derive(Debug)]
struct OnNetwork<T> {
    /// The network itself and its endpoints.
    items: Topic<AssignmentKey, T>,
    services: Topic<ServiceId, T>,
}

/// A service, and which nodes have to know it.
#[derive(Clone, Debug, PartialEq)]
struct ServiceEntry<T> {
    /// With the VIPs on all networks.
    info: ServiceInfo,
    networks: BTreeSet<NetworkId>,
    is_published: bool,
    has_protected_ports: bool,
    encoded: T,
}

/// The position of one node's session in the logs.
#[derive(Debug)]
pub struct Cursor<T> {
    /// Index of the store that the last delta reflects; `None` before the first.
    index: Option<u64>,
    own: NodeView<T>,
    /// What the agent has from earlier sessions, until the first delta.
    resume: Option<Resume>,
}

impl<T> Default for Cursor<T> {
    fn default() -> Self {
        Self {
            index: None,
            resume: None,
            own: NodeView {
                items: BTreeMap::new(),
                networks: BTreeSet::new(),
                services: BTreeSet::new(),
            },
        }
    }
}

/// What follows from a node's own tasks.
#[derive(Debug)]
struct NodeView<T> {
    /// Assignments that no other node has.
    items: BTreeMap<AssignmentKey, Item<T>>,
    /// The networks that it carries.
    networks: BTreeSet<NetworkId>,
    /// The services of its tasks.
    services: BTreeSet<ServiceId>,
}

/// An assignment of one node, and what in it may change.
#[derive(Clone, Debug)]
struct Item<T> {
    fingerprint: Fingerprint,
    sent: T,
}

/// Changes of a node's assignments; `None` is a removal.
type Changes<T> = BTreeMap<AssignmentKey, Option<T>>;

impl<T: Clone + PartialEq> Feed<T> {
    /// An empty feed that sends assignments in this form.
    pub fn new(encode: fn(&Assignment) -> T) -> Self {
        Self {
            encode,
            digest: None,
            seen: None,
            peers: Topic::new(0),
            bans: Topic::new(0),
            services: Topic::new(0),
            published: Topic::new(0),
            networks: BTreeMap::new(),
            held: BTreeMap::new(),
            touched: BTreeMap::new(),
            all_touched: 0,
            volumes: BTreeMap::new(),
            managers: BTreeMap::new(),
            holders: Vec::new(),
            exposure: swarm_model::exposure::Settings::default(),
            times: None,
            cluster_changed: 0,
        }
    }

    /// What has changed for a node since its last delta. `None` if nothing has.
    pub fn next(
        &mut self,
        store: &Store,
        node: &NodeId,
        cursor: &mut Cursor<T>,
    ) -> Option<Delta<T>> {
        self.sync(store);
        if let Some(delta) = self.resume(store, node, cursor) {
            return Some(delta);
        }
        let since = cursor.index.replace(store.index());
        let is_same = since.is_some_and(|since| !self.concerns(node, since));
        let fresh = (!is_same).then(|| self.own(store, node, &cursor.own));
        let now = fresh.as_ref().unwrap_or(&cursor.own);
        let changes =
            since.and_then(|since| self.changes(node, since, &cursor.own, fresh.as_ref()));
        let delta = match changes {
            None => Some(self.snapshot(node, now)),
            Some(changes) if changes.is_empty() => None,
            Some(changes) => Some(delta(changes)),
        };
        let delta = delta.map(|delta| Delta {
            index: store.index(),
            ..delta
        });
        if let Some(fresh) = fresh {
            cursor.own = fresh;
        }
        delta
    }

    /// A filter for the nodes whose sessions may have something to send after `index`, as of the
    /// last [`sync`](Self::sync). A node that was removed is among them.
    pub fn audience(&self, index: u64) -> impl Fn(&NodeId) -> bool {
        let on_network =
            |on: &OnNetwork<T>| on.items.has_changed(index) || on.services.has_changed(index);
        let is_shared = self.has_new_settings(index)
            || self.peers.has_changed(index)
            || self.bans.has_changed(index)
            || self.services.has_changed(index)
            || self.networks.values().any(on_network);
        move |node: &NodeId| {
            is_shared || self.concerns(node, index) || !self.touched.contains_key(node)
        }
    }

    /// Whether a node's own part may have changed after `index`.
    fn concerns(&self, node: &NodeId, index: u64) -> bool {
        let touched = self.touched.get(node).copied().unwrap_or_default();
        touched.max(self.all_touched) > index
    }

    /// Whether the cluster object, a manager's address or the heartbeat times have changed after
    /// `index`.
    pub fn has_new_settings(&self, index: u64) -> bool {
        self.cluster_changed > index
    }

    /// The addresses of the managers.
    pub const fn managers(&self) -> &BTreeMap<NodeId, SocketAddr> {
        &self.managers
    }

    /// A node's own part. What it was before is used again as far as it is the same.
    fn own(&self, store: &Store, node: &NodeId, before: &NodeView<T>) -> NodeView<T> {
        let mut items = BTreeMap::new();
        let mut add =
            |key: AssignmentKey, fingerprint: Fingerprint, make: &dyn Fn() -> Assignment| {
                let known = before
                    .items
                    .get(&key)
                    .filter(|known| known.fingerprint == fingerprint);
                let item = known.cloned().unwrap_or_else(|| Item {
                    fingerprint,
                    sent: (self.encode)(&make()),
                });
                items.insert(key, item);
            };
        for task in view::tasks(store, node) {
            let fingerprint = Fingerprint::of_task(task);
            let key = AssignmentKey::Task(task.id.clone());
            add(key, fingerprint, &|| view::task(task));
        }
        for file in view::files(store, node) {
            let key = AssignmentKey::File(file.id.clone());
            add(key, Fingerprint::File, &|| view::file(file));
        }
        if let Some(address) = store.node(node).and_then(|node| node.attachment.as_ref()) {
            let fingerprint = Fingerprint::Address(address.clone());
            let make = || Assignment::IngressAddress(address.clone());
            add(AssignmentKey::IngressAddress, fingerprint, &make);
        }
        let described = store.node(node).filter(|it| it.has_reported_addresses());
        if let Some(own) = described.and_then(|node| view::this_node(store, node)) {
            let fingerprint = Fingerprint::ThisNode(Box::new(own.clone()));
            let make = || Assignment::ThisNode(own.clone());
            add(AssignmentKey::ThisNode, fingerprint, &make);
        }
        for own in store.node(node).iter().flat_map(|node| &node.containers) {
            let key = AssignmentKey::Container(own.id.clone());
            let make = || Assignment::Container(own.clone());
            add(key, Fingerprint::Container(own.clone()), &make);
        }
        for info in view::volumes(store, node) {
            let key = AssignmentKey::Volume(info.volume.name.clone());
            let fingerprint = Fingerprint::Volume(Box::new(info.volume.clone()));
            add(key, fingerprint, &|| Assignment::Volume(info.clone()));
        }
        NodeView {
            items,
            networks: view::networks_of(store, node),
            services: view::services_on(store, node),
        }
    }

    /// All assignments of a node.
    fn snapshot(&self, node: &NodeId, own: &NodeView<T>) -> Delta<T> {
        let this = AssignmentKey::Peer(node.clone());
        let peers = self.peers.items().filter(|(key, _)| **key != this);
        let networks = own.networks.iter().filter_map(|id| self.networks.get(id));
        let shared = networks.flat_map(|on| on.items.items()).chain(peers);
        let shared = shared.chain(self.bans.items());
        let services = self.services.items().filter(|(id, _)| self.sees(own, id));
        let services = services.map(|(_, service)| self.service(own, service));
        let own = own.items.values().map(|item| item.sent.clone());
        Delta {
            snapshot: true,
            upserts: own
                .chain(shared.map(|(_, item)| item.clone()))
                .chain(services)
                .collect(),
            ..Delta::default()
        }
    }

    /// The changes after `since` for a node, whose own part was `before` then, and still is
    /// unless there is a `fresh` one. `None` if a log does not reach back that far.
    fn changes(
        &self,
        node: &NodeId,
        since: u64,
        before: &NodeView<T>,
        fresh: Option<&NodeView<T>>,
    ) -> Option<Changes<T>> {
        let mut changes = fresh.map_or_else(Changes::new, |fresh| own_changes(before, fresh));
        let now = fresh.unwrap_or(before);
        let this = AssignmentKey::Peer(node.clone());
        for key in self.peers.since(since)? {
            if *key != this {
                changes.insert(key.clone(), self.peers.get(key).cloned());
            }
        }
        for key in self.bans.since(since)? {
            changes.insert(key.clone(), self.bans.get(key).cloned());
        }
        self.network_changes(since, before, now, &mut changes)?;
        self.service_changes(since, before, now, &mut changes)?;
        Some(changes)
    }

    fn network_changes(
        &self,
        since: u64,
        before: &NodeView<T>,
        now: &NodeView<T>,
        changes: &mut Changes<T>,
    ) -> Option<()> {
        for id in before.networks.union(&now.networks) {
            let topic = &self.networks.get(id)?.items;
            let is_kept = now.networks.contains(id);
            if is_kept && !before.networks.contains(id) {
                let all = topic.items();
                changes.extend(all.map(|(key, item)| (key.clone(), Some(item.clone()))));
                continue;
            }
            for key in topic.since(since)? {
                let item = topic.get(key).filter(|_| is_kept);
                changes.insert(key.clone(), item.cloned());
            }
            if !is_kept {
                changes.extend(topic.items().map(|(key, _)| (key.clone(), None)));
            }
        }
        Some(())
    }

    fn service_changes(
        &self,
        since: u64,
        before: &NodeView<T>,
        now: &NodeView<T>,
        changes: &mut Changes<T>,
    ) -> Option<()> {
        let mut candidates = self.published.since(since)?;
        for id in before.networks.union(&now.networks) {
            let services = &self.networks.get(id)?.services;
            candidates.extend(services.since(since)?);
            if before.networks.contains(id) != now.networks.contains(id) {
                candidates.extend(services.items().map(|(id, _)| id));
            }
        }
        let changed = self.services.since(since)?.into_iter();
        candidates.extend(changed.filter(|id| now.services.contains(*id)));
        candidates.extend(before.services.symmetric_difference(&now.services));
        for id in candidates {
            let service = self.services.get(id).filter(|_| self.sees(now, id));
            let item = service.map(|service| self.service(now, service));
            changes.insert(AssignmentKey::Service(id.clone()), item);
        }
        Some(())
    }

    /// Whether a node needs to know the service.
    fn sees(&self, own: &NodeView<T>, id: &ServiceId) -> bool {
        self.services.get(id).is_some_and(|service| {
            service.is_published
                || own.services.contains(id)
                || !service.networks.is_disjoint(&own.networks)
        })
    }

    /// The service as a node sees it: without its VIPs on networks that the node does not carry.
    fn service(&self, own: &NodeView<T>, service: &ServiceEntry<T>) -> T {
        let carried = |network: &NetworkId| own.networks.contains(network);
        let mut vips = service.info.virtual_ips.iter();
        if vips.all(|vip| carried(&vip.network)) {
            return service.encoded.clone();
        }
        let mut info = service.info.clone();
        info.virtual_ips.retain(|vip| carried(&vip.network));
        (self.encode)(&Assignment::Service(info))
    }
}

fn own_changes<T: Clone>(before: &NodeView<T>, now: &NodeView<T>) -> Changes<T> {
    let mut changes = Changes::new();
    for (key, item) in &now.items {
        let known = before.items.get(key);
        if known.is_none_or(|known| known.fingerprint != item.fingerprint) {
            changes.insert(key.clone(), Some(item.sent.clone()));
        }
    }
    let gone = before.items.keys();
    let gone = gone.filter(|key| !now.items.contains_key(*key));
    changes.extend(gone.map(|key| (key.clone(), None)));
    changes
}

fn delta<T>(changes: Changes<T>) -> Delta<T> {
    let mut delta = Delta::default();
    for (key, item) in changes {
        match item {
            Some(item) => delta.upserts.push(item),
            None => delta.removals.push(key),
        }
    }
    delta
}

/// The assignment set of a node.
pub fn assignments_for(store: &Store, id: &NodeId) -> Assignments {
    if store.node(id).is_none() {
        return Assignments::new();
    }
    let mut feed = Feed::new(Assignment::clone);
    let all = feed.next(store, id, &mut Cursor::default());
    let items = all.into_iter().flat_map(|delta| delta.upserts);
    items.map(|item| (key_of(&item), item)).collect()
}
