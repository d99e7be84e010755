//! `/services`.

pub(crate) mod local_images;
pub(super) mod plan;
pub(super) mod releases;

use std::collections::BTreeMap;

use axum::{
    Extension,
    extract::{Path, Request, State},
    http::StatusCode,
};
use swarm_api::{
    HttpError, filters, json,
    logs::{LogOptions, flag},
    swarm::{
        extensions::rebalance::{DRY_RUN, RebalancePlan, RebalanceRequest},
        service::{
            NEEDS_LOOKUP, READS_ADDRESSES, Service, ServiceCreated, ServicePreview, ServiceStatus,
            ServiceUpdated,
        },
        service_spec::{ResolvedNetworks, ServiceSpec},
    },
};
use swarm_model::{
    error::ControlError,
    id::ServiceId,
    labels::{
        cron,
        ingress_address::host_port_warning,
        restrictions::{self, Sender},
        review,
    },
    requests::port_warnings,
    types,
    volumes::service_warnings,
};

use self::local_images::KeptImage;
use crate::{
    Api, LogSelector,
    access::{Caller, audit},
    http::{
        error::ApiError,
        log_stream::stream,
        request::{
            HandlerResult, Query, created, empty, json_request, now, object_version, ok,
            parse_filters, registry_auth,
        },
    },
    routes::{
        labels,
        lookup::{self, manager, service_networks},
        release,
    },
};

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> HandlerResult {
    let filters = filters::ServiceFilters::new(parse_filters(&query, filters::SERVICES)?);
    manager(&api).await?;
    let counts = async {
        if flag(&query, "status") {
            statuses(&api).await.map(Some)
        } else {
            Ok(None)
        }
    };
    let (services, counts) = tokio::try_join!(api.control.services(&filters.selection), counts)?;
    let listed: Vec<Service> = services
        .iter()
        .filter(|service| filters.matches(service))
        .map(|service| Service {
            service_status: counts
                .as_ref()
                .map(|counts| counts.get(&service.id).copied().unwrap_or_default()),
            ..visible(service, &query, &caller)
        })
        .collect();
    ok(&listed)
}

/// The task counts of all services, in Docker's form.
pub(crate) async fn statuses(
    api: &Api,
) -> Result<BTreeMap<ServiceId, ServiceStatus>, ControlError> {
    let counts = api.control.service_counts().await?;
    let statuses = counts.into_iter().map(|counts| {
        let status = ServiceStatus {
            running_tasks: counts.running,
            desired_tasks: counts.desired,
            completed_tasks: counts.completed,
        };
        (counts.service, status)
    });
    Ok(statuses.collect())
}

pub(crate) async fn inspect(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    manager(&api).await?;
    // Clients ask for the defaults to show a service, and without them to change or watch it.
    let releases = async {
        if flag(&query, "insertDefaults") {
            releases::of_service(&api, &id).await
        } else {
            Ok(Vec::new())
        }
    };
    let (service, releases) = tokio::join!(api.control.service(&id), releases);
    let shown = visible(&service?, &query, &caller);
    ok(&Service {
        releases: releases?,
        ..shown
    })
}

/// The decision to roll back quotes the error of a task.
fn visible(service: &types::Service, query: &Query, caller: &Caller) -> Service {
    let mut shown = Service::from_core(service, flag(query, "insertDefaults"));
    for decision in &mut shown.decisions {
        caller.withhold_output(&mut decision.detail);
    }
    shown
}

/// A name for a service without one: like Docker's, two words with an underscore between them.
fn random_name() -> String {
    petname::petname(2, "_").unwrap_or_default()
}

/// The specification in a request for a new service, and the warnings about the request.
async fn new_spec(
    api: &Api,
    request: Request,
) -> Result<(types::ServiceSpec, Vec<String>), ApiError> {
    let (headers, body) = json_request(request).await?;
    manager(api).await?;
    let parsed = json::parse_request::<ServiceSpec>(&body)?;
    let (of_request, mut spec) = (parsed.warnings(), parsed.value);
    if spec.name.is_empty() {
        spec.name = random_name();
    }
    audit::named(&spec.name);
    let networks = service_networks(api, &spec).await?;
    let mut spec = spec.into_core(&networks)?;
    spec.task.container.registry_auth = registry_auth(&headers);
    local_images::pin(api, &mut spec.task, None).await?;
    Ok((spec, of_request))
}

