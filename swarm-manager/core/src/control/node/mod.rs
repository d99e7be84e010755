//! Adding, changing and removing nodes.

pub(crate) mod quorum;
pub(crate) mod raft_members;
pub(crate) mod restore;

use alloc::{collections::BTreeSet, format, vec::Vec};
use core::net::{IpAddr, SocketAddr};

use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
    labels::table::Kind,
    store::{Draft, Object, ObjectId, Store, Transaction},
    time::Timestamp,
    types::{
        Annotations, Availability, ManagerStatus, Meta, Node, NodeSpec, NodeState, NodeStatus,
        Role, Task, TaskState, Version,
    },
};

use super::{
    check_quorum_without, check_version,
    node::quorum::only_member,
    validate::{self, sizes},
    volume,
};

/// A node that joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewNode {
    /// Common name of its certificate.
    pub id: NodeId,
    /// The role its token stands for.
    pub role: Role,
    /// Wanted availability (`--availability`).
    pub availability: Availability,
    /// The address the request came from, if known.
    pub addr: Option<IpAddr>,
    /// Its Raft ID and address, if it is a member of Raft already.
    pub manager: Option<(u64, SocketAddr)>,
}

/// The object of a node that joins while the store is at `index`.
pub(in crate::control) fn new_node(new: NewNode, index: u64) -> Node {
    Node {
        id: new.id,
        meta: Meta::of_new_object(index),
        spec: NodeSpec {
            annotations: Annotations::default(),
            role: new.role,
            availability: new.availability,
        },
        description: None,
        status: NodeStatus {
            addr: new.addr,
            ..NodeStatus::default()
        },
        manager: new
            .manager
            .map(|(raft_id, addr)| ManagerStatus::new(raft_id, addr)),
        attachment: None,
        containers: Vec::new(),
    }
}

/// Stores a node that has got its certificate.
pub fn add_node(store: &Store, new: NewNode, now: Timestamp) -> Result<Transaction, ControlError> {
    if store.node(&new.id).is_some() {
        return Err(ControlError::new(
            Code::AlreadyExists,
            format!("node {} already exists", new.id),
        ));
    }
    Ok(Transaction::new(now).create(Object::Node(new_node(new, store.index()))))
}

/// Records that a node became (or is no longer) a member of Raft.
pub fn set_manager(
    store: &Store,
    id: &NodeId,
    manager: Option<ManagerStatus>,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let mut node = current(store, id)?.clone();
    if node.manager == manager {
        return Ok(Transaction::new(now));
    }
    node.manager = manager;
    let version = node.meta.version;
    Ok(Transaction::new(now).put(Object::Node(node), version))
}

/// `swarm init --force-new-cluster`: makes this node the only manager. Services, networks, tasks,
/// tokens and the cluster's identifier stay. The other managers become workers, because they are no
/// members of the new Raft group.
pub fn force_new_cluster(
    store: &Store,
    id: &NodeId,
    manager: ManagerStatus,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    if store.cluster().is_none() {
        return Err(ControlError::new(
            Code::FailedPrecondition,
            "the state on disk holds no cluster: this manager had not caught up when the others were lost",
        ));
    }
    let own = store.node(id).cloned().unwrap_or_else(|| {
        let new = NewNode {
            id: id.clone(),
            role: Role::Manager,
            availability: Availability::Active,
            addr: Some(manager.addr.ip()),
            manager: None,
        };
        new_node(new, store.index())
    });
    let others = store.nodes().filter(|node| node.id != *id);
    let managers = others.filter(|node| node.spec.role == Role::Manager || node.manager.is_some());
    let changed = managers
        .map(|node| with_part(node, Role::Worker, None))
        .chain([with_part(&own, Role::Manager, Some(manager))]);
    Ok(
        changed.fold(volume::recheck_homes(store, now), |transaction, node| {
            let version = node.meta.version;
            transaction.put(Object::Node(node), version)
        }),
    )
}

/// The node with another role and Raft membership.
fn with_part(node: &Node, role: Role, manager: Option<ManagerStatus>) -> Node {
    let mut node = node.clone();
    node.spec.role = role;
    node.meta.note_new_spec();
    node.manager = manager;
    node
}

