//! The tables of objects and their secondary indexes. Only inserting and removing an object change
//! the indexes. The allocator reads the indexes of addresses, VNIs and ports to find free ones, so
//! an address is free exactly when no live object has it.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
};
use core::{net::Ipv4Addr, ops::Bound};

use super::{Object, ObjectId, table::Table};
use crate::{
    id::{FileId, NetworkId, NodeId, ServiceId, TaskId},
    types::{
        Attachment, BanShard, Cluster, FileKind, Network, Node, Protocol, PublishMode, Release,
        ReleaseId, Revision, Service, StoredFile, Task, User, Volume,
    },
};

/// All objects with their indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables {
    pub cluster: Option<Cluster>,
    pub nodes: Table<NodeId, Node>,
    pub services: Table<ServiceId, Service>,
    pub tasks: Table<TaskId, Task>,
    pub networks: Table<NetworkId, Network>,
    pub files: Table<(FileKind, FileId), StoredFile>,
    pub volumes: Table<String, Volume>,
    pub bans: Table<u8, BanShard>,
    pub users: Table<String, User>,
    pub releases: Table<ReleaseId, Release>,
    pub revisions: Table<(ReleaseId, String), Revision>,
    indexes: Indexes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Indexes {
    /// Nodes that are recorded as members of Raft.
    members: BTreeSet<NodeId>,
    /// These two share the tasks with the table, so that reading those of a large service takes no
    /// look-up for each.
    tasks_by_service: BTreeMap<ServiceId, Table<TaskId, Task>>,
    tasks_by_node: BTreeMap<NodeId, Table<TaskId, Task>>,
    services_by_name: BTreeMap<String, ServiceId>,
    services_by_network: BTreeMap<NetworkId, BTreeSet<ServiceId>>,
    networks_by_name: BTreeMap<String, NetworkId>,
    files_by_name: BTreeMap<(FileKind, String), FileId>,
    volumes_by_node: BTreeMap<NodeId, BTreeSet<String>>,
    addresses: BTreeMap<(NetworkId, Ipv4Addr), ObjectId>,
    vnis: BTreeMap<u32, NetworkId>,
    ports: BTreeMap<(Protocol, u16), ServiceId>,
}

impl Tables {
    /// Stores an object and returns the one it replaces.
    pub fn insert(&mut self, object: Object) -> Option<Object> {
        let old = self.remove(&object.id());
        self.indexes.add(&object);
        match object {
            Object::Cluster(object) => self.cluster = Some(object),
            Object::Node(object) => self.nodes.insert(object.id.clone(), object),
            Object::Service(object) => self.services.insert(object.id.clone(), *object),
            Object::Task(object) => self.insert_task(Arc::new(object)),
            Object::Network(object) => self.networks.insert(object.id.clone(), object),
            Object::File(object) => {
                self.files.insert((object.kind, object.id.clone()), object);
            }
            Object::Volume(object) => self.volumes.insert(object.name.clone(), object),
            Object::Bans(object) => self.bans.insert(object.number, object),
            Object::User(object) => self.users.insert(object.spec.name.clone(), object),
            Object::Release(object) => self.releases.insert(object.id.clone(), object),
            Object::Revision(object) => {
                let key = (object.release.clone(), object.service.clone());
                self.revisions.insert(key, *object);
            }
        }
        old
    }

    /// Removes an object and returns it.
    pub fn remove(&mut self, id: &ObjectId) -> Option<Object> {
        let old = match id {
            ObjectId::Cluster(id) => self
                .cluster
                .take_if(|cluster| cluster.id == *id)
                .map(Object::Cluster),
            ObjectId::Node(id) => self.nodes.remove(id).map(Object::Node),
            ObjectId::Service(id) => self.services.remove(id).map(Box::new).map(Object::Service),
            ObjectId::Task(id) => self.remove_task(id).map(Object::Task),
            ObjectId::Network(id) => self.networks.remove(id).map(Object::Network),
            ObjectId::File(kind, id) => self.files.remove(&(*kind, id.clone())).map(Object::File),
            ObjectId::Volume(name) => self.volumes.remove(name).map(Object::Volume),
            ObjectId::Bans(number) => self.bans.remove(number).map(Object::Bans),
            ObjectId::User(name) => self.users.remove(name).map(Object::User),
            ObjectId::Release(id) => self.releases.remove(id).map(Object::Release),
            ObjectId::Revision(id) => self
                .revisions
                .remove(id)
                .map(Box::new)
                .map(Object::Revision),
        };
        if let Some(old) = &old {
            self.indexes.remove(old);
        }
        old
    }

