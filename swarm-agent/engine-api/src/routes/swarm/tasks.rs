//! `/tasks`.

use std::collections::{BTreeMap, BTreeSet};

use axum::{
    Extension,
    extract::{Path, State},
};
use swarm_api::{
    filters::{self, Filters, TaskFilters},
    logs::LogOptions,
    swarm::task::Task,
};
use swarm_model::{
    id::{NodeId, ServiceId},
    requests::{ServiceSelection, TaskScope, public_error},
    types,
};

use crate::{
    Api, LogSelector,
    access::Caller,
    http::{
        error::ApiError,
        log_stream::stream,
        request::{HandlerResult, Query, ok, parse_filters},
    },
    routes::{
        lookup::{self, manager, networks_by_id, node},
        release,
    },
};

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> HandlerResult {
    let filters = parse_filters(&query, filters::TASKS)?;
    manager(&api).await?;
    let wanted_services = services(&api, &filters).await?;
    let wanted_nodes = nodes(&api, &filters).await?;
    let scope = scope(wanted_services.as_ref(), wanted_nodes.as_ref());
    let filters = TaskFilters::new(filters, wanted_services, wanted_nodes)?;
    let tasks = api.control.tasks(scope).await?;
    // Clients that wait for an update poll this list, so only what the response needs is fetched.
    let (all, nodes) = if filters.needs_services() && !tasks.is_empty() {
        let ids: BTreeSet<&ServiceId> = tasks.iter().map(|task| &task.service).collect();
        let selection = ServiceSelection {
            ids: ids.into_iter().map(ToString::to_string).collect(),
            ..ServiceSelection::default()
        };
        tokio::try_join!(api.control.services(&selection), api.control.nodes())?
    } else {
        (Vec::new(), Vec::new())
    };
    let nodes: BTreeMap<_, _> = nodes.iter().map(|node| (&node.id, node)).collect();
    let by_id: BTreeMap<_, _> = all.iter().map(|service| (&service.id, service)).collect();
    let networks = if tasks.iter().all(|task| task.attachments.is_empty()) {
        BTreeMap::new()
    } else {
        networks_by_id(&api).await?
    };
    let listed: Vec<Task> = tasks
        .into_iter()
        .filter(|task| {
            let (service, node) = (by_id.get(&task.service), nodes.get(&task.node));
            filters.matches(task, service.copied(), node.copied())
        })
        .map(|task| Task::from_core(&visible(task, &caller), &networks))
        .collect();
    ok(&listed)
}

/// The task with as much of its error as the caller may read.
fn visible(mut task: types::Task, caller: &Caller) -> types::Task {
    if !caller.may_read_all(task.service.as_str()) {
        task.status.err = public_error(&task);
    } else if !caller.may_read_output() {
        task.status
            .edit_conditions(|all| all.retain(|it| it.kind != types::ConditionKind::ProbeOutput));
    }
    task
}

/// The services that the `service` filter names. Fails for an unknown one.
async fn services(api: &Api, filters: &Filters) -> Result<Option<BTreeSet<ServiceId>>, ApiError> {
    let Some(references) = filters.values("service") else {
        return Ok(None);
    };
    let mut found = BTreeSet::new();
    for reference in references {
        found.insert(api.control.service(reference).await?.id);
    }
    Ok(Some(found))
}

/// The nodes that the `node` filter names. Fails for an unknown one.
async fn nodes(api: &Api, filters: &Filters) -> Result<Option<BTreeSet<NodeId>>, ApiError> {
    let Some(references) = filters.values("node") else {
        return Ok(None);
    };
    let mut found = BTreeSet::new();
    for reference in references {
        found.insert(node(api, reference).await?.id);
    }
    Ok(Some(found))
}

/// The smallest list that holds the response. Clients poll the tasks of one service five times a
/// second.
fn scope(services: Option<&BTreeSet<ServiceId>>, nodes: Option<&BTreeSet<NodeId>>) -> TaskScope {
    let only = |ids: &BTreeSet<ServiceId>| (ids.len() == 1).then(|| ids.first().cloned())?;
    if let Some(service) = services.and_then(only) {
        return TaskScope::Service(service);
    }
    match nodes {
        Some(ids) if ids.len() == 1 => ids
            .first()
            .map_or(TaskScope::All, |node| TaskScope::Node(node.clone())),
        Some(_) | None => TaskScope::All,
    }
}

pub(crate) async fn inspect(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> HandlerResult {
    manager(&api).await?;
    let task = visible(api.control.task(&id).await?, &caller);
    ok(&Task::from_core(&task, &networks_by_id(&api).await?))
}

pub(crate) async fn logs(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    let options = LogOptions::from_query(&query, true)?;
    manager(&api).await?;
    let task = lookup::task(&api, &id).await?;
    release::check_logs(&caller, &task.service, &task.service_annotations.name)?;
    let lines = api
        .control
        .logs(LogSelector::Task(task.id), options.query.clone())
        .await?;
    Ok(stream(lines, options, task.spec.container.tty))
}
