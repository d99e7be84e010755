//! `status`: the state of the swarm and its problems on one screen. Docker has no such command.

mod bundle;
mod screen;

use std::time::Duration;

use swarm_api::swarm::extensions::problem::{STATUS_PATH, Status};

use super::{Arguments, Command, handler, leaf, stats::Screen};
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};

const WATCH_PERIOD: Duration = Duration::from_secs(2);

pub(super) const STATUS: Command = leaf(
    "status",
    "Show the state of the swarm and its problems; exit with 1 if it has any",
    "[OPTIONS]",
    Arguments::Exactly(0),
    (flags, handler!(run)),
);

fn flags() -> Vec<Flag> {
    vec![
        flag(
            "bundle",
            Kind::Text,
            "Write a file for a bug report, with the checks and logs of all nodes",
        ),
        flag(
            "format",
            Kind::Text,
            "Format the output: \"table\" (default) or \"json\"",
        ),
        flag(
            "watch",
            Kind::Bool,
            "Print the status again whenever it changes",
        ),
    ]
}

async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let (format, is_watching) = (matches.text("format"), matches.on("watch"));
    if let Some(path) = matches.given_text("bundle") {
        if is_watching || !format.is_empty() {
            return Err(CliError::refused(
                "--bundle cannot be combined with --format or --watch",
            ));
        }
        return bundle::write(app, path).await;
    }
    if !["", "table", "json"].contains(&format) {
        let text = format!("invalid format {format:?}: expected \"table\" or \"json\"");
        return Err(CliError::refused(text));
    }
    let mut screen = Screen::with_period(WATCH_PERIOD, is_watching);
    let (mut shown, mut is_first, mut is_well) = (String::new(), true, false);
    while screen.next().await {
        let text = match app.client.get::<Status>(STATUS_PATH, &[]).await {
            Ok(status) => {
                is_well = status.problems.is_empty();
                printed(&status, format, app.now())?
            }
            // A watch outlasts a restart of the agent.
            Err(error) if !is_first => {
                app.warn(error)?;
                shown.clear();
                continue;
            }
            Err(error) => return Err(error),
        };
        is_first = false;
        if text != shown {
            screen.show(app, &text)?;
            shown = text;
        }
    }
    CliError::exit((!is_well).into())
}

fn printed(status: &Status, format: &str, now: jiff::Timestamp) -> Result<String, CliError> {
    if format != "json" {
        return Ok(screen::text(status, now));
    }
    let json = serde_json::to_string(status);
    Ok(json.map_err(|error| CliError::json(STATUS_PATH, error))? + "\n")
}
