//! `/containers`: the containers of this node, standalone ones and those of tasks.

mod archive;
mod attach;
mod exec;
mod lifecycle;
mod stats;
mod terminal;

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Path, State},
};
use swarm_api::{
    HttpError,
    container::{
        Container,
        view::{self, ContainerSummary},
    },
    filters::{self, ContainerFilters},
    logs::{LogOptions, flag},
    version::{ApiVersion, V1_52},
};

use crate::{
    Containers, Images, Role, System,
    access::{
        Audit::{Changes, Discloses, Reads},
        Caller,
        Permission::{Admin, Anyone, Redacted},
        Routes, Subject, audit, shapes,
    },
    http::{
        error::ApiError,
        log_stream::stream,
        request::{HandlerResult, Query, now, ok, parse_filters},
    },
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(lifecycle::routes())
        .get(
            "/containers/json",
            Redacted(&shapes::CONTAINER_SUMMARY), Reads(Subject::Container), list,
        )
        .get(
            "/containers/{id}/json",
            Redacted(&shapes::CONTAINER), Reads(Subject::Container), inspect,
        )
        .get("/containers/{id}/logs", Admin, Discloses(Subject::Container), logs)
        .get("/containers/{id}/stats", Anyone, Reads(Subject::Container), stats::stats)
        .get("/containers/{id}/top", Admin, Discloses(Subject::Container), stats::top)
        .get("/containers/{id}/archive", Admin, Discloses(Subject::Container), archive::read)
        .head("/containers/{id}/archive", Admin, Reads(Subject::Container), archive::stat)
        .put("/containers/{id}/archive", Admin, Changes(Subject::Container), archive::write)
        .post("/containers/{id}/attach", Admin, Changes(Subject::Container), attach::attach)
        .get("/containers/{id}/attach/ws", Admin, Changes(Subject::Container), attach::websocket)
        .post("/containers/{id}/resize", Admin, Changes(Subject::Container), attach::resize)
        .get("/containers/{id}/export", Admin, Discloses(Subject::Container), archive::export)
        .get("/containers/{id}/changes", Admin, Reads(Subject::Container), archive::changes)
        .post("/containers/{id}/exec", Admin, Changes(Subject::Container), exec::create)
        .post("/tasks/{id}/exec", Admin, Changes(Subject::Task), exec::create_in_task)
        .post("/exec/{id}/start", Admin, Changes(Subject::Container), exec::start)
        .post("/exec/{id}/resize", Admin, Changes(Subject::Container), exec::resize)
        .get("/swarm.v1/exec/{id}/ws", Admin, Changes(Subject::Container), terminal::start)
        .get("/exec/{id}/json", Admin, Reads(Subject::Container), exec::inspect)
}

async fn list(
    State(container_host): State<Arc<dyn Containers>>,
    State(image_host): State<Arc<dyn Images>>,
    State(system): State<Arc<dyn System>>,
    Extension(version): Extension<ApiVersion>,
    Extension(Caller { role, .. }): Extension<Caller>,
    query: Query,
) -> HandlerResult {
    let filters = parse_filters(&query, filters::CONTAINERS)?;
    // It would confirm a guess about the mounts, which these roles do not see.
    if role != Role::Admin && filters.values("volume").is_some() {
        let text = format!("the filter volume is not permitted for the role {role}");
        return Err(HttpError::new(403, text).into());
    }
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
    let mut filters = ContainerFilters::new(filters, &containers)?;
    if filters.needs_images() {
        filters.resolve_images(&image_host.images().await?);
    }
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
    let container = container_host.container(reference).await?;
    audit::found(Subject::Container, &container.id, &container.name);
    Ok(container)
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
