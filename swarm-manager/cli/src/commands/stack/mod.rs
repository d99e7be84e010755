//! `stack`: the services, networks, secrets and configs that Compose files describe. Each has a
//! label with the stack's name.

mod changes;
mod deploy;
mod dry_run;
mod files;
mod open_release;
mod ports;
mod preflight;
mod release;
mod remove;
mod rollback;
mod shared_volumes;
pub(crate) mod upload;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::future::ready;

use swarm_api::swarm::service::Service;

use super::{
    Arguments, Command, filter_pairs, handler, history, leaf, list_format, service, tasks,
};
use crate::app::App;
use crate::client::filters;
use crate::compose::{Document, Loader, NAMESPACE, Stack};
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::natural;
use crate::format::table::{self, Columns, Row, render};
use crate::values::input;

const COMPOSE_FILE: Flag = flag(
    "compose-file",
    Kind::Strings,
    "Path to a Compose file, or \"-\" to read from stdin",
)
.short('c');

const TRANSLATE: Flag = flag(
    "translate",
    Kind::Strings,
    "Honour these fields of services (\"depends_on\", \"devices\", \"privileged\")",
);

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "config",
        "Outputs the final config file, after doing merges and interpolations",
        "[OPTIONS]",
        Arguments::None,
        (config_flags, |app, matches| {
            Box::pin(ready(config(app, matches)))
        }),
    )
    .without_engine(),
    leaf(
        "deploy",
        "Deploy a new stack or update an existing stack",
        "[OPTIONS] STACK",
        Arguments::Exactly(1),
        (deploy::flags, handler!(deploy::run)),
    )
    .alias(&["up"]),
    leaf(
        "history",
        "List the releases of a stack",
        "[OPTIONS] STACK",
        Arguments::Exactly(1),
        (history::flags, handler!(history::of_stack)),
    ),
    leaf(
        "ls",
        "List stacks",
        "[OPTIONS]",
        Arguments::None,
        (ls_flags, handler!(ls)),
    )
    .alias(&["list"]),
    leaf(
        "ps",
        "List the tasks in the stack",
        "[OPTIONS] STACK",
        Arguments::Exactly(1),
        (ps_flags, handler!(ps)),
    ),
    leaf(
        "rm",
        "Remove one or more stacks",
        "[OPTIONS] STACK [STACK...]",
        Arguments::AtLeast(1),
        (remove::flags, handler!(remove::run)),
    )
    .alias(&["remove", "down"]),
    leaf(
        "rollback",
        "Return a stack to an earlier release",
        "[OPTIONS] STACK",
        Arguments::Exactly(1),
        (rollback::flags, handler!(rollback::run)),
    ),
    leaf(
        "services",
        "List the services in the stack",
        "[OPTIONS] STACK",
        Arguments::Exactly(1),
        (service::list_flags, handler!(services)),
    ),
];

/// The name of a stack, which may not be empty.
fn checked(name: &str) -> Result<&str, CliError> {
    let is_mark = |letter: char| letter.is_whitespace() || matches!(letter, '"' | '\'');
    if name.trim_matches(is_mark).is_empty() {
        return Err(CliError::refused(format!("invalid stack name: {name:?}")));
    }
    Ok(name)
}

/// The `filters` parameter for the objects of a stack, with further filters.
fn members<'a>(stack: &str, further: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let label = format!("{NAMESPACE}={stack}");
    let further: Vec<_> = further.into_iter().collect();
    filters(further.into_iter().chain([("label", label.as_str())]))
}

/// The identifiers of these services of a stack, each with its name.
async fn identified(
    app: &App,
    stack: &str,
    names: Vec<String>,
) -> Result<Vec<(String, String)>, CliError> {
    let wanted = members(stack, []);
    let found: Vec<Service> = app.client.get("/services", &[("filters", &wanted)]).await?;
    let mut ids: BTreeMap<String, String> = (found
        .into_iter()
        .map(|service| (service.spec.name, service.id)))
    .collect();
    let known = names
        .into_iter()
        .filter_map(|name| Some((ids.remove(&name)?, name)));
    Ok(known.collect())
}

