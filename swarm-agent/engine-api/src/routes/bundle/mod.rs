//! `/swarm.v1/bundle`: the files of a bug report. Objects and events are those that the role `view`
//! gets, without the values of users' labels, so that no list of confidential fields is kept here.

mod nodes;

use std::fmt::Display;

use axum::{Router, body::Body, extract::Request};
use futures::{StreamExt as _, future::join_all};
use http_body_util::{BodyExt as _, Limited};
use serde_json::Value;
use swarm_agent_core::redaction::Redactor;
use swarm_api::{
    HttpError,
    swarm::extensions::{
        bundle::{DiagnosticBundle, MAX_BYTES, TIME_LIMIT},
        problem::STATUS_PATH,
    },
    traffic, version,
};
use swarm_model::agent_call::DiagnosticFile;
use swarm_model::requests::ServiceSelection;
use tokio::time::{Instant, timeout_at};
use tower::ServiceExt as _;

use crate::{
    Api, Role,
    access::Caller,
    http::request::{HandlerResult, ok},
};

/// The routes whose replies are files, from the smallest to the largest.
const VIEWS: [(&str, &str); 8] = [
    ("version.json", "/version"),
    ("info.json", "/info"),
    ("status.json", STATUS_PATH),
    ("network-test.json", traffic::TEST),
    ("networks.json", "/networks"),
    ("nodes.json", "/nodes"),
    ("services.json", "/services?status=true"),
    ("tasks.json", "/tasks"),
];
/// The labels that keep their values. Others can hold a password, as those for Traefik do.
const OWN_LABELS: [&str; 3] = ["swarm.", "com.docker.swarm.", "com.docker.stack."];

/// The reason for which a file is missing.
#[derive(Debug, thiserror::Error)]
enum Missing {
    #[error("no reply within the time limit of {TIME_LIMIT:?}")]
    Late,
    #[error("beyond the size limit of {} MiB", MAX_BYTES >> 20)]
    TooLarge,
    #[error("{0}")]
    Failed(String),
}

fn failed(error: impl Display) -> Missing {
    Missing::Failed(error.to_string())
}

async fn within<T>(
    deadline: Instant,
    part: impl Future<Output = Result<T, Missing>>,
) -> Result<T, Missing> {
    let result = timeout_at(deadline, part).await;
    result.unwrap_or(Err(Missing::Late))
}

/// `routes` are all routes of the API.
pub(super) async fn collect(api: Api, routes: Router, mut viewer: Caller) -> HandlerResult {
    (viewer.role, viewer.services) = (Role::View, Vec::new());
    let deadline = Instant::now() + TIME_LIMIT;
    let views = VIEWS.map(|(name, path)| {
        let reply = within(deadline, view(routes.clone(), viewer.clone(), path));
        async move { DiagnosticFile::new(name, reply.await) }
    });
    let (mut files, of_nodes, redactor) = tokio::join!(
        join_all(views),
        nodes::files(&api, deadline),
        redactor(&api, deadline),
    );
    // The size limit takes the tasks before the nodes' files.
    let tasks = files.pop();
    let events = DiagnosticFile::new("events.jsonl", events(&api, &viewer).await);
    files.push(events);
    files.extend(of_nodes.into_iter().chain(tasks));
    let bundle = tokio::task::spawn_blocking(move || assemble(files, &redactor, MAX_BYTES)).await;
    ok(&bundle.map_err(|error| HttpError::new(500, format!("cannot make the bundle: {error}")))?)
}

/// The reply of a route to `viewer`.
async fn view(routes: Router, viewer: Caller, path: &str) -> Result<String, Missing> {
    let request = Request::get(path).extension(version::CURRENT);
    let request = request.extension(viewer).body(Body::empty());
    let Ok(response) = routes.oneshot(request.map_err(failed)?).await;
    let is_success = response.status().is_success();
    let body = Limited::new(response.into_body(), MAX_BYTES)
        .collect()
        .await;
    let body = body.map_err(|_| Missing::TooLarge)?.to_bytes();
    let mut reply: Value = serde_json::from_slice(&body).map_err(failed)?;
    if !is_success {
        return Err(failed(reply["message"].as_str().unwrap_or("refused")));
    }
    empty_labels(&mut reply);
    Ok(format!("{reply:#}\n"))
}

