//! `plugin`: the managed plugins of this host. `transfer` has the commands that move their files.

mod transfer;

use serde_json::Value;
use swarm_api::plugin::Plugin;

use super::{
    Arguments, Command, filter_flag, filter_query, handler, inspect, inspect_format, leaf,
    list_format, no_flags,
};
use crate::app::App;
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::natural;
use crate::format::table::{Columns, Row, render, row};

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "create",
        "Create a plugin from a directory with config.json and rootfs",
        "[OPTIONS] PLUGIN PLUGIN-DATA-DIR",
        Arguments::Exactly(2),
        (transfer::create_flags, handler!(transfer::create)),
    ),
    leaf(
        "disable",
        "Disable a plugin",
        "[OPTIONS] PLUGIN",
        Arguments::Exactly(1),
        (disable_flags, handler!(disable)),
    ),
    leaf(
        "enable",
        "Enable a plugin",
        "[OPTIONS] PLUGIN",
        Arguments::Exactly(1),
        (enable_flags, handler!(enable)),
    ),
    leaf(
        "inspect",
        "Display detailed information on one or more plugins",
        "[OPTIONS] PLUGIN [PLUGIN...]",
        Arguments::AtLeast(1),
        (|| vec![inspect_format()], handler!(run_inspect)),
    ),
    leaf(
        "install",
        "Install a plugin",
        "[OPTIONS] PLUGIN [KEY=VALUE...]",
        Arguments::AtLeast(1),
        (transfer::install_flags, handler!(transfer::install)),
    ),
    leaf(
        "ls",
        "List plugins",
        "[OPTIONS]",
        Arguments::None,
        (ls_flags, handler!(ls)),
    )
    .alias(&["list"]),
    leaf(
        "push",
        "Push a plugin to a registry",
        "[OPTIONS] PLUGIN[:TAG]",
        Arguments::Exactly(1),
        (transfer::push_flags, handler!(transfer::push)),
    ),
    leaf(
        "rm",
        "Remove one or more plugins",
        "[OPTIONS] PLUGIN [PLUGIN...]",
        Arguments::AtLeast(1),
        (rm_flags, handler!(rm)),
    )
    .alias(&["remove"]),
    leaf(
        "set",
        "Change settings for a plugin",
        "PLUGIN KEY=VALUE [KEY=VALUE...]",
        Arguments::AtLeast(2),
        (no_flags, handler!(set)),
    ),
    leaf(
        "upgrade",
        "Upgrade an existing plugin",
        "[OPTIONS] PLUGIN [REMOTE]",
        Arguments::Between(1, 2),
        (transfer::upgrade_flags, handler!(transfer::upgrade)),
    ),
];

const COLUMNS: Columns = Columns {
    headers: &[
        ("Description", "DESCRIPTION"),
        ("Enabled", "ENABLED"),
        ("ID", "ID"),
        ("Name", "NAME"),
        ("PluginReference", "IMAGE"),
    ],
    table: "table {{.ID}}\\t{{.Name}}\\t{{.Description}}\\t{{.Enabled}}",
    raw: "plugin_id: {{.ID}}\\nname: {{.Name}}\\ndescription: {{.Description}}\\nenabled: {{.Enabled}}\\n",
};

/// Characters of a description in the list.
const DESCRIPTION_WIDTH: usize = 45;

fn disable_flags() -> Vec<Flag> {
    let help = "Force the disable of an active plugin";
    vec![flag("force", Kind::Bool, help).short('f')]
}

async fn disable(app: &mut App, matches: &Matches) -> Outcome {
    let (name, query) = (&matches.args[0], [("force", matches.one("force"))]);
    let path = format!("/plugins/{name}/disable");
    app.client.send(&path, &query, &()).await?;
    app.say(name)
}

fn enable_flags() -> Vec<Flag> {
    vec![flag("timeout", Kind::Int, "HTTP client timeout (in seconds)").default("30")]
}

async fn enable(app: &mut App, matches: &Matches) -> Outcome {
    let (name, seconds) = (&matches.args[0], matches.number("timeout").unwrap_or(30));
    if seconds < 0 {
        let text = format!("negative timeout {seconds} is invalid");
        return Err(CliError::refused(text));
    }
    let (path, seconds) = (format!("/plugins/{name}/enable"), seconds.to_string());
    let query = [("timeout", seconds.as_str())];
    app.client.send(&path, &query, &()).await?;
    app.say(name)
}

async fn run_inspect(app: &mut App, matches: &Matches) -> Outcome {
    let mut found = Vec::new();
    for name in &matches.args {
        let path = format!("/plugins/{name}/json");
        found.push(app.client.get_text(&path, &[]).await);
    }
    inspect::print::<Plugin>(app, matches.text("format"), found)
}

fn ls_flags() -> Vec<Flag> {
    vec![
        filter_flag(),
        list_format(),
        flag("no-trunc", Kind::Bool, "Don't truncate output"),
        flag("quiet", Kind::Bool, "Only display plugin IDs").short('q'),
    ]
}

async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    let filters = filter_query(matches).unwrap_or_default();
    let query = [("filters", filters.as_str())];
    let mut found: Vec<Plugin> = app.client.get("/plugins", &query).await?;
    found.sort_by(|a, b| natural::compare(&a.name, &b.name));
    let is_whole = matches.on("no-trunc");
    let rows: Vec<Row> = found.into_iter().map(|it| listed(it, is_whole)).collect();
    let (format, quiet) = (matches.text("format"), matches.on("quiet"));
    app.put(&render(&COLUMNS, format, quiet, &rows)?)
}

fn listed(plugin: Plugin, is_whole: bool) -> Row {
    let mut description = plugin.config.description.replace(['\n', '\r'], "");
    let mut id = plugin.id;
    if !is_whole {
        id = id.chars().take(12).collect();
        if description.chars().count() > DESCRIPTION_WIDTH {
            let start = description.chars().take(DESCRIPTION_WIDTH - 1);
            description = start.chain(['…']).collect();
        }
    }
    row([
        ("Description", Value::from(description)),
        ("Enabled", plugin.enabled.into()),
        ("ID", id.into()),
        ("Name", plugin.name.into()),
        ("PluginReference", plugin.plugin_reference.into()),
    ])
}

fn rm_flags() -> Vec<Flag> {
    let help = "Force the removal of an active plugin";
    vec![flag("force", Kind::Bool, help).short('f')]
}

async fn rm(app: &mut App, matches: &Matches) -> Outcome {
    let query = [("force", matches.one("force"))];
    let mut errors = Vec::new();
    for name in &matches.args {
        match app.client.delete(&format!("/plugins/{name}"), &query).await {
            Ok(()) => app.say(name)?,
            Err(error) => errors.push(error),
        }
    }
    join(errors)
}

async fn set(app: &mut App, matches: &Matches) -> Outcome {
    let path = format!("/plugins/{}/set", matches.args[0]);
    app.client.send(&path, &[], &&matches.args[1..]).await
}
