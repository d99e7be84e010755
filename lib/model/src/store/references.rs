//! Conditions between objects: a service needs its networks, secrets, configs and ports, a network
//! a subnet that no other one has, and the cluster a manager. Two conflicting requests may both
//! pass their checks before either is committed. The store then refuses the one that is applied
//! second, on every manager alike.
//!
//! ```text
//!   remove network n    ─► checked: no service uses n   ─► committed
//!   create service on n ─► checked: n is there          ─► committed second: the service could never run
//! ```
//!
//! These rules are frozen, like everything in this directory (see [`crate::store`]). All other
//! conditions for a request belong to `swarm_manager_core::control`, which also has the messages
//! for users.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

use super::{
    Change, Draft, Object, ObjectId, Store, StoreError, Transaction, file_versions::WithNewVersions,
};
use crate::{
    id::{FileId, NetworkId, NodeId, ServiceId},
    types::{
        FeatureLevel, FileKind, Network, NetworkSpec, Node, PortConfig, PublishMode, Role, Service,
        ServiceSpec, StoredFile, Subnet,
    },
};

/// An object that is needed does not exist, or something that only one object can have is taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// A network of a service does not exist.
    #[error("network {0} not found")]
    NoNetwork(NetworkId),
    /// A service publishes ports through the routing mesh, but there is no ingress network.
    #[error("there is no ingress network")]
    NoIngress,
    /// Another service publishes the port.
    #[error("port {port} is published by service {holder}")]
    PortTaken {
        /// The port.
        port: u16,
        /// The service that publishes it.
        holder: ServiceId,
        /// The service's name.
        name: String,
        /// How that service publishes the port.
        mode: PublishMode,
    },
    /// There already is an ingress network.
    #[error("network {0} is the ingress network")]
    SecondIngress(NetworkId),
    /// The subnet shares addresses with another network.
    #[error("subnet {subnet} overlaps with network {holder}")]
    SubnetTaken {
        /// The subnet.
        subnet: Subnet,
        /// The other network.
        holder: NetworkId,
        /// The other network's name.
        name: String,
    },
    /// The ingress network cannot be removed while a service publishes ports through it.
    #[error("service {0} needs the ingress network")]
    IngressInUse(ServiceId),
    /// The network cannot be removed while a service is attached to it.
    #[error("service {user} needs network {network}")]
    NetworkInUse {
        /// The network.
        network: NetworkId,
        /// The service that is attached.
        user: ServiceId,
    },
    /// The network cannot be removed while a standalone container is attached to it.
    #[error("container {container} needs network {network}")]
    NetworkHasContainer {
        /// The network.
        network: NetworkId,
        /// The container's identifier.
        container: String,
        /// Its node.
        node: NodeId,
    },
    /// A secret or config of a service does not exist.
    #[error("{} {name} not found", kind.name())]
    NoFile {
        /// Which of the two.
        kind: FileKind,
        /// The name that the service gives it.
        name: String,
    },
    /// The secret or config cannot be removed while a service uses it.
    #[error("services need {} {name}", kind.name())]
    FileInUse {
        /// Which of the two.
        kind: FileKind,
        /// Its name.
        name: String,
        /// Names of the services, sorted.
        users: Vec<String>,
    },
    /// Services would wait for each other. Each of these waits for the next.
    #[error("services would wait for each other: {}", .0.join(" -> "))]
    StartCycle(Vec<String>),
    /// The only manager that is a Raft member would be demoted.
    #[error("no manager would be left")]
    LastManager {
        /// Whether other nodes have been promoted but are not Raft members yet.
        others_promoted: bool,
    },
}

/// Finds the objects that a service needs.
pub trait Lookup {
    fn network(&self, id: &NetworkId) -> Option<&Network>;
    fn ingress_network(&self) -> Option<&Network>;
    fn file(&self, kind: FileKind, id: &FileId) -> Option<&StoredFile>;
    fn services(&self) -> impl Iterator<Item = &Service>;
}

