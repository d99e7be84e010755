//! `secret` and `config`. Both have the same commands for the same kind of object.

mod update;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use swarm_api::container::spec::ContainerSpec;
use swarm_api::swarm::secret_config::{
    File, FileCreated, FileSpec, KEEP_CONTENT, SecretDriver, Templating, path,
};
use swarm_model::types::FileKind;

use super::{
    Arguments, Command, filter_flag, filter_query, inspect, inspect_format, leaf, list_format,
    no_flags,
};
use crate::app::App;
use crate::client::{decode, filters};
use crate::error::{CliError, Outcome, join};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::escape;
use crate::format::natural;
use crate::format::table::{Columns, Row, render};
use crate::format::template::LABELS;
use crate::format::time;
use crate::values::input::{self, MAX_CONTENT};
use crate::values::pairs;

/// The commands of a kind, after its `create`. `$word` and `$place` are its name in texts and in
/// usage lines.
macro_rules! commands {
    ($kind:expr, $word:literal, $place:literal, $create:expr) => {
        &[
            $create,
            leaf(
                "inspect",
                concat!("Display detailed information on one or more ", $word, "s"),
                concat!("[OPTIONS] ", $place, " [", $place, "...]"),
                Arguments::AtLeast(1),
                (inspect_flags, |app, matches| {
                    Box::pin(run_inspect(app, matches, $kind))
                }),
            ),
            leaf(
                "ls",
                concat!("List ", $word, "s"),
                "[OPTIONS]",
                Arguments::None,
                (ls_flags, |app, matches| Box::pin(ls(app, matches, $kind))),
            )
            .alias(&["list"]),
            leaf(
                "rm",
                concat!("Remove one or more ", $word, "s"),
                concat!($place, " [", $place, "...]"),
                Arguments::AtLeast(1),
                (no_flags, |app, matches| Box::pin(rm(app, matches, $kind))),
            )
            .alias(&["remove"]),
            leaf(
                "update",
                concat!(
                    "Replace the content of a ",
                    $word,
                    " and update its services, or change its labels"
                ),
                concat!("[OPTIONS] ", $place, " [file|-]"),
                Arguments::Between(1, 2),
                (update::flags, |app, matches| {
                    Box::pin(update::run(app, matches, $kind))
                }),
            ),
        ]
    };
}

pub(super) const SECRET: &[Command] = commands!(
    FileKind::Secret,
    "secret",
    "SECRET",
    leaf(
        "create",
        "Create a secret from a file or STDIN as content",
        "[OPTIONS] SECRET [file|-]",
        Arguments::Between(1, 2),
        (secret_flags, |app, matches| {
            Box::pin(create(app, matches, FileKind::Secret))
        }),
    )
);

pub(super) const CONFIG: &[Command] = commands!(
    FileKind::Config,
    "config",
    "CONFIG",
    leaf(
        "create",
        "Create a config from a file or STDIN",
        "[OPTIONS] CONFIG file|-",
        Arguments::Exactly(2),
        (config_flags, |app, matches| {
            Box::pin(create(app, matches, FileKind::Config))
        }),
    )
);

const TEMPLATE_DRIVER: Flag = flag("template-driver", Kind::Text, "Template driver");

fn secret_flags() -> Vec<Flag> {
    vec![
        flag("driver", Kind::Text, "Secret driver").short('d'),
        flag("label", Kind::Label, "Secret labels").short('l'),
        TEMPLATE_DRIVER,
    ]
}

fn config_flags() -> Vec<Flag> {
    vec![
        flag("label", Kind::Label, "Config labels").short('l'),
        TEMPLATE_DRIVER,
    ]
}

async fn create(app: &mut App, matches: &Matches, kind: FileKind) -> Outcome {
    let driver = match kind {
        FileKind::Secret => matches.text("driver"),
        FileKind::Config => "",
    };
    let data = match (matches.args.get(1), driver) {
        (None, "") => Err("secret file is required".to_owned()),
        (Some(source), "") => content(app, source).map_err(|problem| match kind {
            FileKind::Secret => problem,
            FileKind::Config => format!("Error reading content from {source:?}: {problem}"),
        }),
        (None, _) => Ok(Vec::new()),
        (Some(_), _) => Err("When using secret driver secret data must be empty".to_owned()),
    };
    let language = matches.text("template-driver");
    let spec = FileSpec {
        name: matches.args[0].clone(),
        labels: pairs(matches.list("label")),
        data: STANDARD.encode(data.map_err(CliError::refused)?),
        driver: (!driver.is_empty()).then(|| SecretDriver {
            name: driver.to_owned(),
            ..SecretDriver::default()
        }),
        templating: (!language.is_empty()).then(|| Templating {
            name: language.to_owned(),
            ..Templating::default()
        }),
    };
    let route = format!("{}/create", path(kind));
    let created: FileCreated = app.client.post(&route, &[], &spec).await?;
    app.say(created.id)
}

