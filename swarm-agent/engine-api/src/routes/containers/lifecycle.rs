//! The routes that create, change and remove containers.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use axum::{
    body::Body,
    extract::{Path, Request, State},
    http::{StatusCode, header},
    response::IntoResponse as _,
};
use futures::{FutureExt as _, StreamExt as _, stream};
use swarm_api::{
    HttpError,
    container::{
        Phase,
        create::{ContainerCreate, ContainerUpdate, ContainerUpdated, check_name},
    },
    filters, image, json,
    logs::flag,
    network::connect::{NetworkConnect, NetworkDisconnect},
    system::disk_usage::ContainersPruned,
};

use super::find;
use crate::{
    Api, HostError, RemoveOptions, StopOptions, WaitCondition,
    access::{
        Audit::{Changes, Reads},
        Permission::Admin,
        Routes, Subject, audit,
    },
    http::request::{HandlerResult, Query, created, empty, json_request, now, ok, parse_filters},
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .post("/containers/create", Admin, Changes(Subject::Container), create)
        .post("/containers/prune", Admin, Changes(Subject::Container), prune)
        .delete("/containers/{id}", Admin, Changes(Subject::Container), remove)
        .delete("/containers/{id}/{alias}", Admin, Changes(Subject::Container), remove_link)
        .post("/containers/{id}/start", Admin, Changes(Subject::Container), start)
        .post("/containers/{id}/stop", Admin, Changes(Subject::Container), stop)
        .post("/containers/{id}/restart", Admin, Changes(Subject::Container), restart)
        .post("/containers/{id}/kill", Admin, Changes(Subject::Container), kill)
        .post("/containers/{id}/pause", Admin, Changes(Subject::Container), set_paused::<true>)
        .post("/containers/{id}/unpause", Admin, Changes(Subject::Container), set_paused::<false>)
        .post("/containers/{id}/wait", Admin, Reads(Subject::Container), wait)
        .post("/containers/{id}/rename", Admin, Changes(Subject::Container), rename)
        .post("/containers/{id}/update", Admin, Changes(Subject::Container), update)
        .post("/networks/{id}/connect", Admin, Changes(Subject::Container), connect)
        .post("/networks/{id}/disconnect", Admin, Changes(Subject::Container), disconnect)
}

/// A query parameter; empty if it is missing.
fn text<'a>(query: &'a BTreeMap<String, String>, name: &str) -> &'a str {
    query.get(name).map_or("", String::as_str)
}

async fn create(State(api): State<Api>, query: Query, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let parsed = json::parse_request::<ContainerCreate>(&body)?;
    let (warnings, request) = (parsed.warnings(), parsed.value);
    let name = match text(&query, "name") {
        "" => None,
        name => Some(check_name(name)?.to_owned()),
    };
    let platform = text(&query, "platform");
    if !platform.is_empty() {
        let (images, reference) = (api.images.images().await?, &request.image);
        if !image::find(&images, reference)?.is_for(platform) {
            // With this status the client pulls the image for the platform.
            let text = format!(
                "image with reference {reference} was found but does not provide the specified platform ({platform})"
            );
            return Err(HttpError::new(404, text).into());
        }
    }
    audit::named(name.as_deref().unwrap_or_default());
    let is_unnamed = name.is_none();
    let mut reply = api.lifecycle.create_container(name, request).await?;
    if is_unnamed {
        // The audit log gets the generated name.
        drop(find(&*api.containers, &reply.id).await);
    }
    reply.warnings.extend(warnings);
    created(&reply)
}

async fn start(State(api): State<Api>, Path(id): Path<String>, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    // Docker lets `{}` and `null` through, which old clients send.
    if body.len() > "null\r\n".len() {
        let text = "starting container with non-empty request body was deprecated since API v1.22 and removed in v1.24";
        return Err(HttpError::invalid(text).into());
    }
    let container = find(&*api.containers, &id).await?;
    if container.phase() == Phase::Paused {
        let text = "cannot start a paused container, try unpause instead";
        return Err(HttpError::new(409, text).into());
    }
    if api.lifecycle.start_container(&container.id).await? {
        empty(StatusCode::NO_CONTENT)
    } else {
        empty(StatusCode::NOT_MODIFIED)
    }
}

