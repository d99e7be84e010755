//! Finds the identifiers of what users name, and fails with Docker's errors. The audit log gets
//! the name and identifier of a route's subject from here.

use std::collections::BTreeMap;

use swarm_api::{
    HttpError,
    network::local,
    swarm::{
        extensions::volume_home::hostname,
        service_spec::{ResolvedNetworks, ServiceSpec},
    },
};
use swarm_model::{
    error::Code,
    id::NetworkId,
    local_networks::NetworkRecord,
    requests::find_node_to_remove,
    types::{FileKind, Network, Node, Service, StoredFile, Task},
};

use crate::{
    Api,
    access::{Subject, audit},
    http::error::ApiError,
    preconditions,
};

/// Fails on nodes that cannot serve requests about the cluster.
pub(crate) async fn manager(api: &Api) -> Result<(), ApiError> {
    Ok(preconditions::check_manager(&api.swarm.membership().await)?)
}

/// The node that a path names; `self` is this one.
pub(crate) async fn node(api: &Api, reference: &str) -> Result<Node, ApiError> {
    let node = if reference == "self" {
        let membership = api.swarm.membership().await;
        api.control.node(membership.node_id.as_str()).await?
    } else {
        api.control.node(reference).await?
    };
    audit::found(Subject::Node, node.id.as_str(), &hostname(&node));
    Ok(node)
}

/// The node that the path of a removal names.
pub(crate) async fn node_to_remove(api: &Api, reference: &str) -> Result<Node, ApiError> {
    if reference == "self" {
        return node(api, reference).await;
    }
    let nodes = api.control.nodes().await?;
    let node = find_node_to_remove(&nodes, reference)?;
    audit::found(Subject::Node, node.id.as_str(), &hostname(node));
    Ok(node.clone())
}

/// The service that a path names.
pub(crate) async fn service(api: &Api, reference: &str) -> Result<Service, ApiError> {
    let service = api.control.service(reference).await?;
    let name = &service.spec.annotations.name;
    audit::found(Subject::Service, service.id.as_str(), name);
    Ok(service)
}

/// The task that a path names.
pub(crate) async fn task(api: &Api, reference: &str) -> Result<Task, ApiError> {
    let task = api.control.task(reference).await?;
    audit::found(Subject::Task, task.id.as_str(), &task.name());
    Ok(task)
}

/// The secret or config that a path names.
pub(crate) async fn file(
    api: &Api,
    kind: FileKind,
    reference: &str,
) -> Result<StoredFile, ApiError> {
    let file = api.control.file(kind, reference).await?;
    let name = &file.spec.annotations.name;
    audit::found(Subject::File(kind), file.id.as_str(), name);
    Ok(file)
}

/// All networks by identifier, for printing tasks.
pub(crate) async fn networks_by_id(api: &Api) -> Result<BTreeMap<NetworkId, Network>, ApiError> {
    let networks = api.control.networks().await?;
    let entry = |network: Network| (network.id.clone(), network);
    Ok(networks.into_iter().map(entry).collect())
}

/// The networks that a specification names. Fails with Docker's text if one exists on this node
/// only.
pub(crate) async fn service_networks(
    api: &Api,
    spec: &ServiceSpec,
) -> Result<ResolvedNetworks, ApiError> {
    further_networks(api, spec, ResolvedNetworks::new()).await
}

/// The same, added to those that are `resolved` already.
pub(crate) async fn further_networks(
    api: &Api,
    spec: &ServiceSpec,
    mut resolved: ResolvedNetworks,
) -> Result<ResolvedNetworks, ApiError> {
    for target in spec.network_targets() {
        if resolved.contains_key(target) {
            continue;
        }
        match api.control.network(target).await {
            Ok(network) => {
                resolved.insert(target.to_owned(), network.id);
            }
            Err(error) if error.code == Code::NotFound => {
                let local = api.networks.local_networks().await?;
                let found = find_local(&local, target);
                // `network ls` has the node's own ID of `host`, which Ansible sends.
                let of_node = found.as_ref().ok().and_then(|it| local::find(it.name()));
                if let Some(id) = of_node.and_then(|it| local::id(it).parse().ok()) {
                    resolved.insert(target.to_owned(), id);
                    continue;
                }
                return Err(match found {
                    Ok(network) => HttpError::new(
                        403,
                        format!(
                            "The network {} cannot be used with services. Only networks scoped to the swarm can be used, such as those created with the overlay driver.",
                            network.name()
                        ),
                    ),
                    Err(_) => HttpError::from(error),
                }
                .into());
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(resolved)
}

/// The node-local network of that identifier, name, or identifier prefix.
pub(crate) fn find_local<'a>(
    networks: &'a [NetworkRecord],
    reference: &str,
) -> Result<&'a NetworkRecord, HttpError> {
    let exact = networks
        .iter()
        .find(|network| network.id == reference || network.name() == reference);
    if let Some(network) = exact {
        return Ok(network);
    }
    let matches: Vec<_> = networks
        .iter()
        .filter(|network| !reference.is_empty() && network.id.starts_with(reference))
        .collect();
    match matches.as_slice() {
        [network] => Ok(network),
        [] => Err(HttpError::no_such_network(reference)),
        several => Err(HttpError::invalid(format!(
            "network {reference} is ambiguous ({} matches found on name)",
            several.len()
        ))),
    }
}