    fn insert_task(&mut self, task: Arc<Task>) {
        let of_service = self.indexes.tasks_by_service.entry(task.service.clone());
        of_service
            .or_default()
            .insert(task.id.clone(), Arc::clone(&task));
        if !task.node.is_empty() {
            let of_node = self.indexes.tasks_by_node.entry(task.node.clone());
            of_node
                .or_default()
                .insert(task.id.clone(), Arc::clone(&task));
        }
        self.tasks.insert(task.id.clone(), task);
    }

    fn remove_task(&mut self, id: &TaskId) -> Option<Task> {
        let task = self.tasks.get(id)?;
        release(&mut self.indexes.tasks_by_service, &task.service, id);
        release(&mut self.indexes.tasks_by_node, &task.node, id);
        self.tasks.remove(id)
    }

    /// All objects but secrets, configs, bans, users and histories, those first that others refer to.
    pub(crate) fn into_objects(self) -> impl Iterator<Item = Object> {
        let cluster = self.cluster.into_iter().map(Object::Cluster);
        cluster
            .chain(self.networks.into_values().map(Object::Network))
            .chain(self.nodes.into_values().map(Object::Node))
            .chain(
                self.services
                    .into_values()
                    .map(Box::new)
                    .map(Object::Service),
            )
            .chain(self.volumes.into_values().map(Object::Volume))
            .chain(self.tasks.into_values().map(Object::Task))
    }

    pub fn get(&self, id: &ObjectId) -> Option<Object> {
        match id {
            ObjectId::Cluster(id) => self
                .cluster
                .as_ref()
                .filter(|cluster| cluster.id == *id)
                .cloned()
                .map(Object::Cluster),
            ObjectId::Node(id) => self.nodes.get(id).cloned().map(Object::Node),
            ObjectId::Service(id) => self
                .services
                .get(id)
                .cloned()
                .map(Box::new)
                .map(Object::Service),
            ObjectId::Task(id) => self.tasks.get(id).cloned().map(Object::Task),
            ObjectId::Network(id) => self.networks.get(id).cloned().map(Object::Network),
            ObjectId::File(kind, id) => self.file(*kind, id).cloned().map(Object::File),
            ObjectId::Volume(name) => self.volumes.get(name).cloned().map(Object::Volume),
            ObjectId::Bans(number) => self.bans.get(number).cloned().map(Object::Bans),
            ObjectId::User(name) => self.users.get(name).cloned().map(Object::User),
            ObjectId::Release(id) => self.releases.get(&**id).cloned().map(Object::Release),
            ObjectId::Revision(id) => {
                let revision = self.revisions.get(&**id).cloned();
                revision.map(Box::new).map(Object::Revision)
            }
        }
    }

    pub fn members(&self) -> impl Iterator<Item = &Node> {
        self.indexes
            .members
            .iter()
            .filter_map(|id| self.nodes.get(id))
    }

    pub fn tasks_of_service(&self, id: &ServiceId) -> impl Iterator<Item = &Task> {
        self.indexes
            .tasks_by_service
            .get(id)
            .into_iter()
            .flat_map(Table::values)
    }

    pub fn tasks_of_node(&self, id: &NodeId) -> impl Iterator<Item = &Task> {
        self.indexes
            .tasks_by_node
            .get(id)
            .into_iter()
            .flat_map(Table::values)
    }