/// What a file holds, or standard input for `-`.
fn content(app: &mut App, source: &str) -> Result<Vec<u8>, String> {
    let (name, read) = if source == "-" {
        let read = input::limited("STDIN", &mut app.terminal.input, MAX_CONTENT);
        ("STDIN", read)
    } else {
        (source, input::bytes(source.as_ref(), MAX_CONTENT))
    };
    read.and_then(|data| match data.len() {
        0 => Err("data is empty".to_owned()),
        _ => Ok(data),
    })
    .map_err(|reason| format!("error reading from {name}: {reason}"))
}

fn inspect_flags() -> Vec<Flag> {
    vec![
        inspect_format(),
        flag(
            "pretty",
            Kind::Bool,
            "Print the information in a human friendly format",
        ),
    ]
}

async fn run_inspect(app: &mut App, matches: &Matches, kind: FileKind) -> Outcome {
    let format = matches.text("format");
    let is_pretty = matches.on("pretty") || format == "pretty";
    if !is_pretty && format.starts_with("pretty") {
        return Err(CliError::refused(
            "cannot supply extra formatting options to the pretty template",
        ));
    }
    let mut found = Vec::new();
    for name in &matches.args {
        let route = format!("{}/{name}", path(kind));
        found.push(app.client.get_text(&route, &[]).await);
    }
    if !is_pretty {
        return inspect::print::<File>(app, format, found);
    }
    for text in found {
        let file: File = decode(path(kind), &text?)?;
        app.put(&escape::lines(&pretty(&escape::fields(file), kind)))?;
    }
    Ok(())
}

/// A secret or config as text for people, in the form of Docker's `--pretty`.
fn pretty(file: &File, kind: FileKind) -> String {
    let spec = &file.spec;
    let labels = spec.labels.iter().map(|(key, value)| {
        let sign = if value.is_empty() { "" } else { "=" };
        format!("\n - {key}{sign}{value}")
    });
    let mut labels: String = labels.collect();
    if !labels.is_empty() {
        labels.insert_str(0, "\nLabels:");
    }
    let id = format!(
        "{}{}",
        file.id,
        if file.retired { " (retired)" } else { "" }
    );
    let (name, driver) = (&spec.name, driver_name(spec));
    let [created, updated] =
        [&file.created_at, &file.updated_at].map(|stamp| time::go(stamp).to_lowercase());
    match kind {
        FileKind::Secret => format!(
            "ID:              {id}\nName:              {name}{labels}\nDriver:            {driver}\n\
             Created at:        {created}\nUpdated at:        {updated}\n"
        ),
        FileKind::Config => {
            let data = STANDARD.decode(&spec.data).unwrap_or_default();
            let data = String::from_utf8_lossy(&data);
            format!(
                "ID:\t\t\t{id}\nName:\t\t\t{name}{labels}\nCreated at:            \t{created}\n\
                 Updated at:            \t{updated}\nData:\n{data}\n"
            )
        }
    }
}

fn driver_name(spec: &FileSpec) -> &str {
    spec.driver.as_ref().map_or("", |driver| &driver.name)
}

const SECRET_COLUMNS: Columns = Columns {
    headers: &[
        ("CreatedAt", "CREATED"),
        ("Driver", "DRIVER"),
        ("ID", "ID"),
        ("Labels", "LABELS"),
        ("Name", "NAME"),
        ("UpdatedAt", "UPDATED"),
    ],
    table: "table {{.ID}}\\t{{.Name}}\\t{{.Driver}}\\t{{.CreatedAt}}\\t{{.UpdatedAt}}",
    raw: "raw",
};

