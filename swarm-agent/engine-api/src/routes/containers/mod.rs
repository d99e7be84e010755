//! `/containers`: the containers of this node. All of them belong to tasks.

mod archive;
mod attach;
mod exec;
mod stats;

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{delete, get, post},
};
use swarm_api::{
    HttpError,
    container::{
        self, Container, WaitResponse,
        view::{self, ContainerSummary},
    },
    filters::{self, ContainerFilters},
    logs::{LogOptions, flag},
    system::disk_usage::ContainersPruned,
    version::{ApiVersion, V1_52},
};

use crate::{
    Api, Containers, HostError, Images, System,
    http::{
        error::ApiError,
        log_stream::stream,
        request::{HandlerResult, Query, empty, now, ok, parse_filters},
    },
};

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/containers/json", get(list))
        .route("/containers/prune", post(prune))
        .route("/containers/{id}", delete(remove))
        .route("/containers/{id}/json", get(inspect))
        .route("/containers/{id}/logs", get(logs))
        .route("/containers/{id}/stats", get(stats::stats))
        .route("/containers/{id}/top", get(stats::top))
        .route("/containers/{id}/stop", post(stop))
        .route("/containers/{id}/kill", post(kill))
        .route("/containers/{id}/wait", post(wait))
        .route(
            "/containers/{id}/archive",
            get(archive::read).head(archive::stat).put(archive::write),
        )
        .route("/containers/{id}/attach", post(attach::attach))
        .route("/containers/{id}/attach/ws", get(attach::websocket))
        .route("/containers/{id}/resize", post(attach::resize))
        .route("/containers/{id}/export", get(archive::export))
        .route("/containers/{id}/changes", get(archive::changes))
        .route("/containers/{id}/exec", post(exec::create))
        .route("/exec/{id}/start", post(exec::start))
        .route("/exec/{id}/resize", post(exec::resize))
        .route("/exec/{id}/json", get(exec::inspect))
}

async fn list(
    State(container_host): State<Arc<dyn Containers>>,
    State(image_host): State<Arc<dyn Images>>,
    State(system): State<Arc<dyn System>>,
    Extension(version): Extension<ApiVersion>,
    query: Query,
) -> HandlerResult {
    let filters = parse_filters(&query, filters::CONTAINERS)?;
    let limit = match query.get("limit").map_or("", String::as_str) {
        "" | "0" | "-1" => None,
        text => {
            let limit = text.parse::<usize>();
            Some(limit.map_err(|_| HttpError::invalid_value("limit", text))?)
        }
    };
    // With a limit Docker lists the newest containers in any state.
    let all = flag(&query, "all") || limit.is_some();
    let containers = container_host.containers().await?;
    let filters = ContainerFilters::new(filters, &containers)?;
    let now = now();
    let wanted = containers
        .iter()
        .filter(|container| filters.matches(container, all));
    let measured = if flag(&query, "size") {
        Some((image_host.images().await?, system.disk_usage().await?))
    } else {
        None
    };
    let listed = wanted.take(limit.unwrap_or(usize::MAX)).map(|container| {
        let mut entry = match &measured {
            Some((images, sizes)) => ContainerSummary::with_sizes(container, images, sizes, now),
            None => ContainerSummary::from_container(container, now),
        };
        if version >= V1_52 {
            entry.add_health(container);
        }
        entry
    });
    ok(&listed.collect::<Vec<_>>())
}

/// The container that a path names.
pub(crate) async fn find(
    container_host: &dyn Containers,
    reference: &str,
) -> Result<Container, ApiError> {
    let containers = container_host.containers().await?;
    Ok(container::find(&containers, reference)?.clone())
}

async fn inspect(
    State(container_host): State<Arc<dyn Containers>>,
    State(image_host): State<Arc<dyn Images>>,
    State(system): State<Arc<dyn System>>,
    Extension(version): Extension<ApiVersion>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let container = find(&*container_host, &id).await?;
    let mut shown = view::inspect(&container, version);
    if flag(&query, "size") {
        let (images, sizes) = (image_host.images().await?, system.disk_usage().await?);
        let measured = ContainerSummary::with_sizes(&container, &images, &sizes, now());
        shown["SizeRw"] = measured.size_rw.into();
        shown["SizeRootFs"] = measured.size_root_fs.into();
    }
    ok(&shown)
}

async fn logs(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let container = find(&*container_host, &id).await?;
    let options = LogOptions::from_query(&query, false)?;
    let lines = container_host
        .container_logs(&container.id, options.query.clone())
        .await?;
    Ok(stream(lines, options, container.spec.tty))
}

async fn remove(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let container = find(&*container_host, &id).await?;
    let force = flag(&query, "force");
    if container.is_running() && !force {
        let text = format!(
            "cannot remove container \"{id}\": container is running: stop the container before removing or force remove"
        );
        return Err(HttpError::new(409, text).into());
    }
    container_host
        .remove_container(&container.id, force)
        .await?;
    empty(StatusCode::NO_CONTENT)
}

/// Removes the containers that do not run.
async fn prune(
    State(container_host): State<Arc<dyn Containers>>,
    State(system): State<Arc<dyn System>>,
    query: Query,
) -> HandlerResult {
    let filters = parse_filters(&query, filters::PRUNE)?;
    let sizes = system.disk_usage().await?;
    let mut pruned = ContainersPruned::default();
    for container in container_host.containers().await? {
        let wanted = !container.is_running()
            && filters::prunable(&filters, &container.labels, container.created_at, now())?;
        if !wanted {
            continue;
        }
        match container_host.remove_container(&container.id, false).await {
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

async fn stop(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let container = find(&*container_host, &id).await?;
    if !container.is_running() {
        return empty(StatusCode::NOT_MODIFIED);
    }
    let seconds = match query.get("t").map_or("", String::as_str) {
        "" => None,
        text => {
            let seconds = text.parse::<u64>();
            Some(seconds.map_err(|_| HttpError::invalid_value("t", text))?)
        }
    };
    container_host
        .stop_container(&container.id, seconds)
        .await?;
    empty(StatusCode::NO_CONTENT)
}

async fn kill(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let containers = container_host.containers().await?;
    let container = container::find(&containers, &id).map_err(|refusal| {
        let text = format!("cannot kill container: {id}: {refusal}");
        HttpError::new(refusal.status(), text)
    })?;
    if !container.is_running() {
        let text = format!(
            "cannot kill container: {id}: container {} is not running",
            container.id
        );
        return Err(HttpError::new(409, text).into());
    }
    let signal = query.get("signal").map_or("", String::as_str);
    container_host.kill_container(&container.id, signal).await?;
    empty(StatusCode::NO_CONTENT)
}

/// Responds with the exit code of a container as soon as it has ended.
async fn wait(
    State(container_host): State<Arc<dyn Containers>>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let condition = query.get("condition").map_or("", String::as_str);
    if !matches!(condition, "" | "not-running" | "next-exit") {
        return Err(HttpError::unsupported(format!("condition {condition:?}")).into());
    }
    let container = find(&*container_host, &id).await?;
    let status_code = container_host.wait_container(&container.id).await?;
    ok(&WaitResponse { status_code })
}