    pub fn volumes_of_node(&self, id: &NodeId) -> impl Iterator<Item = &Volume> + use<'_> {
        let names = self.indexes.volumes_by_node.get(id).into_iter().flatten();
        names.filter_map(|name| self.volumes.get(name))
    }

    pub fn services_with_tasks(&self) -> impl Iterator<Item = &ServiceId> {
        self.indexes.tasks_by_service.keys()
    }

    pub fn service_by_name(&self, name: &str) -> Option<&Service> {
        let id = self.indexes.services_by_name.get(name)?;
        self.services.get(id)
    }

    pub fn services_of_network(&self, id: &NetworkId) -> impl Iterator<Item = &Service> {
        let ids = self.indexes.services_by_network.get(id);
        ids.into_iter()
            .flatten()
            .filter_map(|id| self.services.get(id))
    }

    pub fn network_by_name(&self, name: &str) -> Option<&Network> {
        let id = self.indexes.networks_by_name.get(name)?;
        self.networks.get(id)
    }

    pub fn file_by_name(&self, kind: FileKind, name: &str) -> Option<&StoredFile> {
        let key = (kind, String::from(name));
        let id = self.indexes.files_by_name.get(&key)?;
        self.file(kind, id)
    }

    pub fn file(&self, kind: FileKind, id: &FileId) -> Option<&StoredFile> {
        self.files.get(&(kind, id.clone()))
    }

    /// The object that has the address.
    pub fn holder(&self, network: &NetworkId, address: Ipv4Addr) -> Option<&ObjectId> {
        self.indexes.addresses.get(&(network.clone(), address))
    }

    /// All addresses in use on a network with the objects that have them, in address order.
    pub fn holders(&self, network: &NetworkId) -> impl Iterator<Item = (Ipv4Addr, &ObjectId)> {
        let from = Bound::Included((network.clone(), Ipv4Addr::UNSPECIFIED));
        let to = Bound::Included((network.clone(), Ipv4Addr::BROADCAST));
        let range = self.indexes.addresses.range((from, to));
        range.map(|((_, address), holder)| (*address, holder))
    }

    pub(crate) fn vni_holder(&self, vni: u32) -> Option<&NetworkId> {
        self.indexes.vnis.get(&vni)
    }

    pub fn port_holder(&self, protocol: Protocol, port: u16) -> Option<&ServiceId> {
        self.indexes.ports.get(&(protocol, port))
    }

    /// Services that publish at least one port through the routing mesh.
    pub(crate) fn published_services(&self) -> BTreeSet<&ServiceId> {
        self.indexes.ports.values().collect()
    }
}

impl Indexes {
    fn add(&mut self, object: &Object) {
        match object {
            Object::Cluster(_)
            | Object::Bans(_)
            | Object::User(_)
            | Object::Release(_)
            | Object::Revision(_) => {}
            Object::Node(node) => {
                if node.manager.is_some() {
                    self.members.insert(node.id.clone());
                }
                self.add_addresses(object, node.attachments());
            }
            Object::Service(service) => self.add_service(object, service),
            Object::Task(task) => self.add_task(object, task),
            Object::Network(network) => self.add_network(network),
            Object::File(file) => {
                if !file.retired {
                    let key = (file.kind, file.spec.annotations.name.clone());
                    self.files_by_name.insert(key, file.id.clone());
                }
            }
            Object::Volume(volume) => {
                for node in volume.nodes() {
                    let names = self.volumes_by_node.entry(node.clone()).or_default();
                    names.insert(volume.name.clone());
                }
            }
        }
    }

    fn remove(&mut self, object: &Object) {
        match object {
            Object::Cluster(_)
            | Object::Bans(_)
            | Object::User(_)
            | Object::Release(_)
            | Object::Revision(_) => {}
            Object::Node(node) => {
                self.members.remove(&node.id);
                self.remove_addresses(object, node.attachments());
            }
            Object::Service(service) => self.remove_service(object, service),
            Object::Task(task) => self.remove_addresses(object, &task.attachments),
            Object::Network(network) => self.remove_network(network),
            Object::File(file) => {
                let key = (file.kind, file.spec.annotations.name.clone());
                if self.files_by_name.get(&key) == Some(&file.id) {
                    self.files_by_name.remove(&key);
                }
            }
            Object::Volume(volume) => self.remove_volume(volume),
        }
    }