const CONFIG_COLUMNS: Columns = Columns {
    headers: &[
        ("CreatedAt", "CREATED"),
        ("ID", "ID"),
        ("Labels", "LABELS"),
        ("Name", "NAME"),
        ("UpdatedAt", "UPDATED"),
    ],
    table: "table {{.ID}}\\t{{.Name}}\\t{{.CreatedAt}}\\t{{.UpdatedAt}}",
    raw: "raw",
};

fn ls_flags() -> Vec<Flag> {
    vec![
        flag("quiet", Kind::Bool, "Only display IDs").short('q'),
        list_format(),
        filter_flag(),
    ]
}

async fn ls(app: &mut App, matches: &Matches, kind: FileKind) -> Outcome {
    let filters = filter_query(matches);
    let query: Vec<(&str, &str)> = filters
        .iter()
        .map(|text| ("filters", text.as_str()))
        .collect();
    let mut files: Vec<File> = app.client.get(path(kind), &query).await?;
    files.sort_by(|a, b| natural::compare(&a.spec.name, &b.spec.name));
    let now = app.now();
    let age = |stamp: &str| format!("{} ago", time::age(stamp, now));
    let row = |file: &File| -> Row {
        let labels = &file.spec.labels;
        let shown = labels.iter().map(|(key, value)| format!("{key}={value}"));
        let mut fields = vec![
            ("CreatedAt", age(&file.created_at)),
            ("ID", file.id.clone()),
            ("Labels", shown.collect::<Vec<_>>().join(",")),
            ("Name", file.spec.name.clone()),
            ("UpdatedAt", age(&file.updated_at)),
        ];
        if kind == FileKind::Secret {
            fields.push(("Driver", driver_name(&file.spec).to_owned()));
        }
        let fields = fields.into_iter();
        fields
            .map(|(key, value)| (key.to_owned(), value.into()))
            .chain([(LABELS.to_owned(), json!(labels))])
            .collect()
    };
    let columns = match kind {
        FileKind::Secret => SECRET_COLUMNS,
        FileKind::Config => CONFIG_COLUMNS,
    };
    let rows: Vec<Row> = files.iter().map(row).collect();
    let (format, quiet) = (matches.text("format"), matches.on("quiet"));
    app.put(&render(&columns, format, quiet, &rows)?)
}

async fn rm(app: &mut App, matches: &Matches, kind: FileKind) -> Outcome {
    let mut errors = Vec::new();
    for name in &matches.args {
        let route = format!("{}/{name}", path(kind));
        match app.client.delete(&route, &[]).await {
            Ok(()) => app.say(name)?,
            Err(error) => errors.push(error),
        }
    }
    join(errors)
}

/// Sets the labels of `spec`, and fails with status 400 if its content is another.
pub(super) async fn relabel(app: &App, kind: FileKind, known: &File, spec: &FileSpec) -> Outcome {
    let route = format!("{}/{}/update", path(kind), known.id);
    let version = known.version.index.to_string();
    let query = [("version", version.as_str()), (KEEP_CONTENT, "true")];
    app.client.send(&route, &query, spec).await
}

/// Looks up the identifiers of the secrets and configs that flags named.
pub(super) async fn identify(app: &App, container: &mut ContainerSpec) -> Outcome {
    let secrets = container.secrets.iter_mut();
    let secrets = secrets.map(|one| (&one.secret_name, &mut one.secret_id));
    fill(app, FileKind::Secret, secrets).await?;
    let configs = container.configs.iter_mut();
    let configs = configs.map(|one| (&one.config_name, &mut one.config_id));
    fill(app, FileKind::Config, configs).await
}

/// Fills in the missing identifiers of references.
async fn fill<'a>(
    app: &App,
    kind: FileKind,
    references: impl Iterator<Item = (&'a String, &'a mut String)>,
) -> Outcome {
    let missing: Vec<_> = references.filter(|(_, id)| id.is_empty()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let names = filters(missing.iter().map(|(name, _)| ("name", name.as_str())));
    let found: Vec<File> = app.client.get(path(kind), &[("filters", &names)]).await?;
    for (name, id) in missing {
        // The filter also finds longer names that begin with this one.
        let file = found.iter().find(|file| file.spec.name == *name);
        let unknown = || CliError::refused(format!("{} not found: {name}", kind.name()));
        id.clone_from(&file.ok_or_else(unknown)?.id);
    }
    Ok(())
}
