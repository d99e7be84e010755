//! What the commands that remove unused objects have in common: the confirmation prompt before it,
//! and the report after it.

use std::io::{BufRead, Read as _};

use futures_util::future::LocalBoxFuture;
use serde::de::DeserializeOwned;

use crate::app::App;
use crate::client::filters;
use crate::commands::filter_pairs;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::human;
use crate::values::input::MAX_LINE;

/// The report of a removal, and the bytes that it freed.
pub(crate) type Prune<'a> = LocalBoxFuture<'a, Result<(String, u64), CliError>>;

/// The flags of all these commands. `all` is the help text of `--all`, if the command has it.
pub(crate) fn flags(all: Option<&'static str>, filter: &'static str) -> Vec<Flag> {
    let mut flags = vec![
        flag("force", Kind::Bool, "Do not prompt for confirmation").short('f'),
        flag("filter", Kind::Filter, filter),
    ];
    flags.extend(all.map(|help| flag("all", Kind::Bool, help).short('a')));
    flags
}

/// Asks the user, removes, and prints what was removed.
pub(crate) async fn run(
    app: &mut App,
    matches: &Matches,
    warning: &str,
    kinds: &[for<'a> fn(&'a App, &'a Matches) -> Prune<'a>],
) -> Outcome {
    let prompt_text = format!("WARNING! {warning}\nAre you sure you want to continue? [y/N] ");
    if !matches.on("force") && !confirm(app, &prompt_text)? {
        return Ok(());
    }
    let mut freed = 0;
    for remove in kinds {
        let (report, bytes) = remove(app, matches).await?;
        freed += bytes;
        if !report.is_empty() {
            app.say(report)?;
        }
    }
    let freed = i64::try_from(freed).unwrap_or(i64::MAX);
    app.say(format_args!(
        "Total reclaimed space: {}",
        human::decimal_bytes(freed)
    ))
}

/// Asks the server to remove, with the user's filters and one of the command's own.
pub(crate) async fn request<T: DeserializeOwned>(
    app: &App,
    matches: &Matches,
    path: &str,
    own: Option<(&str, &str)>,
) -> Result<T, CliError> {
    let wanted = filters(filter_pairs(matches).into_iter().chain(own));
    app.client.post(path, &[("filters", &wanted)], &()).await
}

/// The heading and the lines of a report; nothing without lines.
pub(crate) fn list(kind: &str, lines: &str) -> String {
    if lines.is_empty() {
        String::new()
    } else {
        format!("Deleted {kind}:\n{lines}")
    }
}

/// Prompts for confirmation. No input means no.
pub(crate) fn confirm(app: &mut App, prompt_text: &str) -> Result<bool, CliError> {
    app.put(prompt_text)?;
    let mut response = String::new();
    let read = (&mut app.terminal.input)
        .take(MAX_LINE)
        .read_line(&mut response);
    read.map_err(|source| CliError::Input {
        path: "stdin".to_owned(),
        source,
    })?;
    Ok(response.trim().eq_ignore_ascii_case("y"))
}
