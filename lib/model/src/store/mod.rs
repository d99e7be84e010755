//! The replicated state as a reducer: (state, transaction) -> (state, events). Applying a
//! transaction is deterministic, and either all of its changes are made or none. The version of an
//! object is the Raft index of its last write. A snapshot contains the index and the objects;
//! everything else is computed from them.
//!
//! **Frozen.** Managers of different releases apply the same log. If one of them accepted a
//! transaction that another one refused, their states would differ permanently. [`Store::apply`]
//! must therefore treat a transaction the same way in every release. For this reason the directory
//! imports only data types ([`crate::types`], [`crate::id`], [`crate::time`]) and no decision that
//! may change. A rule that has to change needs a new feature level (`docs/internals/releases.md`).
//! Two tests guard this: one checks the imports, the other applies the logs of all releases, with
//! their refused transactions.

mod change;
mod draft;
mod file_versions;
mod index;
mod references;
mod releases;
mod size;
mod start_cycles;
mod table;
#[cfg(test)]
mod tests;

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};
use core::net::Ipv4Addr;

pub use change::{Change, Event, Kind, Object, ObjectId, StoreError, Transaction};
pub use draft::Capacity;
pub use draft::Draft;
pub use index::Tables;
pub use references::Conflict;
pub use references::{
    check_file_unused, check_references, check_unused, may_share, overlap, overlap_in_ipv6, subnets,
};
use serde::{Deserialize, Serialize, Serializer};
pub use size::size_of;
pub use start_cycles::check_start_cycles;

use crate::{
    id::{ClusterId, FileId, NetworkId, NodeId, ServiceId, TaskId},
    types::{
        BanShard, Cluster, FileKind, Meta, Network, Node, Protocol, Service, StoredFile, Task,
        TaskState, User, Version, Volume,
    },
};

/// How many recent changes are kept for [`Store::changes_since`]: a few seconds of the quickest
/// growth. Each takes some 200 bytes.
const RECENT_CHANGES: usize = 16_384;

/// An applied change without the object. The leader marks the object as dirty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Touched {
    /// Raft index of the change.
    pub index: u64,
    /// The changed object.
    pub id: ObjectId,
    /// The service, if the object is a task.
    pub service: Option<ServiceId>,
    /// The node, if the object is a task that has been placed.
    pub node: Option<NodeId>,
    /// The slot, if the object is a task.
    pub slot: u64,
}

/// The replicated state. A clone shares the objects with the original, so that a snapshot can be
/// written from a clone while changes continue.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "(u64, Vec<Object>)")]
pub struct Store {
    index: u64,
    tables: Tables,
    recent: VecDeque<Touched>,
    /// Changes up to this index have been dropped from `recent`.
    forgotten: u64,
}

impl Serialize for Store {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let objects: Vec<Object> = self.objects().collect();
        (self.index, objects).serialize(serializer)
    }
}

impl From<(u64, Vec<Object>)> for Store {
    fn from((index, objects): (u64, Vec<Object>)) -> Self {
        let mut store = Self::at_index(index);
        for object in objects {
            store.restore(object);
        }
        store
    }
}

impl PartialEq for Store {
    /// Compares index and objects. The list of recent changes does not matter.
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index && self.tables == other.tables
    }
}

impl Store {
    /// An empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty store at the Raft index `index`. [`Store::restore`] then adds the objects of a
    /// snapshot one at a time, so that the encoded snapshot never has to be in memory as a whole.
    pub fn at_index(index: u64) -> Self {
        Self {
            index,
            forgotten: index,
            ..Self::default()
        }
    }

    /// Adds an object of a snapshot and keeps its version.
    pub fn restore(&mut self, object: Object) {
        self.tables.insert(object);
    }

    /// Copies of all objects, one at a time. A snapshot is written from them.
    pub fn objects(&self) -> impl Iterator<Item = Object> {
        let cluster = self.cluster().cloned().map(Object::Cluster);
        let nodes = self.nodes().cloned().map(Object::Node);
        let services = self.services().cloned().map(Box::new).map(Object::Service);
        let tasks = self.tasks().cloned().map(Object::Task);
        let networks = self.networks().cloned().map(Object::Network);
        let files = self.files().cloned().map(Object::File);
        cluster
            .into_iter()
            .chain(nodes)
            .chain(services)
            .chain(tasks)
            .chain(networks)
            .chain(files)
            .chain(self.volumes().cloned().map(Object::Volume))
            .chain(self.bans().cloned().map(Object::Bans))
            .chain(self.users().cloned().map(Object::User))
            .chain(self.tables.releases.values().cloned().map(Object::Release))
            .chain(
                self.revisions()
                    .cloned()
                    .map(Box::new)
                    .map(Object::Revision),
            )
    }