impl Lookup for Store {
    fn network(&self, id: &NetworkId) -> Option<&Network> {
        self.network(id)
    }

    fn ingress_network(&self) -> Option<&Network> {
        self.ingress_network()
    }

    fn file(&self, kind: FileKind, id: &FileId) -> Option<&StoredFile> {
        self.file(kind, id)
    }

    fn services(&self) -> impl Iterator<Item = &Service> {
        self.services()
    }
}

impl Lookup for Draft<'_> {
    fn network(&self, id: &NetworkId) -> Option<&Network> {
        self.network(id)
    }

    fn ingress_network(&self) -> Option<&Network> {
        self.ingress_network()
    }

    fn file(&self, kind: FileKind, id: &FileId) -> Option<&StoredFile> {
        self.file(kind, id)
    }

    fn services(&self) -> impl Iterator<Item = &Service> {
        self.services()
    }
}

/// Fails if a stored object would need something that does not exist or that another object has.
pub(super) fn check_put(
    store: &Store,
    transaction: &Transaction,
    object: &Object,
) -> Result<(), StoreError> {
    match object {
        Object::Service(service) => Ok(check_service(store, transaction, service)?),
        Object::Network(network) => Ok(check_network(store, network)?),
        Object::Cluster(_)
        | Object::Node(_)
        | Object::Task(_)
        | Object::File(_)
        | Object::Volume(_)
        | Object::Bans(_)
        | Object::User(_)
        | Object::Release(_)
        | Object::Revision(_) => Ok(()),
    }
}

/// From this level on, networks may have the same subnet.
const SHARED_SUBNETS: FeatureLevel = FeatureLevel(2);

/// Whether two networks may share addresses. Every node has an address on the ingress network
/// itself, so none may share that network's.
pub const fn may_share(one: &NetworkSpec, other: &NetworkSpec) -> bool {
    !one.ingress && !other.ingress
}

/// Fails if there would be a second ingress network, or two networks with overlapping subnets that
/// may not share addresses.
fn check_network(store: &Store, network: &Network) -> Result<(), Conflict> {
    let others = || store.networks().filter(|other| other.id != network.id);
    if network.spec.ingress
        && let Some(present) = others().find(|other| other.spec.ingress)
    {
        return Err(Conflict::SecondIngress(present.id.clone()));
    }
    let level = store
        .cluster()
        .map_or(SHARED_SUBNETS, |found| found.feature_level);
    for subnet in subnets(network) {
        let clashes = |other: &&Network| {
            (level < SHARED_SUBNETS || !may_share(&network.spec, &other.spec))
                && subnets(other).any(|taken| taken.overlaps(subnet))
        };
        if let Some(other) = others().find(clashes) {
            return Err(Conflict::SubnetTaken {
                subnet,
                holder: other.id.clone(),
                name: other.spec.annotations.name.clone(),
            });
        }
    }
    Ok(())
}

/// The IPv4 subnets that a network requests and the one it has been given.
pub fn subnets(network: &Network) -> impl Iterator<Item = Subnet> {
    let given = network.allocation.as_ref().map(|given| given.subnet);
    let wanted = network.spec.ipam.iter().map(|wanted| wanted.subnet);
    given
        .into_iter()
        .chain(wanted)
        .filter(|_| !network.spec.no_ipv4)
}

/// Whether one address could be on both networks.
pub fn overlap(one: &Network, other: &Network) -> bool {
    subnets(one).any(|own| subnets(other).any(|it| it.overlaps(own))) || overlap_in_ipv6(one, other)
}

/// The same for IPv6 alone.
pub fn overlap_in_ipv6(one: &Network, other: &Network) -> bool {
    let subnet = |it: &Network| {
        let given = it.allocation.and_then(|found| found.ipv6);
        given
            .map(|found| found.subnet)
            .or_else(|| it.spec.ipv6_subnet())
    };
    subnet(one)
        .zip(subnet(other))
        .is_some_and(|(a, b)| a.overlaps(b))
}

