//! Checks, creates, changes and waits for single services, in either engine.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use swarm_api::swarm::node::Node;
use swarm_api::swarm::service::{PREVIEW_PATH, Service, ServicePreview};
use swarm_api::swarm::task::Task;

use super::nodes;
use super::raft::Values;
use crate::client::{Client, filters};
use crate::compose::reworded;
use crate::error::{CliError, Outcome};
use crate::import::{Candidate, Engine, Host, Plan, has_stopped, parking};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A swarm changes a service's version by itself, as when it allocates a port.
const UPDATE_ATTEMPTS: u32 = 5;

async fn preview(client: &Client, mut spec: Value) -> Result<ServicePreview, CliError> {
    spec["Name"] = "import-dry-run".into();
    client.post(PREVIEW_PATH, &[], &spec).await
}

/// Adds what only our managers know: ports that are taken, and their limits.
pub(super) async fn check(client: &Client, own: &Engine, plan: &mut Plan) -> Outcome {
    let services = plan.groups.iter_mut().flat_map(|group| &mut group.services);
    for service in services.filter(|it| it.refusals.is_empty()) {
        match preview(client, service.spec_for(own)).await {
            Err(CliError::Daemon {
                status: 400..=499 | 501,
                message,
            }) => service.refusals.push(reworded(&message)),
            other => drop(other?),
        }
    }
    Ok(())
}

/// Fails if fewer tasks would find a node than run in Docker. It needs the nodes' labels.
pub(super) async fn check_placement(client: &Client, own: &Engine, service: &Candidate) -> Outcome {
    let preview = preview(client, service.spec_for(own)).await?;
    let placed: u64 = preview.placed.iter().map(|node| node.tasks).sum();
    let running = service.record.running;
    if placed >= running || placed > 0 && preview.waiting == 0 {
        return Ok(());
    }
    let refused: Vec<&str> = preview
        .refused
        .iter()
        .map(|it| it.reason.as_str())
        .collect();
    let reasons = if preview.waiting == 0 {
        refused.join("; ")
    } else {
        preview.problem.clone()
    };
    Err(CliError::refused(format!(
        "service {} stays in Docker: only {placed} of its {running} tasks would find a node ({reasons})",
        service.name
    )))
}

/// Creates it in place of an earlier parked one, whose mode and image may be others.
pub(super) async fn create_parked(
    client: &Client,
    own: &Engine,
    service: &Candidate,
    values: &Values,
) -> Outcome {
    if let Some(earlier) = own.service(&service.name) {
        // An interrupted undo may have left tasks that are still stopping.
        until_stopped(client, &[&earlier.id], Duration::from_mins(5)).await?;
        client
            .delete(&format!("/services/{}", earlier.id), &[])
            .await?;
    }
    let mut spec = service.spec_for(own);
    parking::park(&mut spec, &service.version.to_string());
    let login = values.logins.get(&service.id).map_or("", String::as_str);
    let headers = [("X-Registry-Auth", login)];
    let created = client.post_with::<Value>("/services/create", &[], &spec, &headers);
    created.await.map(drop).map_err(|error| CliError::Target {
        target: format!("service {}", service.name),
        source: Box::new(error),
    })
}

/// Edits the specification that a service has now, and returns the service's ID. Its registry login
/// stays.
pub(super) async fn change(
    client: &Client,
    service: &str,
    edit: impl Fn(&mut Value),
) -> Result<String, CliError> {
    let mut attempts = 1;
    loop {
        let mut found: Value = client.get(&format!("/services/{service}"), &[]).await?;
        let id = found["ID"].as_str().unwrap_or_default().to_owned();
        let version = json!(found["Version"]["Index"]).to_string();
        edit(&mut found["Spec"]);
        let route = format!("/services/{id}/update");
        match client
            .send(&route, &[("version", &version)], &found["Spec"])
            .await
        {
            Err(CliError::Daemon { message, .. })
                if message.contains("out of sequence") && attempts < UPDATE_ATTEMPTS =>
            {
                attempts += 1;
            }
            sent => return sent.map(|()| id),
        }
    }
}