    /// Applies the transaction in the Raft entry `index`: either all of its changes or none.
    pub fn apply(
        &mut self,
        index: u64,
        transaction: Transaction,
    ) -> Result<Vec<Event>, StoreError> {
        self.index = index;
        self.check(index, &transaction)?;
        let mut events = Vec::with_capacity(transaction.changes.len());
        for change in transaction.changes {
            let event = match change {
                Change::Put { object, .. } => Some(self.put(index, transaction.now, object)),
                Change::Advance { id, progress, .. } => {
                    let task = self.task(&id).cloned();
                    let task = task.map(|task| Object::Task(task.with_progress(progress)));
                    task.map(|task| self.put(index, transaction.now, task))
                }
                Change::Remove { id, .. } => self.tables.remove(&id).map(Event::Removed),
            };
            events.extend(event);
        }
        for event in &events {
            self.remember(index, event);
        }
        Ok(events)
    }

    fn put(&mut self, index: u64, now: crate::time::Timestamp, mut object: Object) -> Event {
        let old = self.tables.remove(&object.id());
        let created_at = old.as_ref().map_or(now, |old| old.meta().created_at);
        *object.meta_mut() = Meta {
            version: Version(index),
            created_at,
            updated_at: now,
            ..object.meta()
        };
        self.tables.insert(object.clone());
        match old {
            Some(old) => Event::Updated { old, new: object },
            None => Event::Created(object),
        }
    }

    /// Checks the expected versions and the names, counting the transaction's own earlier changes.
    /// The networks and ports that services need are looked up in the store as it was before the
    /// transaction.
    fn check(&self, index: u64, transaction: &Transaction) -> Result<(), StoreError> {
        let mut seen: BTreeMap<ObjectId, Version> = BTreeMap::new();
        for change in &transaction.changes {
            let (id, expect, after) = match change {
                Change::Put { object, expect } => {
                    self.check_name(object, transaction, &seen)?;
                    references::check_put(self, transaction, object)?;
                    (object.id(), *expect, Version(index))
                }
                Change::Advance { id, expect, .. } => {
                    (ObjectId::Task(id.clone()), *expect, Version(index))
                }
                Change::Remove { id, expect } => {
                    references::check_remove(self, id)?;
                    (id.clone(), *expect, Version(0))
                }
            };
            let found = seen
                .get(&id)
                .copied()
                .unwrap_or_else(|| self.version(&id).unwrap_or_default());
            if let Some(expected) = expect
                && expected != found
            {
                return Err(StoreError::Stale {
                    id,
                    expected,
                    found,
                });
            }
            seen.insert(id, after);
        }
        references::check_managers(self, transaction)
    }

    /// Fails if the name of a service, network, secret or config is taken, or if there is another
    /// cluster.
    fn check_name(
        &self,
        object: &Object,
        transaction: &Transaction,
        seen: &BTreeMap<ObjectId, Version>,
    ) -> Result<(), StoreError> {
        let (kind, name, holder) = match object {
            Object::Service(service) => {
                let name = &service.spec.annotations.name;
                (Kind::Service, name, self.service_named(name))
            }
            Object::Network(network) => {
                let name = &network.spec.annotations.name;
                (Kind::Network, name, self.network_named(name))
            }
            Object::File(file) if file.retired => return Ok(()),
            Object::File(file) => {
                let name = &file.spec.annotations.name;
                (
                    Kind::File(file.kind),
                    name,
                    self.file_named(file.kind, name),
                )
            }
            Object::Cluster(cluster) => return self.check_only_cluster(&cluster.id),
            Object::Node(_)
            | Object::Task(_)
            | Object::Volume(_)
            | Object::Bans(_)
            | Object::User(_)
            | Object::Release(_)
            | Object::Revision(_) => {
                return Ok(());
            }
        };
        let free = |holder: &ObjectId| {
            *holder == object.id()
                || seen.get(holder) == Some(&Version(0)) // the transaction removes it
                || file_versions::retires(transaction, holder)
        };
        if holder.as_ref().is_none_or(free) {
            return Ok(());
        }
        let name = name.clone();
        Err(StoreError::NameTaken { kind, name })
    }

    fn service_named(&self, name: &str) -> Option<ObjectId> {
        let holder = self.service_by_name(name)?;
        Some(ObjectId::Service(holder.id.clone()))
    }