fn stop_options(query: &Query) -> Result<StopOptions, HttpError> {
    let timeout = match text(query, "t") {
        "" => None,
        given => {
            let seconds = given.parse::<i64>();
            let seconds = seconds.map_err(|_| HttpError::invalid_value("t", given))?;
            // A negative one is no limit.
            Some(u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs))
        }
    };
    let signal = text(query, "signal").to_owned();
    Ok(StopOptions { signal, timeout })
}

async fn stop(State(api): State<Api>, Path(id): Path<String>, query: Query) -> HandlerResult {
    let container = find(&*api.containers, &id).await?;
    if !container.is_active() {
        return empty(StatusCode::NOT_MODIFIED);
    }
    let options = stop_options(&query)?;
    api.lifecycle.stop_container(&container.id, options).await?;
    empty(StatusCode::NO_CONTENT)
}

async fn restart(State(api): State<Api>, Path(id): Path<String>, query: Query) -> HandlerResult {
    let (container, options) = (find(&*api.containers, &id).await?, stop_options(&query)?);
    let restarted = api.lifecycle.restart_container(&container.id, options);
    restarted.await?;
    empty(StatusCode::NO_CONTENT)
}

async fn kill(State(api): State<Api>, Path(id): Path<String>, query: Query) -> HandlerResult {
    let cannot = |status, reason: &dyn std::fmt::Display| {
        HttpError::new(status, format!("cannot kill container: {id}: {reason}"))
    };
    let container = api.containers.container(&id).await.map_err(|error| {
        let refusal = HttpError::from(error);
        cannot(refusal.status(), &refusal)
    })?;
    audit::found(Subject::Container, &container.id, &container.name);
    if !container.is_active() {
        let reason = format!("container {} is not running", container.id);
        return Err(cannot(409, &reason).into());
    }
    let signal = text(&query, "signal");
    api.lifecycle.kill_container(&container.id, signal).await?;
    empty(StatusCode::NO_CONTENT)
}

async fn set_paused<const PAUSED: bool>(
    State(api): State<Api>,
    Path(id): Path<String>,
) -> HandlerResult {
    let container = find(&*api.containers, &id).await?;
    api.lifecycle.set_paused(&container.id, PAUSED).await?;
    empty(StatusCode::NO_CONTENT)
}

