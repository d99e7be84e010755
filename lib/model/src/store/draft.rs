//! Uncommitted changes on top of the store. Each phase of a leader step reads what the earlier
//! phases decided. The result becomes one transaction, and each of its writes names the version
//! that was read.
//!
//! A draft holds only objects that differ from the stored ones. So a full draft is never an empty
//! transaction, and a loop that stops at a full draft gets further in the next one.

use alloc::{boxed::Box, collections::BTreeSet, string::String, vec::Vec};
use core::net::Ipv4Addr;

use super::{
    Change, Conflict, Object, ObjectId, Store, Tables, Transaction, check_references, size_of,
};
use crate::{
    id::{FileId, NetworkId, NodeId, ServiceId, TaskId},
    time::Timestamp,
    types::{
        Cluster, Condition, Decision, FeatureLevel, FileKind, Network, Node, Protocol, Service,
        ServiceSpec, StoredFile, Task, TaskState, Version, Volume,
    },
};

/// The size at which a transaction takes no further objects, so that the size of a Raft entry does
/// not depend on the size of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Number of objects, at least 1. Each node gets a delta for every transaction with a task for
    /// it, so a service of many tasks is placed faster in few transactions.
    pub objects: usize,
    /// Approximate bytes, at least 1. A Raft entry must fit into one message between managers, and
    /// each task contains a copy of its service's specification.
    pub bytes: usize,
}

impl Default for Capacity {
    fn default() -> Self {
        Self {
            objects: 4000,
            bytes: 4 * 1024 * 1024,
        }
    }
}

/// From this level on, every manager knows [`Change::Advance`].
const ADVANCE: FeatureLevel = FeatureLevel(2);

/// The store with uncommitted changes on top.
#[derive(Debug)]
pub struct Draft<'a> {
    base: &'a Store,
    over: Tables,
    removed_tasks: BTreeSet<TaskId>,
    removed_volumes: BTreeSet<String>,
    /// Approximate size in bytes of the objects in `over`.
    bytes: usize,
    capacity: Capacity,
    writes: u64,
    now: Timestamp,
}

impl<'a> Draft<'a> {
    pub fn new(base: &'a Store, now: Timestamp) -> Self {
        Self::with_capacity(base, now, Capacity::default())
    }