/// Fails if no manager would be left. Of two simultaneous demotions, each passed its check because
/// of the manager that the other one demotes.
pub(super) fn check_managers(store: &Store, transaction: &Transaction) -> Result<(), StoreError> {
    let is_member = |node: &Node| node.spec.role == Role::Manager && node.manager.is_some();
    let put = |id: &NodeId| {
        let changes = transaction.changes.iter();
        changes.rev().find_map(|change| match change {
            Change::Put {
                object: Object::Node(node),
                ..
            } if node.id == *id => Some(node),
            Change::Put { .. } | Change::Advance { .. } | Change::Remove { .. } => None,
        })
    };
    let demotes = |node: &Node| put(&node.id).is_some_and(|put| put.spec.role == Role::Worker);
    let mut members = store.members().filter(|node| is_member(node));
    if !members.any(demotes) {
        return Ok(());
    }
    let mut stays = store.nodes().map(|node| put(&node.id).unwrap_or(node));
    if stays.any(is_member) {
        return Ok(());
    }
    let managers = store.nodes().filter(|node| node.spec.role == Role::Manager);
    let others_promoted = managers.count() > 1;
    Err(Conflict::LastManager { others_promoted }.into())
}

/// Fails if something that a new or changed specification needs is not available.
fn check_service(
    store: &Store,
    transaction: &Transaction,
    service: &Service,
) -> Result<(), Conflict> {
    let stored = store.service(&service.id);
    if stored.is_some_and(|stored| stored.spec == service.spec) {
        return Ok(()); // the leader wrote an endpoint or the progress of an update
    }
    let by_name = |name: &str| store.service_by_name(name);
    super::check_start_cycles(store.cluster(), by_name, &service.spec.annotations)?;
    let objects = WithNewVersions(store, transaction);
    check_references(&objects, &service.spec, Some(&service.id))
}

/// Fails if a service needs the network, secret or config that is to be removed.
pub(super) fn check_remove(store: &Store, id: &ObjectId) -> Result<(), StoreError> {
    match id {
        ObjectId::Network(id) => match store.network(id) {
            Some(network) => Ok(check_unused(store, network)?),
            None => Ok(()),
        },
        ObjectId::File(kind, id) => match store.file(*kind, id) {
            Some(file) => Ok(check_file_unused(store, file)?),
            None => Ok(()),
        },
        ObjectId::Cluster(_)
        | ObjectId::Node(_)
        | ObjectId::Service(_)
        | ObjectId::Task(_)
        | ObjectId::Volume(_)
        | ObjectId::Bans(_)
        | ObjectId::User(_)
        | ObjectId::Release(_)
        | ObjectId::Revision(_) => Ok(()),
    }
}

/// Fails if a network, secret or config of the specification does not exist, or if a port is taken
/// by a service other than `own`.
pub fn check_references(
    objects: &impl Lookup,
    spec: &ServiceSpec,
    own: Option<&ServiceId>,
) -> Result<(), Conflict> {
    for attachment in &spec.task.networks {
        let id = &attachment.network;
        if objects.network(id).is_none() {
            return Err(Conflict::NoNetwork(id.clone()));
        }
    }
    for (kind, reference) in spec.task.container.files() {
        if objects.file(kind, &reference.file).is_none() {
            let name = reference.name.clone();
            return Err(Conflict::NoFile { kind, name });
        }
    }
    if wanted(spec).any(is_meshed) && objects.ingress_network().is_none() {
        return Err(Conflict::NoIngress);
    }
    check_ports(objects, spec, own)
}

