//! `context`: names for engines, shared with Docker's client.

use std::future::ready;
use std::path::Path;

use serde_json::{Value, json};

use super::{Arguments, Command, files, inspect, inspect_format, leaf, list_format, no_flags};
use crate::app::App;
use crate::context::{Context, DEFAULT, Engines, Source, archive};
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::natural;
use crate::format::table::{Columns, Row, render, row};
use crate::values::input::{self, MAX_TEXT};
use crate::values::{csv, go};

/// Names a function that does not wait as a handler.
macro_rules! at_once {
    ($function:path) => {
        |app, matches| Box::pin(ready($function(app, matches)))
    };
}

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "create",
        "Create a context",
        "[OPTIONS] CONTEXT",
        Arguments::Exactly(1),
        (create_flags, at_once!(create)),
    )
    .without_engine(),
    leaf(
        "import",
        "Import a context from a tar file",
        "CONTEXT FILE|-",
        Arguments::Exactly(2),
        (no_flags, at_once!(import)),
    )
    .without_engine(),
    leaf(
        "inspect",
        "Display detailed information on one or more contexts",
        "[OPTIONS] [CONTEXT] [CONTEXT...]",
        Arguments::AtLeast(0),
        (|| vec![inspect_format()], at_once!(run_inspect)),
    )
    .without_engine(),
    leaf(
        "ls",
        "List contexts",
        "[OPTIONS]",
        Arguments::None,
        (ls_flags, at_once!(ls)),
    )
    .alias(&["list"])
    .without_engine(),
    leaf(
        "rm",
        "Remove one or more contexts",
        "CONTEXT [CONTEXT...]",
        Arguments::AtLeast(1),
        (rm_flags, at_once!(rm)),
    )
    .alias(&["remove"])
    .without_engine(),
    leaf(
        "show",
        "Print the name of the current context",
        "",
        Arguments::None,
        (no_flags, at_once!(show)),
    )
    .without_engine(),
    leaf(
        "use",
        "Set the current context",
        "CONTEXT",
        Arguments::Exactly(1),
        (no_flags, at_once!(run_use)),
    )
    .without_engine(),
];

const COLUMNS: Columns = Columns {
    headers: &[
        ("Current", ""),
        ("Description", "DESCRIPTION"),
        ("DockerEndpoint", "DOCKER ENDPOINT"),
        ("Error", "ERROR"),
        ("Name", "NAME"),
    ],
    table: "table {{.Name}}{{if .Current}} *{{end}}\\t{{.Description}}\\t{{.DockerEndpoint}}\\t{{.Error}}",
    raw: "raw",
};

fn create_flags() -> Vec<Flag> {
    let docker =
        "Set the endpoint: \"host=ADDRESS[,ca=FILE,cert=FILE,key=FILE,skip-tls-verify=BOOL]\"";
    vec![
        flag("description", Kind::Text, "Description of the context"),
        flag("docker", Kind::Map, docker),
        flag("from", Kind::Text, "Create context from a named context"),
    ]
}

fn create(app: &mut App, matches: &Matches) -> Outcome {
    let mut context = match (matches.list("docker"), matches.given_text("from")) {
        ([], from) => (app.engines).context(from.unwrap_or(&app.engines.choice.context))?,
        (settings, None) => endpoint(settings).map_err(|why| {
            CliError::refused(format!("unable to create docker endpoint config: {why}"))
        })?,
        (_, Some(_)) => {
            let text = "cannot use --docker flag when --from is set";
            return Err(CliError::refused(text));
        }
    };
    if let Some(text) = matches.given_text("description") {
        context.describe(text);
    }
    add(app, &matches.args[0], context, "created")
}

/// Reads the values of `--docker`, and the files that they name.
fn endpoint(values: &[String]) -> Result<Context, String> {
    let (mut host, mut skip_verify) = (None, false);
    let [mut ca, mut certificate, mut key] = [None, None, None];
    let read = |path: &str| input::bytes(Path::new(path), MAX_TEXT).map(Some);
    for value in values {
        for setting in csv::split(value)? {
            match setting.split_once('=') {
                Some(("host", address)) => host = Some(address.to_owned()),
                Some(("ca", path)) => ca = read(path)?,
                Some(("cert", path)) => certificate = read(path)?,
                Some(("key", path)) => key = read(path)?,
                Some(("skip-tls-verify", text)) => skip_verify = go::parse_bool(text)?,
                Some(("from", _)) => return Err("use --from to copy a context".to_owned()),
                Some((name, _)) => return Err(format!("unrecognized config key: {name}")),
                None => return Err(format!("{setting} must be formatted as key=value")),
            }
        }
    }
    let host = host.ok_or("host is required")?;
    Ok(Context::new(&host, skip_verify, [ca, certificate, key]))
}

