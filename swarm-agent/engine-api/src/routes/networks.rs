//! `/networks`: the cluster's networks, followed by this node's own.

use axum::{
    Extension,
    extract::{Path, Request, State},
    http::StatusCode,
};
use swarm_api::{
    HttpError,
    container::Container,
    filters,
    logs::flag,
    network::{self, NetworkCreate, NetworkCreated, NetworkResource, local},
    system::{disk_usage::NetworksPruned, events::Event},
    version::{ApiVersion, V1_52},
};
use swarm_model::{
    error::Code,
    labels::{review, table::Kind},
    local_networks::{NetworkRecord, find_config},
    requests::{ServiceSelection, TaskScope, find_network_among},
    types::Network,
};

use super::system::from_containerd;
use crate::{
    Api,
    access::{
        Audit::{Changes, Reads},
        Permission::{Admin, Redacted},
        Routes, Subject, audit, shapes,
    },
    http::{
        error::ApiError,
        request::{HandlerResult, Query, created, empty, json_request, now, ok, parse_filters},
    },
    preconditions::{self, NotManager},
    routes::{labels, lookup::find_local},
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .get("/networks", Redacted(&shapes::NETWORK), Reads(Subject::Network), list)
        .post("/networks/create", Admin, Changes(Subject::Network), create)
        .post("/networks/prune", Admin, Changes(Subject::Network), prune)
        .get("/networks/{id}", Redacted(&shapes::NETWORK), Reads(Subject::Network), inspect)
        .delete("/networks/{id}", Admin, Changes(Subject::Network), remove)
}

/// The cluster's networks. A worker shows those that it was assigned.
async fn swarm_networks(api: &Api) -> Result<Vec<Network>, ApiError> {
    match preconditions::check_manager(&api.swarm.membership().await) {
        Err(refusal) => assigned(api, &refusal).await,
        Ok(()) => Ok(api.control.networks().await?),
    }
}

/// The networks that were assigned to this worker. A manager that is not ready shows none, because
/// the client would take a part of the cluster's networks for all of them.
async fn assigned(api: &Api, refusal: &NotManager) -> Result<Vec<Network>, ApiError> {
    match refusal {
        NotManager::Worker => Ok(api.networks.assigned_networks().await?),
        NotManager::NoSwarm
        | NotManager::NotReady { .. }
        | NotManager::Locked
        | NotManager::Expired => Ok(Vec::new()),
    }
}