fn is_own(label: &str) -> bool {
    OWN_LABELS.iter().any(|prefix| label.starts_with(prefix))
}

fn empty_labels(value: &mut Value) {
    match value {
        Value::Object(members) => {
            match members.get_mut("Labels") {
                Some(Value::Object(labels)) => {
                    let foreign = labels.iter_mut().filter(|(name, _)| !is_own(name));
                    foreign.for_each(|(_, value)| *value = Value::Null);
                }
                // Those of `/info` are a list of `name=value`.
                Some(labels) => *labels = Value::Null,
                None => {}
            }
            members.values_mut().for_each(empty_labels);
        }
        Value::Array(items) => items.iter_mut().for_each(empty_labels),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// The events that this agent keeps, one a line.
async fn events(api: &Api, viewer: &Caller) -> Result<String, Missing> {
    let past: Vec<_> = api.events.subscribe(true, false).collect().await;
    let mut lines = String::new();
    for mut event in past {
        event.labels.retain(|name| is_own(name));
        if let Some(event) = viewer.visible(event) {
            lines += &serde_json::to_string(&event.message(version::CURRENT)).map_err(failed)?;
            lines.push('\n');
        }
    }
    Ok(lines)
}

/// The values of all services. A manager's log can quote one that has no task on its node.
async fn redactor(api: &Api, deadline: Instant) -> Redactor {
    let mut redactor = Redactor::default();
    let services = within(deadline, async {
        let is_manager = api.swarm.membership().await.control_available;
        let services = if is_manager {
            api.control
                .services(ServiceSelection::ALL)
                .await
                .map_err(failed)?
        } else {
            Vec::new()
        };
        Ok(services)
    });
    for service in services.await.unwrap_or_default() {
        for spec in [service.spec].iter().chain(&service.previous_spec) {
            redactor.add_container(&spec.task.container, spec.task.log_driver.as_ref());
        }
    }
    redactor
}

/// Takes the files in their order, as far as they fit.
fn assemble(files: Vec<DiagnosticFile>, redactor: &Redactor, max_bytes: usize) -> DiagnosticBundle {
    let (mut bundle, mut left) = (DiagnosticBundle::default(), max_bytes);
    for DiagnosticFile { name, text, error } in files {
        if !error.is_empty() {
            bundle.missing.insert(name, redactor.redact(&error));
            continue;
        }
        let logs = [DiagnosticFile::AGENT_LOG, DiagnosticFile::MANAGER_LOG];
        let is_log = logs.iter().any(|log| name.ends_with(log));
        let text = if is_log && text.len() <= left {
            redactor.redact(&text)
        } else {
            text
        };
        if let Some(rest) = left.checked_sub(text.len()) {
            left = rest;
            bundle.files.insert(name, text);
        } else {
            bundle.missing.insert(name, Missing::TooLarge.to_string());
        }
    }
    bundle
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_file_beyond_the_size_or_the_time_limit_is_named_as_missing() {
        let file = |name, text: &str| DiagnosticFile::new(name, Ok::<_, Missing>(text.to_owned()));
        let late = DiagnosticFile::new("late", within(Instant::now(), pending()).await);
        let files = vec![file("a", "123"), late, file("b", "123"), file("c", "12")];
        let expected = json!({
            "Files": {"a": "123", "c": "12"},
            "Missing": {
                "b": "beyond the size limit of 64 MiB",
                "late": "no reply within the time limit of 30s",
            },
        });
        assert_eq!(json!(assemble(files, &Redactor::default(), 5)), expected);
    }
}
