//! Finds the object that a user names: by exact identifier, by exact name, or by an identifier
//! prefix that only one object has.

use alloc::{format, vec::Vec};

use crate::error::{Code, ControlError, Reason};
use crate::{
    id::SHORT_ID_LEN,
    store::Store,
    types::{FileKind, Network, Node, Service, StoredFile, Task},
};

fn not_found(kind: &str, given: &str) -> ControlError {
    ControlError::new(Code::NotFound, format!("{kind} {given} not found"))
}

/// The only candidate, or an error that says whether there are none or several.
fn only<'a, T>(mut found: Vec<&'a T>, kind: &str, given: &str) -> Result<&'a T, ControlError> {
    match (found.pop(), found.len()) {
        (None, _) => Err(not_found(kind, given)),
        (Some(one), 0) => Ok(one),
        (Some(_), others) => {
            let matches = others.saturating_add(1);
            let text = format!("{kind} {given} is ambiguous ({matches} matches found)");
            Err(ControlError::new(Code::InvalidArgument, text).because(Reason::Ambiguous))
        }
    }
}

/// Searches by exact identifier, then by exact name, then by identifier prefix. Several matches at
/// one step are an error.
fn find<'a, T: 'a>(
    objects: impl Iterator<Item = &'a T> + Clone,
    id: impl Fn(&T) -> &str,
    name: impl Fn(&T) -> bool,
    kind: &str,
    given: &str,
) -> Result<&'a T, ControlError> {
    if given.is_empty() {
        return Err(not_found(kind, given));
    }
    if let Some(exact) = objects.clone().find(|object| id(object) == given) {
        return Ok(exact);
    }
    let named: Vec<&T> = objects.clone().filter(|object| name(object)).collect();
    if !named.is_empty() {
        return only(named, kind, given);
    }
    let prefixed = objects.filter(|object| id(object).starts_with(given));
    only(prefixed.collect(), kind, given)
}

/// The service a user names.
pub fn find_service<'a>(store: &'a Store, given: &str) -> Result<&'a Service, ControlError> {
    let services: Vec<&Service> = store.services().collect();
    find(
        services.into_iter(),
        |service| service.id.as_str(),
        |service| service.spec.annotations.name == given,
        "service",
        given,
    )
}

/// The network a user names.
pub fn find_network<'a>(store: &'a Store, given: &str) -> Result<&'a Network, ControlError> {
    let networks: Vec<&Network> = store.networks().collect();
    find_network_among(&networks, given)
}

/// The network that a user names, out of `networks`. For workers, which know only some of the
/// cluster's networks.
pub fn find_network_among<'a>(
    networks: &[&'a Network],
    given: &str,
) -> Result<&'a Network, ControlError> {
    find(
        networks.iter().copied(),
        |network| network.id.as_str(),
        |network| network.spec.annotations.name == given,
        "network",
        given,
    )
}

/// The secret or config that a user names. Only its identifier finds a retired version.
pub fn find_file<'a>(
    store: &'a Store,
    kind: FileKind,
    given: &str,
) -> Result<&'a StoredFile, ControlError> {
    let files: Vec<&StoredFile> = store.files().filter(|file| file.kind == kind).collect();
    find(
        files.into_iter(),
        |file| file.id.as_str(),
        |file| !file.retired && file.spec.annotations.name == given,
        kind.name(),
        given,
    )
}

/// The node that a user names by hostname, name, identifier or its prefix. The caller resolves
/// "self". A name that a restored node shares with the one it has replaced means the new one.
pub fn find_node<'a>(store: &'a Store, given: &str) -> Result<&'a Node, ControlError> {
    let nodes: Vec<&Node> = store.nodes().collect();
    find_node_preferring(&nodes, given, |node| !node.is_replaced())
}

/// The node that `node rm` names. Here a shared name means the node that a restore has replaced.
pub fn find_node_to_remove<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    given: &str,
) -> Result<&'a Node, ControlError> {
    let nodes: Vec<&Node> = nodes.into_iter().collect();
    find_node_preferring(&nodes, given, Node::is_replaced)
}

fn find_node_preferring<'a>(
    nodes: &[&'a Node],
    given: &str,
    is_preferred: fn(&Node) -> bool,
) -> Result<&'a Node, ControlError> {
    // A worker chooses its hostname, and must not get the commands for another node's short ID.
    let is_id =
        given.len() >= SHORT_ID_LEN && nodes.iter().any(|it| it.id.as_str().starts_with(given));
    let named = |node: &Node| {
        let hostname = node.description.as_ref().filter(|_| !is_id);
        node.spec.annotations.name == given
            || hostname.is_some_and(|description| description.hostname == given)
    };
    let has_preferred = nodes.iter().any(|node| named(node) && is_preferred(node));

    find(
        nodes.iter().copied(),
        |node| node.id.as_str(),
        |node| named(node) && (is_preferred(node) || !has_preferred),
        "node",
        given,
    )
}

/// The argument by which an advised command names a node: its hostname, or its identifier if that
/// name is not its alone.
pub fn node_argument<'a>(store: &Store, node: &'a Node) -> &'a str {
    let hostname = node
        .description
        .as_ref()
        .map(|description| description.hostname.as_str());
    let is_unique = |name: &&str| {
        let mut others = store.nodes().filter(|other| other.id != node.id);
        !others.any(|other| {
            let description = other.description.as_ref();
            other.spec.annotations.name == *name
                || description.is_some_and(|description| description.hostname == *name)
        })
    };
    hostname
        .filter(|name| !name.starts_with('-') && !name.contains(char::is_control))
        .filter(is_unique)
        .unwrap_or_else(|| node.id.as_str())
}

/// The task a user names: by identifier, its prefix, or the name `service.slot.id` or
/// `service.slot` of a task (`service.node` of a global service's).
pub fn find_task<'a>(store: &'a Store, given: &str) -> Result<&'a Task, ControlError> {
    let tasks: Vec<&Task> = store.tasks().collect();
    find(
        tasks.into_iter(),
        |task| task.id.as_str(),
        |task| task.container_name() == given,
        "task",
        given,
    )
}