/// Sends the headers at once and the exit code at the end: the client starts a container only when
/// it knows that its exit will not be missed.
async fn wait(State(api): State<Api>, Path(id): Path<String>, query: Query) -> HandlerResult {
    let condition = match text(&query, "condition") {
        "" | "not-running" => WaitCondition::NotRunning,
        "next-exit" => WaitCondition::NextExit,
        "removed" => WaitCondition::Removed,
        other => return Err(HttpError::invalid(format!("invalid condition: {other:?}")).into()),
    };
    let container = find(&*api.containers, &id).await?;
    let reply = api.lifecycle.wait_container(&container.id, condition)?;
    let line = reply.map(|reply| serde_json::to_string(&reply).unwrap_or_default() + "\n");
    let body = Body::from_stream(stream::once(line).map(Ok::<_, Infallible>));
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

async fn remove(State(api): State<Api>, Path(id): Path<String>, query: Query) -> HandlerResult {
    if flag(&query, "link") {
        return Err(HttpError::new(
            500,
            "Conflict, cannot remove the default link name of the container",
        )
        .into());
    }
    let container = find(&*api.containers, &id).await?;
    let options = RemoveOptions {
        force: flag(&query, "force"),
        volumes: flag(&query, "v"),
    };
    let obstacle = match container.state_name() {
        "paused" => Some("paused and must be unpaused first"),
        "restarting" => Some("restarting: stop the container before removing or force remove"),
        "running" => Some("running: stop the container before removing or force remove"),
        _ => None,
    };
    if let Some(obstacle) = obstacle.filter(|_| !options.force) {
        let text = format!("cannot remove container \"{id}\": container is {obstacle}");
        return Err(HttpError::new(409, text).into());
    }
    let removed = api.lifecycle.remove_container(&container.id, options);
    removed.await?;
    empty(StatusCode::NO_CONTENT)
}

/// A link is named `CONTAINER/ALIAS`.
async fn remove_link(
    State(api): State<Api>,
    Path((id, alias)): Path<(String, String)>,
    query: Query,
) -> HandlerResult {
    if !flag(&query, "link") {
        return Err(HttpError::no_route().into());
    }
    let container = find(&*api.containers, &id).await?;
    api.lifecycle.remove_link(&container.id, alias).await?;
    empty(StatusCode::NO_CONTENT)
}

/// Removes the containers that do not run, except those that wait for their task's start.
async fn prune(State(api): State<Api>, query: Query) -> HandlerResult {
    let filters = parse_filters(&query, filters::PRUNE)?;
    let sizes = api.system.disk_usage().await?;
    let mut pruned = ContainersPruned::default();
    for container in api.containers.containers().await? {
        let wanted = !container.is_active()
            && !container.is_prepared
            && filters::prunable(&filters, &container.labels, container.created_at, now())?;
        if !wanted {
            continue;
        }
        let options = RemoveOptions::default();
        match api.lifecycle.remove_container(&container.id, options).await {
            Ok(()) => {}
            // It was started or removed in the meantime.
            Err(HostError::Refused(refusal)) if matches!(refusal.status(), 404 | 409) => continue,
            Err(error) => return Err(error.into()),
        }
        pruned.space_reclaimed += sizes.containers.get(&container.id).copied().unwrap_or(0);
        let removed = pruned.containers_deleted.get_or_insert_default();
        removed.push(container.id);
    }
    ok(&pruned)
}

async fn rename(State(api): State<Api>, Path(id): Path<String>, query: Query) -> HandlerResult {
    let container = find(&*api.containers, &id).await?;
    let name = match text(&query, "name") {
        "" => return Err(HttpError::invalid("Neither old nor new names may be empty").into()),
        name => check_name(name)?.to_owned(),
    };
    api.lifecycle.rename_container(&container.id, name).await?;
    empty(StatusCode::NO_CONTENT)
}

async fn update(State(api): State<Api>, Path(id): Path<String>, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let parsed = json::parse_request::<ContainerUpdate>(&body)?;
    let (mut warnings, update) = (parsed.warnings(), parsed.value);
    let container = find(&*api.containers, &id).await?;
    audit::fields(&json::changed_members(&ContainerUpdate::default(), &update));
    let updated = api.lifecycle.update_container(&container.id, update);
    warnings.extend(updated.await?);
    ok(&ContainerUpdated { warnings })
}

async fn connect(
    State(api): State<Api>,
    Path(network): Path<String>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let request = json::parse::<NetworkConnect>(&body)?;
    let endpoint = request.endpoint_config.unwrap_or_default();
    let endpoint = endpoint.config(&network)?;
    let container = find(&*api.containers, &request.container).await?;
    let connected = api.lifecycle.connect_container(&container.id, endpoint);
    connected.await?;
    empty(StatusCode::OK)
}

async fn disconnect(
    State(api): State<Api>,
    Path(network): Path<String>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let request = json::parse::<NetworkDisconnect>(&body)?;
    let container = find(&*api.containers, &request.container).await?;
    let disconnected = api.lifecycle.disconnect_container(&container.id, network);
    disconnected.await?;
    empty(StatusCode::OK)
}