    fn network_named(&self, name: &str) -> Option<ObjectId> {
        let holder = self.network_by_name(name)?;
        Some(ObjectId::Network(holder.id.clone()))
    }

    fn file_named(&self, kind: FileKind, name: &str) -> Option<ObjectId> {
        let holder = self.file_by_name(kind, name)?;
        Some(ObjectId::File(kind, holder.id.clone()))
    }

    fn check_only_cluster(&self, id: &ClusterId) -> Result<(), StoreError> {
        match self.cluster() {
            Some(found) if found.id != *id => Err(StoreError::SecondCluster {
                found: found.id.clone(),
            }),
            Some(_) | None => Ok(()),
        }
    }

    fn remember(&mut self, index: u64, event: &Event) {
        let object = match event {
            Event::Created(object)
            | Event::Updated { new: object, .. }
            | Event::Removed(object) => object,
        };
        let (service, node, slot) = match object {
            Object::Task(task) => (
                Some(task.service.clone()),
                Some(task.node.clone()).filter(|node| !node.is_empty()),
                task.slot,
            ),
            Object::Cluster(_)
            | Object::Node(_)
            | Object::Service(_)
            | Object::Network(_)
            | Object::File(_)
            | Object::Volume(_)
            | Object::Bans(_)
            | Object::User(_)
            | Object::Release(_)
            | Object::Revision(_) => (None, None, 0),
        };
        // Room is made first, or the ring would double and use all of its memory in turn.
        if self.recent.len() >= RECENT_CHANGES
            && let Some(oldest) = self.recent.pop_front()
        {
            self.forgotten = oldest.index;
        }
        self.recent.push_back(Touched {
            index,
            id: object.id(),
            service,
            node,
            slot,
        });
    }

    /// The objects that changed after the entry `index`. `None` if the list does not reach back
    /// that far; then every object has to be examined.
    pub fn changes_since(&self, index: u64) -> Option<impl Iterator<Item = &Touched>> {
        let newer = self
            .recent
            .partition_point(|touched| touched.index <= index);
        (index >= self.forgotten).then(|| self.recent.range(newer..))
    }

    /// Index of the last Raft entry that was applied.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The version of an object, if it exists.
    pub fn version(&self, id: &ObjectId) -> Option<Version> {
        let meta = match id {
            ObjectId::Cluster(id) => self.cluster().filter(|cluster| cluster.id == *id)?.meta,
            ObjectId::Node(id) => self.node(id)?.meta,
            ObjectId::Service(id) => self.service(id)?.meta,
            ObjectId::Task(id) => self.task(id)?.meta,
            ObjectId::Network(id) => self.network(id)?.meta,
            ObjectId::File(kind, id) => self.file(*kind, id)?.meta,
            ObjectId::Volume(name) => self.volume(name)?.meta,
            ObjectId::Bans(number) => self.ban_shard(*number)?.meta,
            ObjectId::User(name) => self.user(name)?.meta,
            ObjectId::Release(id) => self.tables.releases.get(&**id)?.meta,
            ObjectId::Revision(id) => self.tables.revisions.get(&**id)?.meta,
        };
        Some(meta.version)
    }

    /// A copy of an object of any kind.
    pub fn get(&self, id: &ObjectId) -> Option<Object> {
        self.tables.get(id)
    }