/// Fails if a port with a fixed number is taken. Only one service can publish a port and protocol
/// through the routing mesh, and then no other service can publish it on its nodes.
fn check_ports(
    objects: &impl Lookup,
    spec: &ServiceSpec,
    own: Option<&ServiceId>,
) -> Result<(), Conflict> {
    let fixed = || wanted(spec).filter(|port| port.published_port != 0);
    if fixed().next().is_none() {
        return Ok(());
    }
    // Two services may publish the same port in host mode: the scheduler places their tasks on
    // different nodes. So the key says whether the wanted port is meshed; the value is the first
    // port that it clashes with.
    let key = |port: &PortConfig| (port.published(), is_meshed(port));
    let mut clashes: BTreeMap<_, Option<(&Service, PublishMode)>> =
        fixed().map(|port| (key(port), None)).collect();
    for other in objects.services().filter(|other| Some(&other.id) != own) {
        for taken in ports(other) {
            for meshed in [true, false]
                .into_iter()
                .filter(|meshed| *meshed || is_meshed(taken))
            {
                if let Some(clash) = clashes.get_mut(&(taken.published(), meshed)) {
                    clash.get_or_insert((other, taken.publish_mode));
                }
            }
        }
    }
    for port in fixed() {
        if let Some(Some((other, mode))) = clashes.get(&key(port)) {
            return Err(Conflict::PortTaken {
                port: port.published_port,
                holder: other.id.clone(),
                name: other.spec.annotations.name.clone(),
                mode: *mode,
            });
        }
    }
    Ok(())
}

/// Fails if a service needs the network. Services that have not been given their mesh ports yet
/// also need the ingress network.
pub fn check_unused(store: &Store, network: &Network) -> Result<(), Conflict> {
    if network.spec.ingress {
        let mut services = store.services();
        return match services.find(|service| ports(service).any(is_meshed)) {
            Some(service) => Err(Conflict::IngressInUse(service.id.clone())),
            None => Ok(()),
        };
    }
    let goes_on = |service: &&Service| {
        let in_force = service.spec_in_force();
        in_force.is_some_and(|it| it.task.networks.iter().any(|it| it.network == network.id))
    };
    let user = store.services_of_network(&network.id).next();
    match user.or_else(|| store.services().find(goes_on)) {
        Some(service) => Err(Conflict::NetworkInUse {
            network: network.id.clone(),
            user: service.id.clone(),
        }),
        None => check_no_containers(store, &network.id),
    }
}

/// Fails if a standalone container is attached. Below feature level 3 no node has any.
fn check_no_containers(store: &Store, network: &NetworkId) -> Result<(), Conflict> {
    for node in store.nodes() {
        if let Some((container, _)) = node.containers_on(network).next() {
            return Err(Conflict::NetworkHasContainer {
                network: network.clone(),
                container: container.id.clone(),
                node: node.id.clone(),
            });
        }
    }
    Ok(())
}

/// Fails if services need the secret or config.
pub fn check_file_unused(store: &Store, file: &StoredFile) -> Result<(), Conflict> {
    let needs = |service: &&Service| {
        let specs = service.spec_in_force().into_iter().chain([&service.spec]);
        let mut files = specs.flat_map(|spec| spec.task.container.files());
        files.any(|(kind, reference)| (kind, &reference.file) == (file.kind, &file.id))
    };
    let names = store.services().filter(needs);
    let names = names.map(|service| service.spec.annotations.name.clone());
    let mut users: Vec<String> = names.collect();
    if users.is_empty() {
        return Ok(());
    }
    users.sort();
    Err(Conflict::FileInUse {
        kind: file.kind,
        name: file.spec.annotations.name.clone(),
        users,
    })
}

/// The ports that a specification requests.
fn wanted(spec: &ServiceSpec) -> impl Iterator<Item = &PortConfig> {
    spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports)
}

/// The ports that a service requests and those it has been given.
fn ports(service: &Service) -> impl Iterator<Item = &PortConfig> {
    let allocated = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    wanted(&service.spec).chain(allocated)
}

fn is_meshed(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Ingress
}