/// Reads the files that the command line names.
fn load(app: &mut App, matches: &Matches, interpolates: bool) -> Result<Document, CliError> {
    let names = matches.list("compose-file").iter();
    let names: Vec<String> = names
        .flat_map(|names| swarm_go::value::required_list(names))
        .map(str::to_owned)
        .collect();
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    let loader = Loader::new(variables.collect(), interpolates, input::bytes);
    let document = loader.load(&names, &mut app.terminal.input);
    prepared(app, document, &matches.strings("translate"))
}

/// Selects the profiles of files that were loaded, and translates `fields`.
fn prepared(
    app: &mut App,
    loaded: Result<Document, String>,
    fields: &[&str],
) -> Result<Document, CliError> {
    let mut document = loaded.map_err(CliError::refused)?;
    document.select().iter().try_for_each(|it| app.warn(it))?;
    document.translate(fields).map_err(CliError::refused)?;
    Ok(document)
}

/// Names what a swarm ignores of the files, and checks the rest as far as that needs no swarm.
fn stack(app: &mut App, document: Document, name: &str) -> Result<Stack, CliError> {
    let (stack, notes) = document.stack(name).map_err(CliError::refused)?;
    notes.iter().try_for_each(|note| app.warn(note))?;
    stack.plan(&[]).map_err(CliError::refused)?;
    Ok(stack)
}

fn config_flags() -> Vec<Flag> {
    vec![
        COMPOSE_FILE,
        flag(
            "skip-interpolation",
            Kind::Bool,
            "Skip interpolation and output only merged config",
        ),
        TRANSLATE,
    ]
}

fn config(app: &mut App, matches: &Matches) -> Outcome {
    let interpolates = !matches.on("skip-interpolation");
    let document = load(app, matches, interpolates)?;
    if interpolates {
        // The shortest name: what is too long with it is too long in every stack.
        stack(app, document.clone(), "s")?;
    }
    let text = serde_saphyr::to_string(&document.printed());
    app.put(&text.map_err(|error| CliError::refused(error.to_string()))?)
}

fn ls_flags() -> Vec<Flag> {
    vec![list_format()]
}

const COLUMNS: Columns = Columns {
    headers: &[("Name", "NAME"), ("Services", "SERVICES")],
    table: "table {{.Name}}\\t{{.Services}}",
    raw: "name: {{.Name}}\\nservices: {{.Services}}\\n",
};

async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    let wanted = filters([("label", NAMESPACE)]);
    let services: Vec<Service> = app.client.get("/services", &[("filters", &wanted)]).await?;
    let mut stacks: BTreeMap<&str, usize> = BTreeMap::new();
    for service in &services {
        if let Some(name) = service.spec.labels.get(NAMESPACE) {
            *stacks.entry(name).or_default() += 1;
        }
    }
    let mut stacks: Vec<_> = stacks.into_iter().collect();
    stacks.sort_by(|(a, _), (b, _)| natural::compare(a, b));
    let row = |(name, count): (&str, usize)| {
        table::row([("Name", name.to_owned()), ("Services", count.to_string())])
    };
    let rows: Vec<Row> = stacks.into_iter().map(row).collect();
    app.put(&render(&COLUMNS, matches.text("format"), false, &rows)?)
}

fn ps_flags() -> Vec<Flag> {
    let mut flags = tasks::flags();
    flags.retain(|flag| flag.name != "format");
    flags.push(list_format());
    flags
}

async fn ps(app: &mut App, matches: &Matches) -> Outcome {
    let stack = checked(&matches.args[0])?;
    let wanted = members(stack, filter_pairs(matches));
    let found: Vec<_> = app.client.get("/tasks", &[("filters", &wanted)]).await?;
    if found.is_empty() {
        let text = format!("nothing found in stack: {stack}");
        return Err(CliError::refused(text));
    }
    tasks::print(app, matches, found).await
}

async fn services(app: &mut App, matches: &Matches) -> Outcome {
    let stack = checked(&matches.args[0])?;
    let wanted = members(stack, filter_pairs(matches));
    let status = if matches.on("quiet") { "" } else { "true" };
    let query = [("filters", wanted.as_str()), ("status", status)];
    let found: Vec<Service> = app.client.get("/services", &query).await?;
    if found.is_empty() {
        return app.warn(format_args!("Nothing found in stack: {stack}"));
    }
    service::print(app, matches, found)
}
