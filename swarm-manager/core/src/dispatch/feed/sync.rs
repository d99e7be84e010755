//! Keeps the logs of a [`Feed`] up to date with the store.

use alloc::{collections::BTreeSet, vec::Vec};
use core::net::Ipv4Addr;

use swarm_model::{
    assignments::{Assignment, AssignmentKey},
    id::{NetworkId, NodeId, ServiceId},
    store::{ObjectId, Store, Touched},
    types::{Attachment, Node, Service, Task},
};

use super::{OnNetwork, ServiceEntry, topic::Topic};
use crate::dispatch::{Feed, HeartbeatTimes, view};

impl<T: Clone + PartialEq> Feed<T> {
    /// Reads what has changed in the store since the last call. If the store no longer remembers
    /// that, every session gets a snapshot.
    pub fn sync(&mut self, store: &Store) {
        let seen = self.seen.replace(store.index());
        if seen == self.seen {
            return;
        }
        match seen.and_then(|seen| store.changes_since(seen)) {
            Some(changes) => {
                for touched in changes {
                    self.note(store, touched);
                }
            }
            None => self.start(store),
        }
        let times = HeartbeatTimes::of(store);
        if self.times.replace(times) != Some(times) {
            self.cluster_changed = store.index();
        }
    }

    fn hasher(&self) -> fn(&T) -> u64 {
        self.digest.unwrap_or(|_| 0)
    }

    /// Begins again with the whole store. Every session then gets a snapshot.
    fn start(&mut self, store: &Store) {
        let index = store.index();
        *self = Self {
            digest: self.digest,
            seen: Some(index),
            peers: Topic::new(index),
            bans: Topic::new(index),
            services: Topic::new(index),
            published: Topic::new(index),
            cluster_changed: index,
            all_touched: index,
            ..Self::new(self.encode)
        };
        self.note_cluster(store);
        for network in store.networks() {
            self.note_network(store, &network.id);
        }
        for task in store.tasks() {
            self.note_holder(store, ObjectId::Task(task.id.clone()), addresses(task));
        }
        for node in store.nodes() {
            self.note_node(store, &node.id);
        }
        for service in store.services() {
            self.note_service(store, &service.id);
        }
        for volume in store.volumes() {
            self.note_volume(store, &volume.name);
        }
        for shard in store.bans() {
            self.note_bans(store, shard.number);
        }
    }

    fn note(&mut self, store: &Store, touched: &Touched) {
        let index = store.index();
        match &touched.id {
            ObjectId::Cluster(_) => self.note_cluster(store),
            ObjectId::Node(id) => self.note_node(store, id),
            ObjectId::Service(id) => self.note_service(store, id),
            ObjectId::Network(id) => self.note_network(store, id),
            ObjectId::Task(id) => {
                if let Some(node) = &touched.node {
                    self.touched.insert(node.clone(), index);
                    let service = touched
                        .service
                        .as_ref()
                        .and_then(|id| self.services.get(id));
                    // A node without an agent is a peer only while one of its tasks serves.
                    if store.node(node).is_some_and(Node::runs_unattended) {
                        self.note_node(store, node);
                    } else if service.is_some_and(|it| it.has_protected_ports) {
                        self.note_peer(store, node);
                    }
                }
                let held = store.task(id).map_or(&[][..], addresses);
                self.note_holder(store, touched.id.clone(), held);
            }
            // A file never changes, and a node gets it together with a task. No node gets the others.
            ObjectId::File(..)
            | ObjectId::User(_)
            | ObjectId::Release(_)
            | ObjectId::Revision(_) => {}
            ObjectId::Volume(name) => self.note_volume(store, name),
            ObjectId::Bans(number) => self.note_bans(store, *number),
        }
    }