/// Where the tasks of a service would run. The body is that of a request to create it.
pub(crate) async fn preview(State(api): State<Api>, request: Request) -> HandlerResult {
    let (spec, _) = new_spec(&api, request).await?;
    let preview = api.control.preview_service(&spec).await?;
    ok(&ServicePreview::from_core(&preview))
}

pub(crate) async fn rebalance(
    State(api): State<Api>,
    query: Query,
    request: Request,
) -> HandlerResult {
    // A misspelt dry run would move tasks.
    if let Some(name) = query.keys().find(|name| *name != DRY_RUN) {
        return Err(HttpError::invalid(format!("unknown parameter {name}")).into());
    }
    let (_, body) = json_request(request).await?;
    let RebalanceRequest { services } =
        serde_json::from_slice(&body).map_err(HttpError::invalid_json)?;
    manager(&api).await?;
    audit::named(&services.join(","));
    let plan = api
        .control
        .rebalance_services(&services, flag(&query, DRY_RUN))
        .await?;
    ok(&RebalancePlan::from(plan))
}

pub(crate) async fn create(State(api): State<Api>, request: Request) -> HandlerResult {
    let (spec, of_request) = new_spec(&api, request).await?;
    let warnings = warnings(&api, &spec, of_request).await?;
    let service = api.control.create_service(&spec).await?;
    created(&ServiceCreated {
        id: service.id.to_string(),
        warnings,
    })
}

/// Adds what the user should know about a service's labels, its published ports and its volumes.
pub(super) async fn warnings(
    api: &Api,
    spec: &types::ServiceSpec,
    mut warnings: Vec<String>,
) -> Result<Option<Vec<String>>, ApiError> {
    let services = labels::selectable(api, &spec.annotations.labels).await?;
    warnings.extend(review::service_warnings(spec, &services));
    warnings.extend(cron::warning(spec, now()));
    let has_ports = spec.endpoint.iter().any(|spec| !spec.ports.is_empty());
    let is_volume = |mount: &types::Mount| matches!(mount.kind, types::MountKind::Volume(_));
    let has_volumes = spec.task.container.mounts.iter().any(is_volume);
    if !has_ports && !has_volumes {
        return Ok(Some(warnings).filter(|warnings| !warnings.is_empty()));
    }
    let nodes = api.control.nodes().await?;
    warnings.extend(port_warnings(spec, &nodes));
    let mut ports = spec.endpoint.iter().flat_map(|it| &it.ports);
    if ports.any(|it| it.publish_mode == types::PublishMode::Host) {
        let swarm = api.control.cluster().await?;
        warnings.extend(host_port_warning(&swarm.spec.annotations.labels, spec));
    }
    if has_volumes {
        warnings.extend(volume_warnings(api, spec, &nodes).await?);
    }
    Ok(Some(warnings).filter(|warnings| !warnings.is_empty()))
}

async fn volume_warnings(
    api: &Api,
    spec: &types::ServiceSpec,
    nodes: &[types::Node],
) -> Result<Vec<String>, ApiError> {
    let Ok(volumes) = api.control.volumes().await else {
        return Ok(Vec::new());
    };
    let swarm = api.control.cluster().await?;
    Ok(service_warnings(spec, &swarm, &volumes, nodes))
}

