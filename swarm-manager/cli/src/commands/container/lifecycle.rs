//! The commands that change the state of existing containers, and print their names.

use std::pin::pin;

use futures_util::{StreamExt as _, stream};
use swarm_api::container::WaitResponse;

use crate::app::App;
use crate::client::Query;
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};

/// How many containers are stopped, killed or paused at a time, as by Docker's client.
const AT_ONCE: usize = 50;

pub(super) const SIGNAL: Flag =
    flag("signal", Kind::Text, "Signal to send to the container").short('s');

pub(super) fn stop_flags() -> Vec<Flag> {
    let help = "Seconds to wait before killing the container";
    vec![
        SIGNAL,
        flag("timeout", Kind::Int, help).short('t').alias("time"),
    ]
}

pub(super) async fn stop(app: &mut App, matches: &Matches) -> Outcome {
    with_timeout(app, matches, "stop", AT_ONCE).await
}

/// One after the other, so that they are not all down together.
pub(super) async fn restart(app: &mut App, matches: &Matches) -> Outcome {
    with_timeout(app, matches, "restart", 1).await
}

async fn with_timeout(app: &mut App, matches: &Matches, action: &str, at_once: usize) -> Outcome {
    let seconds = matches.number("timeout").map(|seconds| seconds.to_string());
    let seconds = seconds.unwrap_or_default();
    let query = [("signal", matches.text("signal")), ("t", &seconds)];
    each(app, matches, action, &query, at_once).await
}

pub(super) async fn kill(app: &mut App, matches: &Matches) -> Outcome {
    let query = [("signal", matches.text("signal"))];
    each(app, matches, "kill", &query, AT_ONCE).await
}

pub(super) async fn pause(app: &mut App, matches: &Matches) -> Outcome {
    each(app, matches, "pause", &[], AT_ONCE).await
}

pub(super) async fn unpause(app: &mut App, matches: &Matches) -> Outcome {
    each(app, matches, "unpause", &[], AT_ONCE).await
}

/// Prints the names in the order of the arguments, whichever request ends first.
async fn each(
    app: &mut App,
    matches: &Matches,
    action: &str,
    query: Query<'_>,
    at_once: usize,
) -> Outcome {
    let App {
        client, terminal, ..
    } = app;
    let one = async |name| {
        let path = format!("/containers/{name}/{action}");
        client.send(&path, query, &()).await.map(|()| name)
    };
    let mut done = pin!(stream::iter(&matches.args).map(one).buffered(at_once));
    let mut errors = Vec::new();
    while let Some(outcome) = done.next().await {
        match outcome {
            Ok(name) => terminal.say(name)?,
            Err(error) => errors.push(error),
        }
    }
    join(errors)
}

pub(super) async fn rename(app: &mut App, matches: &Matches) -> Outcome {
    let (old, new) = (matches.args[0].trim(), matches.args[1].trim());
    if old.is_empty() || new.is_empty() {
        let text = "Error: Neither old nor new names may be empty";
        return Err(CliError::refused(text));
    }
    let path = format!("/containers/{old}/rename");
    let renamed = app.client.send(&path, &[("name", new)], &()).await;
    renamed.map_err(|error| {
        CliError::refused(format!(
            "{error}\nError: failed to rename container named {old}"
        ))
    })
}

pub(super) async fn wait(app: &mut App, matches: &Matches) -> Outcome {
    let mut errors = Vec::new();
    for name in &matches.args {
        let path = format!("/containers/{name}/wait");
        match app.client.post::<WaitResponse>(&path, &[], &()).await {
            Ok(ended) => app.say(ended.status_code)?,
            Err(error) => errors.push(error),
        }
    }
    join(errors)
}