/// `node update|promote|demote`: labels, availability and role. `unreachable` are the members of
/// Raft that do not respond the leader right now.
pub fn update_node(
    store: &Store,
    id: &NodeId,
    version: Version,
    spec: NodeSpec,
    unreachable: &BTreeSet<NodeId>,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let node = current(store, id)?;
    check_version(version, node.meta)?;
    sizes::object("node", &spec, Some(&node.spec))?;
    let stored = Some(&node.spec.annotations.labels);
    validate::labels(Kind::Node, &spec.annotations.labels, stored)?;
    if node.spec.role == Role::Manager && spec.role == Role::Worker {
        check_demotion(store, id, unreachable)?;
    }
    let mut node = node.clone();
    node.spec = spec;
    node.meta.note_new_spec();
    let current = node.meta.version;
    Ok(Transaction::new(now).put(Object::Node(node), current))
}

/// Refuses to demote the last manager, or one without which the others would have no quorum. A
/// promoted node that is not a member of Raft yet does not vote, so it can be demoted at any time.
fn check_demotion(
    store: &Store,
    id: &NodeId,
    unreachable: &BTreeSet<NodeId>,
) -> Result<(), ControlError> {
    let members = store
        .nodes()
        .filter(|node| node.spec.role == Role::Manager && node.manager.is_some());
    let members: BTreeSet<&NodeId> = members.map(|node| &node.id).collect();
    if !members.contains(id) {
        return Ok(());
    }
    if members.len() == 1 {
        return Err(only_member(store));
    }
    let reachable = members.iter().copied();
    let reachable = reachable.filter(|member| !unreachable.contains(*member));
    check_quorum_without(&members, &reachable.collect(), &id)
}

/// `node rm`: removes a node that is down and orphans its unfinished tasks. Managers refuse its
/// certificates from then on.
pub fn remove_node(
    store: &Store,
    id: &NodeId,
    force: bool,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let node = current(store, id)?;
    if node.manager.is_some() || node.spec.role == Role::Manager {
        return Err(ControlError::new(
            Code::FailedPrecondition,
            format!(
                "node {id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal"
            ),
        ));
    }
    let gone = match node.status.state {
        NodeState::Down | NodeState::Unknown => true,
        NodeState::Ready | NodeState::Disconnected => false,
    };
    if !gone && !force {
        return Err(ControlError::new(
            Code::FailedPrecondition,
            format!("node {id} is not down and can't be removed"),
        ));
    }
    if !force {
        volume::check_no_homes(store, id)?;
    }
    let mut transaction = without(store, node, now);
    // The orchestrators end the tasks that do not fit into this transaction.
    let mut draft = Draft::new(store, now);
    for task in store.tasks_of_node(id) {
        if !task.status.state.is_terminal() && !draft.is_full() {
            draft.put_task(orphaned(task.clone(), now));
        }
    }
    transaction.changes.extend(draft.into_transaction().changes);
    Ok(transaction)
}

/// Removes the node's object, and notes the node in the cluster's list of removed nodes, because
/// its certificates are still valid.
pub(in crate::control) fn without(store: &Store, node: &Node, now: Timestamp) -> Transaction {
    let transaction =
        Transaction::new(now).remove(ObjectId::Node(node.id.clone()), node.meta.version);
    let Some(cluster) = store.cluster() else {
        return transaction; // without a cluster there are no certificates
    };
    let (mut cluster, version) = (cluster.clone(), cluster.meta.version);
    let lifetime = cluster.spec.node_cert_expiry;
    cluster.removed.add(node.id.clone(), lifetime, now);
    transaction.put(Object::Cluster(cluster), version)
}

fn orphaned(mut task: Task, now: Timestamp) -> Task {
    task.status.timestamp = now;
    task.status.state = TaskState::Orphaned;
    "Task belonged to a node that has been deleted".clone_into(&mut task.status.message);
    task
}

pub(in crate::control) fn current<'a>(
    store: &'a Store,
    id: &NodeId,
) -> Result<&'a Node, ControlError> {
    store
        .node(id)
        .ok_or_else(|| ControlError::new(Code::NotFound, format!("node {id} not found")))
}

use alloc::borrow::ToOwned as _;
