//! `container`: this host's containers.

mod ls;
mod rm;

pub(super) use ls::with_sizes;

use serde_json::Value;
use swarm_api::container::exec::ExecCreated;

use super::{Arguments, Command, exec, handler, leaf, logs};
use crate::app::App;
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};

const LS_NAMES: &str = "{} container ls, {} container list, {} container ps, {} ps";

/// `ps`.
pub(super) const PS: Command = leaf(
    "ps",
    "List containers",
    "[OPTIONS]",
    Arguments::None,
    (ls::flags, handler!(ls::run)),
)
.also(LS_NAMES);

/// `exec`.
pub(super) const EXEC: Command = leaf(
    "exec",
    "Execute a command in a running container",
    "[OPTIONS] CONTAINER COMMAND [ARG...]",
    Arguments::AtLeast(2),
    (exec::flags, handler!(run_exec)),
)
.flags_first()
.also("{} container exec, {} exec");

/// `logs`.
pub(super) const LOGS: Command = leaf(
    "logs",
    "Fetch the logs of a container",
    "[OPTIONS] CONTAINER",
    Arguments::Exactly(1),
    (logs_flags, handler!(run_logs)),
)
.also("{} container logs, {} logs");

/// `rm`.
pub(super) const RM: Command = leaf(
    "rm",
    "Remove one or more containers",
    "[OPTIONS] CONTAINER [CONTAINER...]",
    Arguments::AtLeast(1),
    (rm::flags, handler!(rm::run)),
)
.also("{} container rm, {} container remove, {} rm")
.alias(&["remove"]);

pub(super) const COMMANDS: &[Command] = &[EXEC, LOGS, PS.named("ls", &["ps", "list"]), RM];

fn logs_flags() -> Vec<Flag> {
    let until = "Show logs before a timestamp (e.g. \"2013-01-02T13:23:37Z\") or relative (e.g. \"42m\" for 42 minutes)";
    let mut flags = logs::flags();
    flags.push(flag("until", Kind::Text, until));
    flags
}

async fn run_logs(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    // Two of its fields are needed, and the engine has no type for this object.
    let path = format!("/containers/{name}/json");
    let container: Value = app.client.get(&path, &[]).await?;
    let id = container["Id"].as_str().unwrap_or(name);
    let path = format!("/containers/{id}/logs");
    let response = logs::request(app, matches, &path, matches.on("details")).await?;
    if container["Config"]["Tty"] == true {
        logs::copy_raw(app, response).await
    } else {
        logs::copy_framed(app, response, None).await
    }
}

async fn run_exec(app: &mut App, matches: &Matches) -> Outcome {
    let request = exec::request(app, matches, &matches.args[1..])?;
    let path = format!("/containers/{}/exec", matches.args[0]);
    let created: ExecCreated = app.client.post(&path, &[], &request).await?;
    exec::start(app, &format!("/exec/{}", created.id), &request).await
}
