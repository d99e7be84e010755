//! `inspect`, for an object of any type, and how all commands of this name print objects as the
//! server sent them: indented, on one line, or through a template.

use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_api::network::NetworkResource;
use swarm_api::plugin::Plugin;
use swarm_api::swarm::{node::Node, secret_config::File, service::Service, task::Task};
use swarm_api::volume::Volume;

use super::{Arguments, Command, handler, inspect_format, leaf};
use crate::app::App;
use crate::client::decode;
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::json;
use crate::format::template::{Template, TemplateError};

pub(super) const INSPECT: Command = leaf(
    "inspect",
    "Return low-level information on Docker objects",
    "[OPTIONS] NAME|ID [NAME|ID...]",
    Arguments::AtLeast(1),
    (flags, handler!(run)),
);

/// Runs a template over an object of one type.
type Execute = fn(&Template, Value) -> Result<String, TemplateError>;

/// The types, in the order in which a name is looked up, with the route of an object.
const TYPES: [(&str, &str, Execute); 10] = [
    ("container", "/containers/*/json", Template::execute_untyped),
    ("image", "/images/*/json", Template::execute_untyped),
    (
        "network",
        "/networks/*",
        Template::execute_over::<NetworkResource>,
    ),
    ("volume", "/volumes/*", Template::execute_over::<Volume>),
    ("service", "/services/*", Template::execute_over::<Service>),
    ("task", "/tasks/*", Template::execute_over::<Task>),
    ("node", "/nodes/*", Template::execute_over::<Node>),
    (
        "plugin",
        "/plugins/*/json",
        Template::execute_over::<Plugin>,
    ),
    ("secret", "/secrets/*", Template::execute_over::<File>),
    ("config", "/configs/*", Template::execute_over::<File>),
];

fn flags() -> Vec<Flag> {
    let size = "Display total file sizes if the type is container";
    vec![
        inspect_format(),
        flag("size", Kind::Bool, size).short('s'),
        flag("type", Kind::Text, "Only inspect objects of the given type"),
    ]
}

async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let mut names = TYPES.map(|(name, ..)| name);
    if let Some(unknown) = matches.given_text("type").filter(|it| !names.contains(it)) {
        names.sort_unstable();
        let names = names.join("\", \"");
        let text = format!("unknown type: {unknown:?}: must be one of \"{names}\"");
        return Err(CliError::refused(text));
    }
    let mut found = Vec::new();
    for name in &matches.args {
        found.push(find(app, matches, name).await);
    }
    print_each(app, matches.text("format"), found)
}

async fn find(app: &mut App, matches: &Matches, name: &str) -> Result<(String, Execute), CliError> {
    let only = matches.given_text("type");
    for (kind, route, execute) in TYPES {
        let query = match kind {
            _ if only.is_some_and(|only| only != kind) => continue,
            "container" => [("size", matches.one("size"))],
            "service" => [("insertDefaults", "true")],
            _ => [("", "")],
        };
        match app.client.get_text(&route.replace('*', name), &query).await {
            // 400: it cannot be a name of this type. 503: this node is no manager.
            Err(CliError::Daemon {
                status: 400 | 404 | 503,
                ..
            }) if only.is_none() => {}
            Ok(text) if matches.on("size") && kind != "container" => {
                app.warn(format_args!("WARNING: --size ignored for {kind}"))?;
                return Ok((text, execute));
            }
            found => return found.map(|text| (text, execute)),
        }
    }
    Err(CliError::refused(format!("Error: No such object: {name}")))
}

/// Prints the objects that were found, in the form that `--format` asks for, then fails with the
/// errors of the others. `T` is the objects' type, which gives templates the fields that were left
/// out.
pub(super) fn print<T: DeserializeOwned>(
    app: &mut App,
    format: &str,
    found: Vec<Result<String, CliError>>,
) -> Outcome {
    print_each(app, format, with(found, Template::execute_over::<T>))
}

/// The same for containers and images.
pub(super) fn print_untyped(
    app: &mut App,
    format: &str,
    found: Vec<Result<String, CliError>>,
) -> Outcome {
    print_each(app, format, with(found, Template::execute_untyped))
}

fn with(
    found: Vec<Result<String, CliError>>,
    execute: Execute,
) -> Vec<Result<(String, Execute), CliError>> {
    found.into_iter().map(|text| Ok((text?, execute))).collect()
}

fn print_each(
    app: &mut App,
    format: &str,
    found: Vec<Result<(String, Execute), CliError>>,
) -> Outcome {
    let template = match format {
        "" | "json" => None,
        source => Some(Template::parse(source)?),
    };
    let show = |(text, execute): (String, Execute)| match &template {
        Some(template) => Ok(execute(template, decode("inspect", &text)?)?),
        None if format == "json" => Ok(json::compact(&decode("inspect", &text)?)),
        None => Ok(text.trim().to_owned()),
    };
    let (mut shown, mut errors) = (Vec::new(), Vec::new());
    for object in found {
        match object.and_then(show) {
            Ok(text) => shown.push(text),
            Err(error) => errors.push(error),
        }
    }
    let text = match format {
        "" => json::indent(&format!("[{}]", shown.join(","))),
        "json" => format!("[{}]", shown.join(",")),
        _ => shown.join("\n"),
    };
    app.put(&(text + "\n"))?;
    join(errors)
}