    /// Every node gets the ingress addresses, as it gets its peers.
    fn note_cluster(&mut self, store: &Store) {
        self.cluster_changed = store.index();
        let holders = store.cluster().map_or(&[][..], |it| &it.holders);
        let before = core::mem::replace(&mut self.holders, holders.to_vec());
        for record in before.iter().chain(holders) {
            let now = holders.iter().find(|it| it.address == record.address);
            let item = now.map(|it| (self.encode)(&Assignment::Holder(it.clone())));
            let key = AssignmentKey::Holder(record.address);
            self.peers.set(store.index(), key, item, self.hasher());
            for node in record.nodes() {
                self.note_peer(store, node);
            }
        }

        let exposure = swarm_model::exposure::Settings::of(store);
        if self.exposure != exposure {
            (self.exposure, self.all_touched) = (exposure, store.index());
            for node in store.nodes() {
                self.note_peer(store, &node.id);
            }
        }
    }

    fn note_bans(&mut self, store: &Store, number: u8) {
        let shard = store.ban_shard(number).cloned().map(Assignment::Bans);
        let item = shard.map(|shard| (self.encode)(&shard));
        self.bans.set(
            store.index(),
            AssignmentKey::Bans(number),
            item,
            self.hasher(),
        );
    }

    fn note_volume(&mut self, store: &Store, name: &str) {
        let index = store.index();
        let now = store.volume(name);
        let now = now.map(|volume| (volume.epoch, volume.nodes().cloned().collect()));
        let before = self.volumes.remove(name);
        for node in before.iter().chain(&now).flat_map(|(_, nodes)| nodes) {
            if let Some(touched) = self.touched.get_mut(node) {
                *touched = index;
            } else if node.is_empty() && before != now {
                // The replies to a search concern no node.
                self.all_touched = index;
            }
        }
        self.volumes.extend(now.map(|now| (name.into(), now)));
    }

    fn known(&self, service: &Service) -> ServiceEntry<T> {
        let info = view::service(service, |_| true);
        let networks = service.serving_spec().task.networks.iter();
        ServiceEntry {
            networks: networks.map(|config| config.network.clone()).collect(),
            is_published: view::is_published(service),
            has_protected_ports: view::has_protected_ports(service),
            encoded: (self.encode)(&Assignment::Service(info.clone())),
            info,
        }
    }

    fn note_service(&mut self, store: &Store, id: &ServiceId) {
        let (index, digest) = (store.index(), self.hasher());
        let now = store.service(id).map(|service| self.known(service));
        let published = now.as_ref().filter(|now| now.is_published);
        let published = published.map(|now| now.encoded.clone());
        self.published.set(index, id.clone(), published, digest);
        let before = self.services.get(id);
        let networks = before.iter().copied().chain(&now);
        let networks: BTreeSet<&NetworkId> = networks.flat_map(|known| &known.networks).collect();
        for network in networks {
            if let Some(on) = self.networks.get_mut(network) {
                let here = now.as_ref().filter(|now| now.networks.contains(network));
                let here = here.map(|now| now.encoded.clone());
                on.services.set(index, id.clone(), here, digest);
            }
        }
        let is_protected =
            |it: Option<&ServiceEntry<T>>| it.is_some_and(|it| it.has_protected_ports);
        let is_changed = is_protected(before) != is_protected(now.as_ref());
        let entries = before.zip(now.as_ref());
        let has_other_ports = entries.is_some_and(|(old, new)| old.info.ports != new.info.ports);
        self.services
            .set(index, id.clone(), now, |it| digest(&it.encoded));
        if has_other_ports {
            // The endpoints of its tasks name the targets that differ from the service's.
            for attachment in store.tasks_of_service(id).flat_map(addresses) {
                self.note_address(store, &attachment.network, attachment.address);
            }
        }
        if is_changed {
            // The tasks may have left the store in the same change.
            for node in store.nodes() {
                self.touched.insert(node.id.clone(), index);
                self.note_peer(store, &node.id);
            }
        }
    }