/// Tasks on a node that is down are not waited for: the plan has refused those with data.
pub(super) async fn until_stopped(client: &Client, ids: &[&str], timeout: Duration) -> Outcome {
    let nodes: Vec<Node> = client.get("/nodes", &[]).await?;
    let down = nodes.iter().filter(|node| node.status.state == "down");
    let down: BTreeSet<&String> = down.map(|node| &node.id).collect();
    let lagging = |tasks: &[Task]| {
        let task = tasks
            .iter()
            .find(|it| !has_stopped(it) && !down.contains(&it.node_id))?;
        Some(format!("task {} has not stopped", task.id))
    };
    until(client, ids, timeout, lagging).await
}

/// Waits until as many tasks run as did before, or else all that the service has.
pub(super) async fn until_running(
    client: &Client,
    services: &[(String, &Candidate)],
    timeout: Duration,
) -> Outcome {
    let ids: Vec<&str> = services.iter().map(|(id, _)| id.as_str()).collect();
    let lagging = |tasks: &[Task]| {
        services.iter().find_map(|(id, service)| {
            let own = tasks.iter().filter(|task| task.service_id == *id);
            let wanted = own
                .clone()
                .filter(|it| ["ready", "running"].contains(&&*it.desired_state));
            let running = wanted
                .clone()
                .filter(|it| it.status.state == "running")
                .count() as u64;
            let expected = service.record.running.min(wanted.count().max(1) as u64);
            let failed = own
                .filter(|it| !it.status.err.is_empty())
                .max_by_key(|it| it.version.index);
            let why = failed.map_or_default(|it| format!(": {}", it.status.err));
            let name = &service.name;
            (running < expected)
                .then(|| format!("{running} of {expected} tasks of {name} run{why}"))
        })
    };
    until(client, &ids, timeout, lagging).await
}

/// Waits until the nodes see no container of Docker's services. Docker's list of tasks does not
/// suffice: a task can vanish from it while its container is still stopping.
pub(super) async fn until_gone(
    client: &Client,
    hosts: &[Host],
    ids: &[&str],
    timeout: Duration,
) -> Outcome {
    let waits = stream::iter(hosts).map(|host| {
        poll(timeout, async || {
            let survey = nodes::survey(client, &host.id, &(Vec::new(), Vec::new())).await?;
            let left = survey
                .containers
                .iter()
                .find(|it| ids.contains(&it.service.as_str()));
            Ok(left.map(|it| format!("Docker's container {} has not stopped", it.name)))
        })
    });
    waits
        .buffer_unordered(nodes::CONCURRENT_CALLS)
        .try_collect()
        .await
}

/// Fails if Docker has updated a service or moved it away from its data, which a long copy leaves
/// time for.
pub(super) async fn check_unchanged(docker: &Client, service: &Candidate) -> Outcome {
    let now: Service = docker
        .get(&format!("/services/{}", service.id), &[])
        .await?;
    let filter = filters([
        ("service", service.id.as_str()),
        ("desired-state", "running"),
    ]);
    let tasks: Vec<Task> = docker.get("/tasks", &[("filters", &filter)]).await?;
    let is_elsewhere =
        |task: &Task| !has_stopped(task) && !service.record.nodes.contains(&task.node_id);
    if now.version.index != service.version
        || !service.data.is_empty() && tasks.iter().any(is_elsewhere)
    {
        return Err(CliError::refused(format!(
            "service {} has changed meanwhile",
            service.name
        )));
    }
    Ok(())
}

async fn until(
    client: &Client,
    ids: &[&str],
    timeout: Duration,
    lagging: impl Fn(&[Task]) -> Option<String>,
) -> Outcome {
    if ids.is_empty() {
        return Ok(());
    }
    let filter = filters(ids.iter().map(|id| ("service", *id)));
    poll(timeout, async || {
        let tasks: Vec<Task> = client.get("/tasks", &[("filters", &filter)]).await?;
        Ok(lagging(&tasks))
    })
    .await
}

/// Repeats `lagging` until it names nothing that is still to come.
async fn poll(
    timeout: Duration,
    lagging: impl AsyncFn() -> Result<Option<String>, CliError>,
) -> Outcome {
    let began = Instant::now();
    while let Some(why) = lagging().await? {
        if began.elapsed() >= timeout {
            return Err(CliError::refused(format!("timeout: {why}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
