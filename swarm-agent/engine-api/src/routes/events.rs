//! `/events`: the events of the cluster and of this node, and the tasks that publish them.

use std::{future::ready, time::Duration};

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{HeaderMap, header},
    response::IntoResponse as _,
};
use futures::{StreamExt as _, stream};
use swarm_api::{
    HttpError, filters,
    json::parse_timestamp,
    system::events::EventFilters,
    version::{ApiVersion, V1_52},
};

use crate::{
    Api,
    access::Caller,
    http::request::{HandlerResult, Query, now, parse_filters},
    preconditions,
    routes::lookup::manager,
};

/// How long to wait before this node's manager is asked again. It may be starting, or there may be
/// none.
const MANAGER_RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn events(
    State(api): State<Api>,
    Extension(version): Extension<ApiVersion>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    query: Query,
) -> HandlerResult {
    let given = |name: &str| query.get(name).filter(|text| !text.is_empty());
    let time = |name: &'static str| {
        let read = |text: &String| {
            parse_timestamp(text).ok_or_else(|| HttpError::invalid_value(name, text))
        };
        given(name).map(read).transpose()
    };
    let (since, until) = (time("since")?, time("until")?);
    if until.is_some() && until < since {
        let (since, until) = (&query["since"], &query["until"]);
        let text = format!("`since` time ({since}) cannot be after `until` time ({until})");
        return Err(HttpError::invalid(text).into());
    }
    let filters = parse_filters(&query, filters::EVENTS)?;
    let wanted = EventFilters::new(filters, since.unwrap_or_default(), until);
    let left = until.map(|until| until.since(now()));
    let is_open_ended = left != Some(Duration::ZERO);
    let tasks = if is_open_ended && wanted.wants_tasks() {
        manager(&api).await?;
        api.control.events(true).await?
    } else {
        stream::empty().boxed()
    };
    let own = api
        .events
        .subscribe(since.or(until).is_some(), is_open_ended);
    let (content_type, separator) = format(&headers, version);
    let lines = stream::select(own, tasks)
        .filter_map(move |event| ready(caller.visible(event).filter(|it| wanted.accept(it))))
        .map(move |event| {
            serde_json::to_string(&event.message(version))
                .map(|json| format!("{separator}{json}\n"))
        });
    let body = Body::from_stream(lines.take_until(end(left.filter(|_| is_open_ended))));
    Ok(([(header::CONTENT_TYPE, content_type)], body).into_response())
}

/// The media type that the client accepts, and what comes before each event in it (RFC 7464).
fn format(headers: &HeaderMap, version: ApiVersion) -> (&'static str, &'static str) {
    const FORMATS: [(&str, &str); 3] = [
        ("application/x-ndjson", ""),
        ("application/jsonl", ""),
        ("application/json-seq", "\x1e"),
    ];
    if version < V1_52 {
        return ("application/json", "");
    }
    let accepted = headers.get_all(header::ACCEPT).iter();
    let mut accepted =
        accepted.flat_map(|value| value.to_str().unwrap_or_default().split([',', ';']));
    let known =
        accepted.find_map(|name| FORMATS.into_iter().find(|format| format.0 == name.trim()));
    known.unwrap_or(FORMATS[0])
}

/// Returns when the time that the client asked for is over.
async fn end(left: Option<Duration>) {
    match left {
        Some(left) => tokio::time::sleep(left).await,
        None => std::future::pending().await,
    }
}

/// Publishes the events of this node's containers.
pub(crate) async fn forward_container_events(api: Api) {
    let mut events = api.containers.events();
    while let Some(event) = events.next().await {
        api.events.publish(event);
    }
}

/// Publishes the events of the cluster, while this node is a manager. Clients that listen for long
/// do not notice when the manager is restarted.
pub(crate) async fn forward_cluster_events(api: Api) {
    loop {
        if preconditions::check_manager(&api.swarm.membership().await).is_ok()
            && let Ok(mut changes) = api.control.events(false).await
        {
            // After the subscription, so that no change falls between the two.
            match api.control.past_events().await {
                Ok(past) => api.events.restore(past),
                Err(error) => tracing::debug!(%error, "cannot get the manager's past events"),
            }
            while let Some(event) = changes.next().await {
                api.events.publish(event);
            }
        }
        tokio::select! {
            () = tokio::time::sleep(MANAGER_RETRY_DELAY) => {}
            () = api.events.new_manager.notified() => {}
        }
    }
}
