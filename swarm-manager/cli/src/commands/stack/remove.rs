//! `stack rm`.

use std::time::Duration;

use serde_json::Value;
use swarm_api::swarm::{node::Node, task::Task};

use super::{checked, members};
use crate::app::App;
use crate::commands::wait::{PROGRESS_DEADLINE, deadline, now};
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::progress::stall::Stall;

pub(super) const POLL: Duration = Duration::from_millis(200);
/// The states of tasks that have ended.
const ENDED: [&str; 6] = [
    "complete", "shutdown", "failed", "rejected", "orphaned", "remove",
];

/// The kinds of a stack's objects, in the order in which they can be removed.
const KINDS: [&str; 4] = ["service", "secret", "config", "network"];

pub(super) fn flags() -> Vec<Flag> {
    vec![
        flag("detach", Kind::Bool, "Do not wait for stack removal")
            .short('d')
            .default("true"),
        PROGRESS_DEADLINE,
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let mut errors = Vec::new();
    for stack in &matches.args {
        checked(stack)?;
    }
    for stack in &matches.args {
        let removed = remove(app, stack).await;
        match removed {
            Ok(()) if !matches.on("detach") => wait(app, stack, deadline(matches)).await?,
            Ok(()) => {}
            Err(error) => errors.push(error),
        }
    }
    join(errors)
}

async fn remove(app: &mut App, stack: &str) -> Outcome {
    let wanted = members(stack, []);
    let mut found = Vec::new();
    for kind in KINDS {
        let list = format!("/{kind}s");
        let listed = app.client.get(&list, &[("filters", &wanted)]).await;
        let mut objects: Vec<Value> = match listed {
            // An engine that has no such objects.
            Err(error) if error.is_not_found() => Vec::new(),
            listed => listed?,
        };
        objects.sort_by_cached_key(|object| name(object).to_owned());
        found.extend(objects.into_iter().map(|object| (kind, object)));
    }
    if found.is_empty() {
        return app.warn(format_args!("Nothing found in stack: {stack}"));
    }
    let mut failed = false;
    for (kind, object) in found {
        failed |= !remove_object(app, kind, &object).await?;
    }
    if failed {
        let text = format!("failed to remove some resources from stack: {stack}");
        return Err(CliError::refused(text));
    }
    Ok(())
}

fn name(object: &Value) -> &str {
    let name = object["Spec"]["Name"].as_str();
    name.or_else(|| object["Name"].as_str()).unwrap_or_default()
}

/// Returns whether the object was removed.
pub(super) async fn remove_object(
    app: &mut App,
    kind: &str,
    object: &Value,
) -> Result<bool, CliError> {
    app.say(format_args!("Removing {kind} {}", name(object)))?;
    let id = object["ID"].as_str().or_else(|| object["Id"].as_str());
    let id = id.unwrap_or_default();
    let removed = app.client.delete(&format!("/{kind}s/{id}"), &[]).await;
    match removed {
        Ok(()) => Ok(true),
        Err(error) => {
            app.warn(format_args!("Failed to remove {kind} {id}: {error}"))?;
            Ok(false)
        }
    }
}

/// Waits until all tasks of the stack have ended, or only nodes that are down have some.
async fn wait(app: &App, stack: &str, deadline: i64) -> Outcome {
    let (wanted, mut stall) = (members(stack, []), Stall::default());
    loop {
        let mut tasks: Vec<Task> = app.client.get("/tasks", &[("filters", &wanted)]).await?;
        tasks.retain(|task| !ENDED.contains(&task.status.state.as_str()));
        if tasks.is_empty() {
            return Ok(());
        }
        let nodes: Vec<Node> = app.client.get("/nodes", &[]).await?;
        let awaited = (nodes.iter()).filter(|node| tasks.iter().any(|it| it.node_id == node.id));
        if let Some(names) = stall.down_nodes(awaited, now(app), deadline) {
            return Err(CliError::refused(format!(
                "stack {stack} is removed, but its tasks may still run on nodes that are down: {names}. They stop when the nodes return"
            )));
        }
        tokio::time::sleep(POLL).await;
    }
}