    pub fn with_capacity(base: &'a Store, now: Timestamp, capacity: Capacity) -> Self {
        Self {
            base,
            over: Tables::default(),
            removed_tasks: BTreeSet::new(),
            removed_volumes: BTreeSet::new(),
            bytes: 0,
            capacity,
            writes: 0,
            now,
        }
    }

    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// The store below, without the draft's changes.
    pub fn base(&self) -> &'a Store {
        self.base
    }

    /// The index of the store below.
    pub fn index(&self) -> u64 {
        self.base.index()
    }

    pub fn capacity(&self) -> Capacity {
        self.capacity
    }

    /// A number that grows whenever the draft gets a change.
    pub fn writes(&self) -> u64 {
        self.writes
    }

    /// Whether further changes have to wait for the next transaction.
    pub fn is_full(&self) -> bool {
        let over = &self.over;
        let touched = over.nodes.len()
            + over.services.len()
            + over.tasks.len()
            + over.networks.len()
            + over.volumes.len()
            + self.removed_volumes.len()
            + self.removed_tasks.len();
        touched >= self.capacity.objects || self.bytes >= self.capacity.bytes
    }

    /// Whether a task may be changed: the draft is not full, or already contains the task. The
    /// tasks of a full draft may grow by half its capacity, as they get their service's ports.
    pub fn may_touch(&self, id: &TaskId) -> bool {
        let may_grow = self.bytes.saturating_sub(self.capacity.bytes) < self.capacity.bytes / 2;
        !self.is_full() || (may_grow && self.over.tasks.contains_key(id))
    }

    /// Tasks that the draft changes or adds.
    pub fn touched_tasks(&self) -> impl Iterator<Item = &Task> {
        self.over.tasks.values()
    }

    /// Those of them that belong to a service.
    pub fn touched_tasks_of(&self, id: &ServiceId) -> impl Iterator<Item = &Task> {
        self.over.tasks_of_service(id)
    }

    /// The wanted tasks of a service in the draft that are in this state.
    pub fn waiting(&self, id: &ServiceId, state: TaskState) -> impl Iterator<Item = TaskId> {
        self.touched_tasks_of(id)
            .filter(move |task| task.status.state == state && task.is_wanted())
            .map(|task| task.id.clone())
    }

    pub fn cluster(&self) -> Option<&Cluster> {
        self.over.cluster.as_ref().or_else(|| self.base.cluster())
    }

    pub fn node(&self, id: &NodeId) -> Option<&Node> {
        self.over.nodes.get(id).or_else(|| self.base.node(id))
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.base
            .nodes()
            .map(|node| self.over.nodes.get(&node.id).unwrap_or(node))
    }

    pub fn service(&self, id: &ServiceId) -> Option<&Service> {
        self.over.services.get(id).or_else(|| self.base.service(id))
    }

    pub fn service_by_name(&self, name: &str) -> Option<&Service> {
        self.service(&self.base.service_by_name(name)?.id)
    }

    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.base
            .services()
            .map(|service| self.over.services.get(&service.id).unwrap_or(service))
    }

    /// Whether a service may have this specification. Both the stored objects and the draft must
    /// permit it, because the store checks the transaction against the stored ones.
    pub fn check_references(&self, spec: &ServiceSpec, own: &ServiceId) -> Result<(), Conflict> {
        let (cluster, labels) = (self.base.cluster(), &spec.annotations);
        super::check_start_cycles(cluster, |name| self.base.service_by_name(name), labels)?;
        super::check_start_cycles(cluster, |name| self.service_by_name(name), labels)?;
        check_references(self.base, spec, Some(own))?;
        check_references(self, spec, Some(own))
    }

    pub fn network(&self, id: &NetworkId) -> Option<&Network> {
        self.over.networks.get(id).or_else(|| self.base.network(id))
    }

    pub fn networks(&self) -> impl Iterator<Item = &Network> {
        self.base
            .networks()
            .map(|network| self.over.networks.get(&network.id).unwrap_or(network))
    }

    pub fn file(&self, kind: FileKind, id: &FileId) -> Option<&StoredFile> {
        self.base.file(kind, id)
    }

    pub fn ingress_network(&self) -> Option<&Network> {
        self.networks().find(|network| network.spec.ingress)
    }

    /// See [`Store::nodes_on`]. The draft's changes do not count.
    pub fn nodes_on(&self, network: &NetworkId) -> BTreeSet<&NodeId> {
        self.base.nodes_on(network)
    }

    pub fn task(&self, id: &TaskId) -> Option<&Task> {
        if self.removed_tasks.contains(id) {
            return None;
        }
        self.over.tasks.get(id).or_else(|| self.base.task(id))
    }

    /// The tasks of a service: first the stored ones that the draft does not change, then those in
    /// the draft.
    pub fn tasks_of_service(&self, id: &ServiceId) -> impl Iterator<Item = &Task> {
        let stored = self.base.tasks_of_service(id);
        stored
            .filter(|task| self.untouched(&task.id))
            .chain(self.over.tasks_of_service(id))
    }

    /// The tasks placed on a node.
    pub fn tasks_of_node(&self, id: &NodeId) -> impl Iterator<Item = &Task> {
        let stored = self.base.tasks_of_node(id);
        stored
            .filter(|task| self.untouched(&task.id))
            .chain(self.over.tasks_of_node(id))
    }

    pub fn volume(&self, name: &str) -> Option<&Volume> {
        let stored = || (self.base.volume(name)).filter(|_| !self.removed_volumes.contains(name));
        self.over.volumes.get(name).or_else(stored)
    }

    /// The stored volumes, then those that only the draft has.
    pub fn volumes(&self) -> impl Iterator<Item = &Volume> {
        let stored = self.base.volumes().filter_map(|it| self.volume(&it.name));
        let new = self.over.volumes.values();
        stored.chain(new.filter(|it| self.base.volume(&it.name).is_none()))
    }

    /// The tasks of a service that only the draft has.
    pub fn tasks_made_for(&self, id: &ServiceId) -> impl Iterator<Item = &Task> {
        self.over
            .tasks_of_service(id)
            .filter(|task| task.meta.version == Version(0))
    }

    /// The nodes that the draft changes.
    pub fn touched_nodes(&self) -> impl Iterator<Item = &Node> {
        self.over.nodes.values()
    }

    fn untouched(&self, id: &TaskId) -> bool {
        !self.removed_tasks.contains(id) && !self.over.tasks.contains_key(id)
    }

    /// Whether any object has the address, the draft's changes included.
    pub fn address_taken(&self, network: &NetworkId, address: Ipv4Addr) -> bool {
        if self.over.holder(network, address).is_some() {
            return true;
        }
        self.base
            .tables()
            .holder(network, address)
            .is_some_and(|holder| !self.touches(holder))
    }

    /// Whether a network has the VNI.
    pub fn vni_taken(&self, vni: u32) -> bool {
        let stored = self.base.tables().vni_holder(vni);
        self.over.vni_holder(vni).is_some()
            || stored.is_some_and(|holder| !self.over.networks.contains_key(holder))
    }

    /// Whether a service other than `but` publishes the port through the routing mesh.
    pub fn port_taken(&self, protocol: Protocol, port: u16, but: &ServiceId) -> bool {
        let drafted = self.over.port_holder(protocol, port);
        let stored = self.base.tables().port_holder(protocol, port);
        drafted.is_some_and(|holder| holder != but)
            || stored
                .is_some_and(|holder| holder != but && !self.over.services.contains_key(holder))
    }

    fn touches(&self, id: &ObjectId) -> bool {
        match id {
            ObjectId::Cluster(_) => self.over.cluster.is_some(),
            ObjectId::Node(id) => self.over.nodes.contains_key(id),
            ObjectId::Service(id) => self.over.services.contains_key(id),
            ObjectId::Task(id) => !self.untouched(id),
            ObjectId::Network(id) => self.over.networks.contains_key(id),
            // Only users change these.
            ObjectId::File(..)
            | ObjectId::Bans(_)
            | ObjectId::User(_)
            | ObjectId::Release(_)
            | ObjectId::Revision(_) => false,
            ObjectId::Volume(name) => self.over.volumes.contains_key(name),
        }
    }

    fn put(&mut self, object: Object) {
        self.discard(&object.id());
        if !self.is_stored(&object) {
            self.writes += 1;
            self.bytes = self.bytes.saturating_add(size_of(&object));
            self.over.insert(object);
        }
    }

    /// Forgets the draft's change of an object.
    fn discard(&mut self, id: &ObjectId) {
        if let Some(replaced) = self.over.remove(id) {
            self.bytes = self.bytes.saturating_sub(size_of(&replaced));
        }
    }

    fn is_stored(&self, object: &Object) -> bool {
        let base = self.base;
        match object {
            Object::Cluster(cluster) => base.cluster() == Some(cluster),
            Object::Node(node) => base.node(&node.id) == Some(node),
            Object::Service(service) => base.service(&service.id) == Some(service),
            Object::Task(task) => base.task(&task.id) == Some(task),
            Object::Network(network) => base.network(&network.id) == Some(network),
            Object::File(file) => base.file(file.kind, &file.id) == Some(file),
            Object::Volume(volume) => base.volume(&volume.name) == Some(volume),
            Object::Bans(shard) => base.ban_shard(shard.number) == Some(shard),
            Object::User(user) => base.user(&user.spec.name) == Some(user),
            Object::Release(_) | Object::Revision(_) => {
                base.get(&object.id()).as_ref() == Some(object)
            }
        }
    }

    pub fn put_cluster(&mut self, cluster: Cluster) {
        self.put(Object::Cluster(cluster));
    }

    pub fn put_node(&mut self, node: Node) {
        self.put(Object::Node(node));
    }

    pub fn put_service(&mut self, service: Service) {
        self.put(Object::Service(Box::new(service)));
    }

    /// Records a decision about a service, see [`Service::decide`]. A reason that stands can be
    /// given again later, so it is left out if there is no room.
    pub fn decide(&mut self, id: &ServiceId, decision: Decision) -> bool {
        let waits = decision.stands() && self.is_full() && !self.over.services.contains_key(id);
        let service = self.service(id);
        let service = service.filter(|it| !waits && !it.already_stands(&decision));
        let Some(mut service) = service.cloned() else {
            return false;
        };
        service.decide(self.now, decision);
        self.put_service(service);
        true
    }

    /// Records a decision only if it ends a reason of its controller that stands.
    pub fn settle(&mut self, id: &ServiceId, decision: Decision) -> bool {
        (self.service(id)).is_some_and(|it| it.is_settled_by(&decision))
            && self.decide(id, decision)
    }

    pub fn put_network(&mut self, network: Network) {
        self.put(Object::Network(network));
    }

    pub fn put_volume(&mut self, volume: Volume) {
        self.removed_volumes.remove(&volume.name);
        if self.volume(&volume.name) != Some(&volume) {
            self.put(Object::Volume(volume));
        }
    }

    pub fn remove_volume(&mut self, name: &str) {
        self.discard(&ObjectId::Volume(name.into()));
        if self.base.volume(name).is_some() {
            self.writes += 1;
            self.removed_volumes.insert(name.into());
        }
    }

    /// Stores a task. A new task gets its creation time now, because later phases of the step read
    /// it.
    pub fn put_task(&mut self, mut task: Task) {
        if task.meta.version == Version(0) {
            task.meta.created_at = self.now;
        }
        self.put(Object::Task(task));
    }

    /// Changes a task, if it exists.
    pub fn edit_task(&mut self, id: &TaskId, edit: impl FnOnce(&mut Task)) {
        if let Some(mut task) = self.task(id).cloned() {
            edit(&mut task);
            self.put_task(task);
        }
    }

    /// Writes into a task's status why it waits, if there is room.
    pub fn explain_task(&mut self, id: &TaskId, reason: &Condition) {
        let task = self.task(id).filter(|task| task.status.err != reason.text);
        if let Some(task) = task.filter(|_| self.may_touch(id)) {
            let known = task.status.condition(reason.kind);
            let since = known.map_or(self.now, |it| it.since);
            let reason = Condition {
                since,
                ..reason.clone()
            };
            self.edit_task(id, |task| task.status.set_conditions([reason]));
        }
    }

    pub fn remove_task(&mut self, id: &TaskId) {
        self.discard(&ObjectId::Task(id.clone()));
        if self.base.task(id).is_some() {
            self.writes += 1;
            self.removed_tasks.insert(id.clone());
        }
    }

    /// The transaction that commits the draft. It is empty if the draft changes nothing.
    pub fn into_transaction(self) -> Transaction {
        let mut changes = Vec::new();
        for id in self.removed_tasks {
            if let Some(task) = self.base.task(&id) {
                changes.push(Change::Remove {
                    id: ObjectId::Task(id),
                    expect: Some(task.meta.version),
                });
            }
        }
        changes.extend(self.removed_volumes.into_iter().map(|name| Change::Remove {
            expect: self.base.volume(&name).map(|volume| volume.meta.version),
            id: ObjectId::Volume(name),
        }));
        let objects = self.over.into_objects();
        let level = self.base.cluster().map(|found| found.feature_level);
        let short = level.is_some_and(|level| level >= ADVANCE);
        changes.extend(objects.map(|object| change(self.base, object, short)));
        Transaction {
            changes,
            ..Transaction::new(self.now)
        }
    }
}

/// The change that leads to this object. With `short` the specification of a task is not repeated.
fn change(base: &Store, object: Object, short: bool) -> Change {
    let stored = base.get(&object.id());
    let expect = stored.as_ref().map(|stored| stored.meta().version);
    if let (Object::Task(task), Some(Object::Task(stored))) = (&object, stored)
        && short
    {
        let progress = task.progress();
        if stored.with_progress(progress.clone()) == *task {
            return Change::Advance {
                id: task.id.clone(),
                progress,
                expect,
            };
        }
    }
    Change::Put {
        object,
        expect: Some(expect.unwrap_or_default()),
    }
}