    /// The cluster, if it has been created.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.tables.cluster.as_ref()
    }

    /// A node.
    pub fn node(&self, id: &NodeId) -> Option<&Node> {
        self.tables.nodes.get(id)
    }

    /// All nodes, ordered by identifier.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Node> {
        self.tables.nodes.values()
    }

    /// The nodes that are recorded as members of Raft, ordered by identifier.
    pub fn members(&self) -> impl Iterator<Item = &Node> {
        self.tables.members()
    }

    /// A service.
    pub fn service(&self, id: &ServiceId) -> Option<&Service> {
        self.tables.services.get(id)
    }

    /// The service with exactly this name.
    pub fn service_by_name(&self, name: &str) -> Option<&Service> {
        self.tables.service_by_name(name)
    }

    /// All services, ordered by identifier.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.tables.services.values()
    }

    /// Services whose specification refers to the network.
    pub fn services_of_network(&self, id: &NetworkId) -> impl Iterator<Item = &Service> {
        self.tables.services_of_network(id)
    }

    /// Services that publish ports through the routing mesh.
    pub fn published_services(&self) -> impl Iterator<Item = &Service> {
        let ids = self.tables.published_services();
        ids.into_iter()
            .filter_map(|id| self.tables.services.get(id))
    }

    /// A task.
    pub fn task(&self, id: &TaskId) -> Option<&Task> {
        self.tables.tasks.get(id)
    }

    /// All tasks, ordered by identifier.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tables.tasks.values()
    }

    /// The tasks of a service, including ended ones.
    pub fn tasks_of_service(&self, id: &ServiceId) -> impl Iterator<Item = &Task> {
        self.tables.tasks_of_service(id)
    }

    /// The tasks placed on a node, including ended ones.
    pub fn tasks_of_node(&self, id: &NodeId) -> impl Iterator<Item = &Task> {
        self.tables.tasks_of_node(id)
    }

    /// Services that have tasks, including services that have been removed.
    pub fn services_with_tasks(&self) -> impl Iterator<Item = &ServiceId> {
        self.tables.services_with_tasks()
    }

    /// A network.
    pub fn network(&self, id: &NetworkId) -> Option<&Network> {
        self.tables.networks.get(id)
    }

    /// The network with exactly this name.
    pub fn network_by_name(&self, name: &str) -> Option<&Network> {
        self.tables.network_by_name(name)
    }

    /// All networks, ordered by identifier.
    pub fn networks(&self) -> impl Iterator<Item = &Network> {
        self.tables.networks.values()
    }

    /// The network of the routing mesh.
    pub fn ingress_network(&self) -> Option<&Network> {
        self.networks().find(|network| network.spec.ingress)
    }

    /// A secret or config.
    pub fn file(&self, kind: FileKind, id: &FileId) -> Option<&StoredFile> {
        self.tables.file(kind, id)
    }

    /// The current version of the secret or config with exactly this name.
    pub fn file_by_name(&self, kind: FileKind, name: &str) -> Option<&StoredFile> {
        self.tables.file_by_name(kind, name)
    }

    /// All secrets, then all configs, ordered by identifier, including retired versions.
    pub fn files(&self) -> impl Iterator<Item = &StoredFile> {
        self.tables.files.values()
    }

    /// The home of a volume.
    pub fn volume(&self, name: &str) -> Option<&Volume> {
        self.tables.volumes.get(name)
    }

    /// The homes of all volumes, ordered by name.
    pub fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.tables.volumes.values()
    }

    /// The volumes that a node has a part in, see [`Volume::nodes`].
    pub fn volumes_of_node(&self, id: &NodeId) -> impl Iterator<Item = &Volume> + use<'_> {
        self.tables.volumes_of_node(id)
    }

    /// A shard of the bans.
    pub fn ban_shard(&self, number: u8) -> Option<&BanShard> {
        self.tables.bans.get(&number)
    }

    /// The shards of the bans that were ever written.
    pub fn bans(&self) -> impl Iterator<Item = &BanShard> {
        self.tables.bans.values()
    }

    /// The user with exactly this name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.tables.users.get(name)
    }

    /// All users, ordered by name.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.tables.users.values()
    }

    /// The addresses in use on a network, with the objects that have them: live tasks, services
    /// (virtual IPs) and nodes, also for their standalone containers.
    pub fn address_holders(
        &self,
        network: &NetworkId,
    ) -> impl Iterator<Item = (Ipv4Addr, &ObjectId)> {
        self.tables.holders(network)
    }

    /// The nodes with an address on a network: their own, an assigned task's or a standalone
    /// container's.
    pub fn nodes_on(&self, network: &NetworkId) -> BTreeSet<&NodeId> {
        let nodes = self
            .address_holders(network)
            .filter_map(|(_, holder)| match holder {
                ObjectId::Task(id) => {
                    let task = self.task(id)?;
                    (task.status.state >= TaskState::Assigned).then_some(&task.node)
                }
                ObjectId::Node(id) => Some(id),
                ObjectId::Cluster(_)
                | ObjectId::Service(_)
                | ObjectId::Network(_)
                | ObjectId::File(..)
                | ObjectId::Volume(_)
                | ObjectId::Bans(_)
                | ObjectId::User(_)
                | ObjectId::Release(_)
                | ObjectId::Revision(_) => None,
            });
        nodes.collect()
    }

    /// The service that publishes the port through the routing mesh.
    pub fn port_holder(&self, protocol: Protocol, port: u16) -> Option<&Service> {
        let id = self.tables.port_holder(protocol, port)?;
        self.service(id)
    }

    pub fn tables(&self) -> &Tables {
        &self.tables
    }
}