/// The network that a user names, among those that were assigned to this worker.
async fn find_assigned(
    api: &Api,
    refusal: &NotManager,
    reference: &str,
) -> Result<Option<Network>, ApiError> {
    let networks = assigned(api, refusal).await?;
    let networks: Vec<&Network> = networks.iter().collect();
    match find_network_among(&networks, reference) {
        Ok(network) => Ok(Some(network.clone())),
        Err(error) if error.code == Code::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn list(State(api): State<Api>, query: Query) -> HandlerResult {
    let filters = parse_filters(&query, filters::NETWORKS)?;
    // Only this filter needs containerd, without which proxies and deployments must go on.
    let containers = match filters.values("dangling") {
        Some(_) => api.containers.containers().await?,
        None => Vec::new(),
    };
    let swarm = swarm_networks(&api).await?;
    let used_by_services = match filters.values("dangling") {
        Some(_) if !swarm.is_empty() => used_networks(&api).await?,
        Some(_) | None => Vec::new(),
    };
    let local = api.networks.local_networks().await?;
    let entries = swarm
        .iter()
        .map(|network| NetworkResource::from_core(network, &containers))
        .chain(
            local
                .iter()
                .map(|network| NetworkResource::from_local(network, &containers)),
        );
    let mut listed = Vec::new();
    for mut entry in entries {
        let attached = entry
            .containers
            .as_ref()
            .is_some_and(|containers| !containers.is_empty());
        let in_use = attached || entry.ingress || used_by_services.contains(&entry.id);
        if filters::network(&filters, &entry, in_use) {
            // Docker lists containers only when a network is inspected.
            entry.containers = entry.containers.map(|_| std::collections::BTreeMap::new());
            if entry.scope == "swarm" {
                entry.containers = None;
            }
            listed.push(entry);
        }
    }
    ok(&listed)
}

/// Removes this node's networks without a running container, and the cluster's that no service
/// uses.
async fn prune(State(api): State<Api>, query: Query) -> HandlerResult {
    let filters = parse_filters(&query, filters::PRUNE)?;
    let mut pruned = NetworksPruned::default();
    for network in api.networks.local_networks().await? {
        let labels = &network.spec.annotations.labels;
        // As in Docker: a service may need the configuration on this node later.
        if filters::prunable(&filters, labels, network.created_at, now())?
            && !network.is_config_only()
            && remove_local(&api, &network).await.is_ok()
        {
            let removed = pruned.networks_deleted.get_or_insert_default();
            removed.push(network.name().to_owned());
        }
    }
    api.events.publish(Event {
        attributes: [("reclaimed".to_owned(), "0".to_owned())].into(),
        ..Event::of_host("network", "prune", "", now())
    });
    if preconditions::check_manager(&api.swarm.membership().await).is_err() {
        return ok(&pruned);
    }
    let used = used_networks(&api).await?;
    for network in api.control.networks().await? {
        let annotations = &network.spec.annotations;
        let wanted = !network.spec.ingress
            && !used.contains(&network.id.to_string())
            && filters::prunable(
                &filters,
                &annotations.labels,
                network.meta.created_at,
                now(),
            )?;
        // A service may have got it in the meantime.
        if wanted
            && api
                .control
                .remove_network(network.id.as_str())
                .await
                .is_ok()
        {
            let removed = pruned.networks_deleted.get_or_insert_default();
            removed.push(annotations.name.clone());
        }
    }
    ok(&pruned)
}

/// Identifiers of networks that services or standalone containers are attached to.
async fn used_networks(api: &Api) -> Result<Vec<String>, ApiError> {
    let services = api.control.services(ServiceSelection::ALL).await?;
    let networks = services
        .iter()
        .flat_map(|service| &service.spec.task.networks)
        .map(|attachment| attachment.network.to_string());
    let nodes = api.control.nodes().await?;
    let containers = nodes.iter().flat_map(|node| &node.containers);
    let attachments = containers.flat_map(|container| &container.attachments);
    Ok(networks
        .chain(attachments.map(|it| it.network.to_string()))
        .collect())
}

async fn inspect(
    State(api): State<Api>,
    Extension(version): Extension<ApiVersion>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let scope = query.get("scope").map_or("", String::as_str);
    let verbose = flag(&query, "verbose");
    let facts = api.system.facts().await;
    let listed = from_containerd(&facts, api.containers.containers()).await;
    // Clients inspect a swarm's network before they create a service on it, also on a sick manager.
    let containers = listed.as_deref().unwrap_or_default();
    let local = api.networks.local_networks().await?;
    if scope != "local" && !(scope.is_empty() && is_users_own(&local, &id)) {
        match preconditions::check_manager(&api.swarm.membership().await) {
            Ok(()) => match api.control.network(&id).await {
                Ok(network) => {
                    return inspect_swarm(&api, &network, containers, verbose, version).await;
                }
                Err(error) if error.code == Code::NotFound => {}
                Err(error) => return Err(error.into()),
            },
            Err(refusal) => {
                if let Some(network) = find_assigned(&api, &refusal, &id).await? {
                    return ok(&NetworkResource::from_core(&network, containers));
                }
            }
        }
    }
    let found = match scope {
        "swarm" | "global" => Err(HttpError::no_such_network(&id)),
        _ => find_local(&local, &id),
    };
    match (found, local::find(&id)) {
        (Ok(network), _) => ok(&NetworkResource::from_local(network, &listed?)),
        (Err(_), Some(network)) if scope != "local" => ok(&local::entry(network)),
        (Err(refusal), _) => Err(refusal.into()),
    }
}

async fn inspect_swarm(
    api: &Api,
    network: &Network,
    containers: &[Container],
    verbose: bool,
    version: ApiVersion,
) -> HandlerResult {
    let mut entry = NetworkResource::from_core(network, containers);
    let is_here = network.spec.ingress || entry.containers.is_some();
    let has_status = version >= V1_52;
    if is_here || verbose || has_status {
        let tasks = api.control.tasks(TaskScope::All).await?;
        let nodes = api.control.nodes().await?;
        if is_here {
            entry.add_peers(&tasks, &nodes);
        }
        let services = api.control.services(ServiceSelection::ALL).await?;
        if verbose {
            entry.describe_use(&services, &tasks, &nodes);
        }
        if has_status {
            entry.add_status(network, &services, &tasks, &nodes);
        }
    }
    ok(&entry)
}

async fn create(State(api): State<Api>, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let mut request = NetworkCreate::from_json(&body)?;
    audit::named(&request.name);
    let has_global_driver = follow_plugin(&api, &mut request).await?;
    if request.is_local() {
        return create_local(&api, request).await;
    }
    preconditions::check_manager(&api.swarm.membership().await).map_err(refuse_creation)?;
    let name = request.name.clone();
    let taken = || name_taken(&name);
    let spec = swarm_spec(&api, request, has_global_driver).await?;
    let services = labels::selectable(&api, &spec.annotations.labels).await?;
    let mut warnings = review::network_warnings(&spec.annotations, &services);
    warnings.extend(network::warnings(&spec));
    warnings.extend(overlap_warning(&api, &spec).await);
    let stored = api.control.create_network(&spec).await;
    let stored = stored.map_err(|error| {
        match (error.code, error.reason) {
            (Code::AlreadyExists, None) => taken(),
            (_, _) => error.into(), // a second ingress network has another text
        }
    })?;
    reply_created(stored.id.to_string(), &name, &warnings)
}

/// The specification of a new network of the swarm, after the checks that only this node can make.
pub(super) async fn swarm_spec(
    api: &Api,
    request: NetworkCreate,
    has_global_driver: bool,
) -> Result<swarm_model::types::NetworkSpec, ApiError> {
    let local = api.networks.local_networks().await?;
    if local.iter().any(|network| network.name() == request.name) {
        return Err(name_taken(&request.name).into());
    }
    network::check_name(&request.name)?;
    if !request.config_name().is_empty() {
        let config = find_config(&local, request.config_name());
        config.map_err(|missing| HttpError::new(404, missing.to_string()))?;
    }
    let mut spec = request.into_core()?;
    spec.has_global_driver = has_global_driver;
    Ok(spec)
}

/// Gives the request the scope of its driver, if that is a plugin with global scope. Returns whether
/// it is.
pub(super) async fn follow_plugin(
    api: &Api,
    request: &mut NetworkCreate,
) -> Result<bool, ApiError> {
    let driver = request.driver();
    let Some(plugin) = driver.plugin() else {
        return Ok(false);
    };
    let is_global = api.networks.is_global_plugin(plugin).await?;
    if is_global {
        let role = preconditions::check_manager(&api.swarm.membership().await);
        request.take_global_scope(!matches!(role, Err(NotManager::NoSwarm)))?;
    }
    Ok(is_global)
}

async fn create_local(api: &Api, request: NetworkCreate) -> HandlerResult {
    let name = request.name.clone();
    let local = api.networks.local_networks().await?;
    if local.iter().any(|network| network.name() == name) {
        return Err(name_taken(&name).into());
    }
    network::check_name(&name)?;
    let spec = request.into_core()?;
    review::check_added(Kind::Network, &spec.annotations.labels, |_| false)
        .map_err(HttpError::invalid)?;
    // A swarm without a quorum does not keep this node from having networks.
    let of_swarm = swarm_networks(api).await.unwrap_or_default();
    if of_swarm.iter().any(|it| it.spec.annotations.name == name) {
        return Err(name_taken(&name).into());
    }
    let driver = spec.driver.clone();
    let mut warnings = review::network_warnings(&spec.annotations, &[]);
    warnings.extend(network::warnings(&spec));
    let id = api.networks.create_network(spec).await?;
    publish(api, "create", &id, &name, driver.name());
    reply_created(id, &name, &warnings)
}

/// Without the nodes there is no warning, and the creation reports the error.
async fn overlap_warning(api: &Api, spec: &swarm_model::types::NetworkSpec) -> Option<String> {
    let subnet = spec.ipam.first()?.subnet;
    swarm_model::host_routes::overlap(spec, subnet, &api.control.nodes().await.ok()?)
}

fn reply_created(id: String, name: &str, warnings: &[String]) -> HandlerResult {
    labels::log(&format!("network {name}"), warnings);
    let warning = warnings.join("\n");
    created(&NetworkCreated { id, warning })
}

fn name_taken(name: &str) -> HttpError {
    HttpError::new(409, format!("network with name {name} already exists"))
}

/// Whether a user-defined network of this node has exactly this name or identifier. The managers
/// are then not asked, because they may be unreachable.
fn is_users_own(local: &[NetworkRecord], reference: &str) -> bool {
    let mut own = local.iter().filter(|network| !network.is_predefined());
    own.any(|network| network.id == reference || network.name() == reference)
}

async fn remove_local(api: &Api, network: &NetworkRecord) -> Result<(), ApiError> {
    let name = network.name();
    if network.is_predefined() {
        let text = format!("{name} is a pre-defined network and cannot be removed");
        return Err(HttpError::new(403, text).into());
    }
    api.networks.remove_network(network.id.as_str()).await?;
    publish(
        api,
        "destroy",
        &network.id,
        name,
        network.spec.driver.name(),
    );
    Ok(())
}

fn publish(api: &Api, action: &str, id: &str, name: &str, driver: &str) {
    let event = Event::of_host("network", action, id, now());
    api.events
        .publish(event.with("name", name).with("type", driver));
}

/// For networks Docker uses other status codes than for the rest, because its network library
/// handles them.
fn refuse_creation(refusal: NotManager) -> HttpError {
    match refusal {
        NotManager::NoSwarm => HttpError::new(403, refusal.to_string()),
        NotManager::Worker => HttpError::new(
            403,
            "Cannot create a multi-host network from a worker node. Please create the network from a manager node.",
        ),
        NotManager::NotReady { .. } | NotManager::Locked | NotManager::Expired => refusal.into(),
    }
}

async fn remove(State(api): State<Api>, Path(id): Path<String>) -> HandlerResult {
    let local = api.networks.local_networks().await?;
    match preconditions::check_manager(&api.swarm.membership().await) {
        _ if is_users_own(&local, &id) => {}
        Ok(()) => match api.control.network(&id).await {
            Ok(network) => {
                let name = &network.spec.annotations.name;
                audit::found(Subject::Network, network.id.as_str(), name);
                api.control.remove_network(network.id.as_str()).await?;
                return empty(StatusCode::NO_CONTENT);
            }
            Err(error) if error.code == Code::NotFound => {}
            Err(error) => return Err(error.into()),
        },
        Err(refusal) if find_assigned(&api, &refusal, &id).await?.is_some() => {
            return Err(refusal.into());
        }
        Err(_) => {}
    }
    let network = find_local(&local, &id)?;
    audit::found(Subject::Network, &network.id, network.name());
    remove_local(&api, network).await?;
    empty(StatusCode::NO_CONTENT)
}
