//! `service exec`: a command in a task on any node.

use std::time::Duration;

use swarm_api::container::exec::ExecCreated;
use swarm_api::swarm::node::Node;
use swarm_api::swarm::service::Service;
use swarm_api::swarm::sleep::wake_path;
use swarm_api::swarm::task::Task;

use crate::app::App;
use crate::client::filters;
use crate::commands::exec;
use crate::commands::resolve::node_reference;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

/// The pause between two looks at a service that wakes.
const POLL: Duration = Duration::from_millis(100);

pub(super) fn flags() -> Vec<Flag> {
    let mut flags = exec::flags();
    flags.push(flag("node", Kind::Text, "Choose a task on this node"));
    flags
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let request = exec::request(app, matches, &matches.args[1..])?;
    let task = choose(app, &matches.args[0], matches.text("node")).await?;
    let path = format!("/tasks/{task}/exec");
    let created: ExecCreated = app.client.post(&path, &[], &request).await?;
    exec::start(app, &format!("/exec/{}", created.id), &request).await
}

/// The identifier of the task to run the command in.
async fn choose(app: &App, name: &str, node: &str) -> Result<String, CliError> {
    let (mut tasks, mut place) = (named(app, name).await?, String::new());
    if !node.is_empty() {
        let path = format!("/nodes/{}", node_reference(app, node).await?);
        let found: Node = app.client.get(&path, &[]).await?;
        tasks.retain(|task| task.node_id == found.id);
        place = format!(" on node {node}");
    }
    let none = || CliError::refused(format!("{name} has no running task{place}"));
    best(tasks).ok_or_else(none)
}

/// The first slot, preferring tasks that stay. One that is not healthy yet is the last choice.
fn best(tasks: Vec<Task>) -> Option<String> {
    let tasks = tasks.into_iter();
    let running = tasks.filter(|task| matches!(task.status.state.as_str(), "running" | "starting"));
    let best = running.min_by_key(|task| {
        let is_leaving = !matches!(task.desired_state.as_str(), "running" | "complete");
        let is_starting = task.status.state != "running";
        (is_leaving, is_starting, task.slot, task.id.clone())
    });
    best.map(|task| task.id)
}

/// The tasks that a name means: `SERVICE`, `SERVICE.SLOT`, `SERVICE.NODE_ID`, one of these two with
/// `.TASK_ID`, or a task's identifier.
async fn named(app: &App, name: &str) -> Result<Vec<Task>, CliError> {
    let unknown = || CliError::refused(format!("no such task or service: {name}"));
    let mut parts = name.splitn(3, '.');
    let first = parts
        .next()
        .filter(|it| !it.is_empty())
        .ok_or_else(unknown)?;
    let (slot, id) = (parts.next(), parts.next().unwrap_or_default());
    let service = app.client.get(&format!("/services/{first}"), &[]).await;
    let Some(service): Option<Service> = unless_missing(service)? else {
        let task = app.client.get(&format!("/tasks/{name}"), &[]).await;
        return Ok(vec![unless_missing(task)?.ok_or_else(unknown)?]);
    };
    wake(app, &service).await?;
    let wanted = filters([("service", service.id.as_str())]);
    let mut tasks: Vec<Task> = app.client.get("/tasks", &[("filters", &wanted)]).await?;
    let is_in = |task: &Task, slot: &str| task.slot.to_string() == slot || task.node_id == slot;
    tasks.retain(|task| slot.is_none_or(|slot| is_in(task, slot)) && task.id.starts_with(id));
    Ok(tasks)
}

/// Wakes a service that sleeps, and waits until a task runs or the wake has failed.
async fn wake(app: &App, service: &Service) -> Outcome {
    if matches!(service.sleep_state(), "awake" | "failed") {
        return Ok(());
    }
    app.client.send(&wake_path(&service.id), &[], &()).await?;
    let path = format!("/services/{}", service.id);
    while app.client.get::<Service>(&path, &[]).await?.sleep_state() == "waking" {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

fn unless_missing<T>(response: Result<T, CliError>) -> Result<Option<T>, CliError> {
    match response {
        Err(error) if error.is_not_found() => Ok(None),
        response => response.map(Some),
    }
}