    fn note_peer(&mut self, store: &Store, id: &NodeId) {
        let mut peer = store.node(id).and_then(|node| view::peer(store, node));
        // Agents count an ingress address among the nodes' addresses when they check a ban, and when
        // they explain a verdict.
        if let Some(peer) = &mut peer {
            let held = self.holders.iter().filter(|it| it.rank(id).is_some());
            peer.addresses.extend(held.map(|it| it.address));
        }
        let peer = peer.map(|peer| (self.encode)(&Assignment::Peer(peer)));
        let key = AssignmentKey::Peer(id.clone());
        self.peers.set(store.index(), key, peer, self.hasher());
    }

    fn note_node(&mut self, store: &Store, id: &NodeId) {
        let index = store.index();
        let node = store.node(id);
        self.note_peer(store, id);
        let manager = node.and_then(|node| Some(node.manager.as_ref()?.addr));
        if self.managers.get(id) != manager.as_ref() {
            self.cluster_changed = index;
            match manager {
                Some(addr) => drop(self.managers.insert(id.clone(), addr)),
                None => drop(self.managers.remove(id)),
            }
        }
        match node {
            Some(_) => drop(self.touched.insert(id.clone(), index)),
            None => drop(self.touched.remove(id)),
        }
        let held = node.into_iter().flat_map(Node::attachments);
        self.note_holder(store, ObjectId::Node(id.clone()), held);
        // The endpoints of its tasks depend on whether it can be reached, and on its name.
        for task in store.tasks_of_node(id) {
            for attachment in addresses(task) {
                self.note_address(store, &attachment.network, attachment.address);
            }
        }
    }

    fn note_network(&mut self, store: &Store, id: &NetworkId) {
        let (index, digest) = (store.index(), self.hasher());
        let found = store.network(id).filter(|found| found.is_allocated());
        let Some(network) = found else {
            if self.networks.remove(id).is_some() {
                self.all_touched = index;
            }
            return;
        };
        let is_new = !self.networks.contains_key(id);
        let item = (self.encode)(&view::network(network));
        let on = self.networks.entry(id.clone());
        let on = on.or_insert_with(|| OnNetwork {
            items: Topic::new(index),
            services: Topic::new(index),
        });
        let key = AssignmentKey::Network(id.clone());
        on.items.set(index, key, Some(item), digest);
        if is_new {
            for service in store.services_of_network(id) {
                self.note_service(store, &service.id);
            }
            for (address, _holder) in store.address_holders(id) {
                self.note_address(store, id, address);
            }
            if network.spec.ingress {
                self.all_touched = index;
            }
        }
    }

    /// Updates the addresses that an object has and had.
    fn note_holder<'a>(
        &mut self,
        store: &Store,
        id: ObjectId,
        now: impl IntoIterator<Item = &'a Attachment>,
    ) {
        let now = now.into_iter();
        let now: Vec<(NetworkId, Ipv4Addr)> = now
            .map(|attachment| (attachment.network.clone(), attachment.address))
            .collect();
        let before = self.held.remove(&id).unwrap_or_default();
        for (network, address) in before.iter().chain(&now) {
            self.note_address(store, network, *address);
        }
        if !now.is_empty() {
            self.held.insert(id, now);
        }
    }

    fn note_address(&mut self, store: &Store, network: &NetworkId, address: Ipv4Addr) {
        let digest = self.hasher();
        let Some(on) = self.networks.get_mut(network) else {
            return;
        };
        let item = store.network(network).and_then(|network| {
            let holder = store.tables().holder(&network.id, address)?;
            view::endpoint(store, network, address, holder)
        });
        let item = item.map(|item| (self.encode)(&Assignment::Endpoint(item)));
        let key = AssignmentKey::Endpoint(network.clone(), address);
        on.items.set(store.index(), key, item, digest);
    }
}

/// The addresses that a task has. An ended one keeps its attachments only for display.
fn addresses(task: &Task) -> &[Attachment] {
    if task.status.state.is_terminal() {
        &[]
    } else {
        &task.attachments
    }
}