pub(crate) async fn update(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    request: Request,
) -> HandlerResult {
    let (headers, body) = json_request(request).await?;
    let version = object_version(&query, "service")?;
    manager(&api).await?;
    let current = lookup::service(&api, &id).await?;
    let rollback = query.get("rollback").map(String::as_str) == Some("previous");
    let reads_addresses = flag(&query, READS_ADDRESSES);
    if !rollback && release::is_of_own_stack_only(&api, &caller, &current).await? {
        let (spec, _) = requested(&api, &body, &current, reads_addresses).await?;
        let warnings = Some(vec![release::pass_over(&caller, &current.spec, &spec)?]);
        return ok(&ServiceUpdated { warnings });
    }
    release::check_service(&caller, &current, version)?;
    let previous = current.rollback_spec().unwrap_or(&current.spec);
    // With a rollback, clients send the present specification, but ask for the previous one.
    let (spec, of_request) = if rollback {
        let restored = release::permitted(&caller, &current.spec, previous.clone())?;
        (restored, Vec::new())
    } else {
        let (mut spec, mut of_request) = requested(&api, &body, &current, reads_addresses).await?;
        // Registry credentials are never shown, so a client that changes something else cannot
        // send them back.
        let kept = match query.get("registryAuthFrom").map(String::as_str) {
            Some("previous-spec") => previous,
            Some(_) | None => &current.spec,
        };
        spec.task.container.registry_auth = match registry_auth(&headers) {
            given if given.is_empty() => kept.task.container.registry_auth.clone(),
            given => given,
        };
        let mut spec = release::permitted(&caller, &current.spec, spec)?;
        release::check_restore(&api, &caller, &current, &spec).await?;
        match local_images::pin_next(&api, &mut spec, &current).await? {
            Some(kept @ KeptImage::Outage(_)) if flag(&query, NEEDS_LOOKUP) => {
                return Err(HttpError::new(503, kept.to_string()).into());
            }
            kept => of_request.extend(kept.map(|kept| kept.to_string())),
        }
        (spec, of_request)
    };
    let warnings = warnings(&api, &spec, of_request).await?;
    audit::fields(&release::changed(&current.spec, &spec));
    api.control
        .update_service(&current.id, version, &spec, rollback)
        .await?;
    ok(&ServiceUpdated { warnings })
}

/// The specification in the body of an update, and the warnings about the request.
async fn requested(
    api: &Api,
    body: &[u8],
    current: &types::Service,
    reads_addresses: bool,
) -> Result<(types::ServiceSpec, Vec<String>), ApiError> {
    let parsed = json::parse_request::<ServiceSpec>(body)?;
    let (mut warnings, spec) = (parsed.warnings(), parsed.value);
    let networks = service_networks(api, &spec).await?;
    let sender = sender(&spec, &networks, reads_addresses);

    let mut spec = spec.into_core(&networks)?;
    let name = &current.spec.annotations.name;
    for label in restrictions::carry_over(&current.spec, &mut spec, sender) {
        warnings.push(format!(
            "{name} keeps the label {label}, which `service update --label-rm` removes"
        ));
    }
    Ok((spec, warnings))
}

fn sender(spec: &ServiceSpec, networks: &ResolvedNetworks, reads_addresses: bool) -> Sender {
    match (spec.names_networks(networks), reads_addresses) {
        (false, _) => Sender::Editor,
        (true, true) => Sender::Deployment,
        (true, false) => Sender::DeploymentWithoutAddresses,
    }
}

/// Refuses what the caller's role may not ask of an update, and changes nothing. The reply has a
/// warning if the update would leave the service as it is.
pub(crate) async fn check_update(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    manager(&api).await?;
    let current = lookup::service(&api, &id).await?;
    let (spec, _) = requested(&api, &body, &current, true).await?;
    let warnings = if release::is_of_own_stack_only(&api, &caller, &current).await? {
        Some(vec![release::pass_over(&caller, &current.spec, &spec)?])
    } else {
        release::check_service(&caller, &current, current.meta.version)?;
        release::permitted(&caller, &current.spec, spec)?;
        None
    };
    ok(&ServiceUpdated { warnings })
}

pub(crate) async fn wake(State(api): State<Api>, Path(id): Path<String>) -> HandlerResult {
    manager(&api).await?;
    let service = lookup::service(&api, &id).await?;
    api.control.wake_service(service.id.as_str()).await?;
    empty(StatusCode::NO_CONTENT)
}

pub(crate) async fn remove(State(api): State<Api>, Path(id): Path<String>) -> HandlerResult {
    manager(&api).await?;
    let service = lookup::service(&api, &id).await?;
    api.control.remove_service(service.id.as_str()).await?;
    empty(StatusCode::OK)
}

pub(crate) async fn logs(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let options = LogOptions::from_query(&query, true)?;
    manager(&api).await?;
    let service = lookup::service(&api, &id).await?;
    release::check_logs(&caller, &service.id, &service.spec.annotations.name)?;
    let lines = api
        .control
        .logs(LogSelector::Service(service.id), options.query.clone())
        .await?;
    Ok(stream(lines, options, service.spec.task.container.tty))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_random_name_is_a_valid_service_name() {
        for _ in 0..10_000 {
            let name = random_name();
            let (first, second) = name.split_once('_').unwrap();
            let is_word =
                |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase());
            assert!(
                is_word(first) && is_word(second) && name.len() <= 63,
                "{name}"
            );
        }
    }
}
