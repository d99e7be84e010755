//! `service logs`.

use std::collections::BTreeMap;

use swarm_api::swarm::service::Service;
use swarm_api::swarm::task::Task;
use swarm_api::swarm::task_spec::TaskSpec;

use crate::app::App;
use crate::commands::logs::{self, Prefix};
use crate::commands::resolve::Names;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

pub(super) fn flags() -> Vec<Flag> {
    let mut flags = logs::flags();
    flags.extend([
        flag(
            "no-resolve",
            Kind::Bool,
            "Do not map IDs to Names in output",
        ),
        flag("no-trunc", Kind::Bool, "Do not truncate output"),
        flag("raw", Kind::Bool, "Do not neatly format logs"),
        flag(
            "no-task-ids",
            Kind::Bool,
            "Do not include task IDs in output",
        ),
    ]);
    flags
}

/// Whose logs to show.
struct Target {
    path: String,
    terminal: bool,
    /// The width of the longest slot number.
    width: usize,
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let target = find(app, &matches.args[0]).await?;
    let raw = matches.on("raw");
    if target.terminal && !raw {
        return Err(CliError::refused(
            "tty service logs only supported with --raw",
        ));
    }
    let details = matches.on("details") || !raw;
    let response = logs::request(app, matches, &target.path, details).await?;
    if target.terminal {
        return logs::copy_raw(app, response).await;
    }
    let prefix = Prefix {
        names: Names::new(matches.on("no-resolve")),
        timestamps: matches.on("timestamps"),
        details: matches.on("details"),
        task_ids: !matches.on("no-task-ids"),
        trunc: !matches.on("no-trunc"),
        width: target.width,
        known: BTreeMap::new(),
    };
    logs::copy_framed(app, response, (!raw).then_some(prefix)).await
}

/// Finds the service with this name or id, or else the task with this id.
async fn find(app: &App, name: &str) -> Result<Target, CliError> {
    let has_terminal = |spec: &TaskSpec| spec.container_spec.as_ref().is_some_and(|c| c.tty);
    let (path, query) = (format!("/services/{name}"), [("insertDefaults", "false")]);
    match app.client.get::<Service>(&path, &query).await {
        Ok(service) => {
            let replicas = service.spec.mode.replicated.and_then(|mode| mode.replicas);
            Ok(Target {
                path: format!("/services/{name}/logs"),
                terminal: has_terminal(&service.spec.task_template),
                width: replicas.map_or(1, |count| count.to_string().len()),
            })
        }
        Err(error) if error.is_not_found() => {
            let unknown = |error: CliError| {
                if error.is_not_found() {
                    CliError::refused(format!("no such task or service: {name}"))
                } else {
                    error
                }
            };
            let path = format!("/tasks/{name}");
            let task: Task = app.client.get(&path, &[]).await.map_err(unknown)?;
            Ok(Target {
                path: format!("/tasks/{name}/logs"),
                terminal: has_terminal(&task.spec),
                width: task.slot.to_string().len(),
            })
        }
        Err(error) => Err(error),
    }
}