    fn remove_volume(&mut self, volume: &Volume) {
        for node in volume.nodes() {
            if let Some(names) = self.volumes_by_node.get_mut(node) {
                names.remove(&volume.name);
                if names.is_empty() {
                    self.volumes_by_node.remove(node);
                }
            }
        }
    }

    fn add_service(&mut self, object: &Object, service: &Service) {
        let name = service.spec.annotations.name.clone();
        self.services_by_name.insert(name, service.id.clone());
        for attachment in &service.spec.task.networks {
            let set = self.services_by_network.entry(attachment.network.clone());
            set.or_default().insert(service.id.clone());
        }
        let Some(endpoint) = &service.endpoint else {
            return;
        };
        self.add_addresses(object, &endpoint.virtual_ips);
        for port in &endpoint.ports {
            if port.publish_mode == PublishMode::Ingress {
                self.ports
                    .insert((port.protocol, port.published_port), service.id.clone());
            }
        }
    }

    fn remove_service(&mut self, object: &Object, service: &Service) {
        let name = service.spec.annotations.name.as_str();
        if self.services_by_name.get(name) == Some(&service.id) {
            self.services_by_name.remove(name);
        }
        for attachment in &service.spec.task.networks {
            drop_member(
                &mut self.services_by_network,
                &attachment.network,
                &service.id,
            );
        }
        let Some(endpoint) = &service.endpoint else {
            return;
        };
        self.remove_addresses(object, &endpoint.virtual_ips);
        for port in &endpoint.ports {
            let key = (port.protocol, port.published_port);
            if self.ports.get(&key) == Some(&service.id) {
                self.ports.remove(&key);
            }
        }
    }

    fn add_task(&mut self, object: &Object, task: &Task) {
        // An ended task keeps its attachments for display, but its addresses are free.
        if !task.status.state.is_terminal() {
            self.add_addresses(object, &task.attachments);
        }
    }

    fn add_network(&mut self, network: &Network) {
        let name = network.spec.annotations.name.clone();
        self.networks_by_name.insert(name, network.id.clone());
        if let Some(allocation) = &network.allocation {
            self.vnis.insert(allocation.vni, network.id.clone());
        }
    }

    fn remove_network(&mut self, network: &Network) {
        let name = network.spec.annotations.name.as_str();
        if self.networks_by_name.get(name) == Some(&network.id) {
            self.networks_by_name.remove(name);
        }
        if let Some(allocation) = &network.allocation
            && self.vnis.get(&allocation.vni) == Some(&network.id)
        {
            self.vnis.remove(&allocation.vni);
        }
    }

    fn add_addresses<'a>(
        &mut self,
        object: &Object,
        attachments: impl IntoIterator<Item = &'a Attachment>,
    ) {
        for attachment in attachments.into_iter().filter(|it| it.has_address()) {
            let key = (attachment.network.clone(), attachment.address);
            self.addresses.insert(key, object.id());
        }
    }

    fn remove_addresses<'a>(
        &mut self,
        object: &Object,
        attachments: impl IntoIterator<Item = &'a Attachment>,
    ) {
        for attachment in attachments {
            let key = (attachment.network.clone(), attachment.address);
            if self.addresses.get(&key) == Some(&object.id()) {
                self.addresses.remove(&key);
            }
        }
    }
}

fn drop_member<K: Ord, V: Ord>(index: &mut BTreeMap<K, BTreeSet<V>>, key: &K, member: &V) {
    if let Some(set) = index.get_mut(key) {
        set.remove(member);
        if set.is_empty() {
            index.remove(key);
        }
    }
}

fn release<K: Ord>(index: &mut BTreeMap<K, Table<TaskId, Task>>, key: &K, task: &TaskId) {
    if let Some(tasks) = index.get_mut(key) {
        tasks.release(task);
        if tasks.len() == 0 {
            index.remove(key);
        }
    }
}