fn import(app: &mut App, matches: &Matches) -> Outcome {
    let path = &matches.args[1];
    let context = archive::read(path, files::open(app, path)?).map_err(CliError::refused)?;
    add(app, &matches.args[0], context, "imported")
}

/// Stores a context, unless no client could be made of it.
fn add(app: &mut App, name: &str, context: Context, done: &str) -> Outcome {
    context.client()?;
    let created = app.engines.store()?.create(name, context);
    created.map_err(CliError::refused)?;
    app.say(name)?;
    app.warn(format_args!("Successfully {done} context {name:?}"))
}

fn run_inspect(app: &mut App, matches: &Matches) -> Outcome {
    let names = match matches.args.as_slice() {
        [] => std::slice::from_ref(&app.engines.choice.context),
        names => names,
    };
    let found = names.iter().map(|name| details(&app.engines, name));
    let found = found.collect();
    inspect::print_untyped(app, matches.text("format"), found)
}

fn details(engines: &Engines, name: &str) -> Result<String, CliError> {
    let mut details = engines.context(name)?.summary();
    let [meta, tls] = if name == DEFAULT {
        ["<IN MEMORY>"; 2].map(str::to_owned)
    } else {
        let directories = engines.store()?.directories(name);
        directories.map(|path| path.display().to_string())
    };
    details["Storage"] = json!({"MetadataPath": meta, "TLSPath": tls});
    Ok(details.to_string())
}

fn ls_flags() -> Vec<Flag> {
    let quiet = flag("quiet", Kind::Bool, "Only show context names");
    vec![list_format(), quiet.short('q')]
}

fn ls(app: &mut App, matches: &Matches) -> Outcome {
    let format = if matches.on("quiet") {
        "{{.Name}}"
    } else {
        matches.text("format")
    };
    let rows = rows(&app.engines)?;
    app.put(&render(&COLUMNS, format, false, &rows)?)?;
    warn_of_variable(app)
}

/// The context in use has a row even if it is missing.
fn rows(engines: &Engines) -> Result<Vec<Row>, CliError> {
    let (stored, current) = (engines.stored()?, engines.choice.context.as_str());
    let variable = engines.environment.host_variable();
    let about = format!("Current {variable} based configuration");
    let mut all = vec![(DEFAULT, about.as_str(), Ok(engines.choice.host.as_str()))];
    all.extend((stored.iter()).map(|it| (it.name(), it.description(), it.host())));
    if all.iter().all(|(name, ..)| *name != current) {
        all.push((current, "", Err(CliError::refused("context not found"))));
    }
    all.sort_by(|left, right| natural::compare(left.0, right.0));
    let rows = all.into_iter().map(|(name, description, host)| {
        let error = host.as_ref().err().map(ToString::to_string);
        row([
            ("Current", Value::from(name == current)),
            ("Description", description.into()),
            ("DockerEndpoint", host.unwrap_or_default().into()),
            ("Error", error.unwrap_or_default().into()),
            ("Name", name.into()),
        ])
    });
    Ok(rows.collect())
}

fn warn_of_variable(app: &mut App) -> Outcome {
    match app.engines.choice.source {
        Source::Variable(name) => app.warn(format_args!(
            "Warning: {name} environment variable overrides the active context. \
             To use a context, either set the global --context flag, or unset {name}."
        )),
        Source::Flag | Source::Saved => Ok(()),
    }
}

fn rm_flags() -> Vec<Flag> {
    vec![flag("force", Kind::Bool, "Force the removal of a context in use").short('f')]
}

fn rm(app: &mut App, matches: &Matches) -> Outcome {
    let mut errors = Vec::new();
    for name in &matches.args {
        match remove(&app.engines, name, matches.on("force")) {
            Ok(()) => app.say(name)?,
            Err(error) => errors.push(error),
        }
    }
    join(errors)
}

fn remove(engines: &Engines, name: &str, force: bool) -> Outcome {
    let store = engines.store()?;
    let problem = if name == DEFAULT {
        "cannot be removed"
    } else if !force && engines.is_in_use(name) {
        "is in use, set -f flag to force remove"
    } else if !force && !store.has(name).map_err(CliError::refused)? {
        "does not exist"
    } else {
        engines.stop_using(name)?;
        return store.remove(name).map_err(CliError::refused);
    };
    Err(CliError::refused(format!("context {name:?} {problem}")))
}

fn show(app: &mut App, _: &Matches) -> Outcome {
    app.terminal.say(&app.engines.choice.context)
}

fn run_use(app: &mut App, matches: &Matches) -> Outcome {
    let name = &matches.args[0];
    if name != DEFAULT {
        app.engines.context(name)?;
    }
    app.engines.save_current(name)?;
    app.say(name)?;
    app.warn(format_args!("Current context is now {name:?}"))?;
    warn_of_variable(app)
}
