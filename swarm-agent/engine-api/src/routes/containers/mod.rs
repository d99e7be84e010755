//! `/containers`: the containers of this node. All of them belong to tasks.

pub(crate) mod archive;
pub(crate) mod exec;
pub(crate) mod stats;

use axum::{
    Extension,
    extract::{Path, State},
    http::StatusCode,
};
use swarm_api::{
    Refusal,
    container::{
        self, Container, Waited,
        view::{self, ContainerSummary},
    },
    filters::{self, ContainerFilters, Filters},
    logs::{LogOptions, flag},
    system::disk_usage::ContainersPruned,
    version::{ApiVersion, V1_52},
};

use crate::{
    Api, HostError,
    http::{
        error::ApiError,
        log_stream::stream,
        request::{Answer, Query, done, now, ok},
    },
    routes::images::parse,
};

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(version): Extension<ApiVersion>,
    query: Query,
) -> Answer {
    let text = query.get("filters").map(String::as_str);
    let filters = Filters::parse(text, filters::CONTAINERS)?;
    let limit = match query.get("limit").map_or("", String::as_str) {
        "" | "0" | "-1" => None,
        text => {
            let limit = text.parse::<usize>();
            Some(limit.map_err(|_| Refusal::invalid_value("limit", text))?)
        }
    };
    // With a limit Docker lists the newest containers in any state.
    let all = flag(&query, "all") || limit.is_some();
    let containers = api.host.containers().await?;
    let filters = ContainerFilters::new(filters, &containers)?;
    let now = now();
    let wanted = containers
        .iter()
        .filter(|container| filters.matches(container, all));
    let measured = if flag(&query, "size") {
        Some((api.host.images().await?, api.host.disk_usage().await?))
    } else {
        None
    };
    let listed = wanted.take(limit.unwrap_or(usize::MAX)).map(|container| {
        let mut entry = match &measured {
            Some((images, sizes)) => ContainerSummary::measured(container, images, sizes, now),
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
pub(crate) async fn find(api: &Api, reference: &str) -> Result<Container, ApiError> {
    let containers = api.host.containers().await?;
    Ok(container::find(&containers, reference)?.clone())
}

pub(crate) async fn inspect(
    State(api): State<Api>,
    Extension(version): Extension<ApiVersion>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let container = find(&api, &id).await?;
    let mut shown = view::inspect(&container, version);
    if flag(&query, "size") {
        let (images, sizes) = (api.host.images().await?, api.host.disk_usage().await?);
        let measured = ContainerSummary::measured(&container, &images, &sizes, now());
        shown["SizeRw"] = measured.size_rw.into();
        shown["SizeRootFs"] = measured.size_root_fs.into();
    }
    ok(&shown)
}

pub(crate) async fn logs(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Answer {
    let container = find(&api, &id).await?;
    let options = LogOptions::from_query(&query, false)?;
    let lines = api
        .host
        .container_logs(&container.id, options.query.clone())
        .await?;
    Ok(stream(lines, options, container.spec.tty))
}

pub(crate) async fn remove(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Answer {
    let container = find(&api, &id).await?;
    let force = flag(&query, "force");
    if container.is_running() && !force {
        let text = format!(
            "cannot remove container \"{id}\": container is running: stop the container before removing or force remove"
        );
        return Err(Refusal::new(409, text).into());
    }
    api.host.remove_container(&container.id, force).await?;
    done(StatusCode::NO_CONTENT)
}

/// Removes the containers that do not run.
pub(crate) async fn prune(State(api): State<Api>, query: Query) -> Answer {
    let filters = parse(&query, filters::PRUNE)?;
    let sizes = api.host.disk_usage().await?;
    let mut pruned = ContainersPruned::default();
    for container in api.host.containers().await? {
        let wanted = !container.is_running()
            && filters::prunable(&filters, &container.labels, container.created_at, now())?;
        if !wanted {
            continue;
        }
        match api.host.remove_container(&container.id, false).await {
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

pub(crate) async fn stop(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Answer {
    let container = find(&api, &id).await?;
    if !container.is_running() {
        return done(StatusCode::NOT_MODIFIED);
    }
    let seconds = match query.get("t").map_or("", String::as_str) {
        "" => None,
        text => {
            let seconds = text.parse::<u64>();
            Some(seconds.map_err(|_| Refusal::invalid_value("t", text))?)
        }
    };
    api.host.stop_container(&container.id, seconds).await?;
    done(StatusCode::NO_CONTENT)
}

pub(crate) async fn kill(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Answer {
    let containers = api.host.containers().await?;
    let container = container::find(&containers, &id).map_err(|refusal| {
        let text = format!("cannot kill container: {id}: {refusal}");
        Refusal::new(refusal.status(), text)
    })?;
    if !container.is_running() {
        let text = format!(
            "cannot kill container: {id}: container {} is not running",
            container.id
        );
        return Err(Refusal::new(409, text).into());
    }
    let signal = query.get("signal").map_or("", String::as_str);
    api.host.kill_container(&container.id, signal).await?;
    done(StatusCode::NO_CONTENT)
}

/// Answers with the exit code of a container as soon as it has ended.
pub(crate) async fn wait(State(api): State<Api>, Path(id): Path<String>, query: Query) -> Answer {
    let condition = query.get("condition").map_or("", String::as_str);
    if !matches!(condition, "" | "not-running" | "next-exit") {
        return Err(Refusal::unsupported(format!("condition {condition:?}")).into());
    }
    let container = find(&api, &id).await?;
    let status_code = api.host.wait_container(&container.id).await?;
    ok(&Waited { status_code })
}
