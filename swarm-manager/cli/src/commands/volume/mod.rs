//! `volume`: the volumes of this host. `homes` has the commands about those of the swarm.

pub(super) mod homes;
mod restore;

use serde_json::json;
use swarm_api::volume::{Volume, VolumeCreate, VolumeList, VolumesPruned};
use swarm_model::{labels::table, types::VolumeDriver};

use super::prune::{self, Prune};
use super::{
    Arguments, Command, filter_query, handler, inspect, inspect_format, labels, leaf, list_format,
};
use crate::{
    app::App,
    error::{CliError, Outcome, join},
    flags::{Flag, Kind, Matches, flag},
    format::{
        human, natural,
        table::{Columns, Row, render},
        template::LABELS,
    },
    values::pairs,
};

pub(super) const COMMANDS: &[Command] = &[
    leaf(
        "adopt",
        "Make a node's copy of a volume the one that services use",
        "[OPTIONS] VOLUME NODE",
        Arguments::Exactly(2),
        (homes::adopt_flags, handler!(homes::adopt)),
    ),
    leaf(
        "create",
        "Create a volume",
        "[OPTIONS] [VOLUME]",
        Arguments::AtMost(1),
        (create_flags, handler!(create)),
    ),
    leaf(
        "inspect",
        "Display detailed information on one or more volumes",
        "[OPTIONS] VOLUME [VOLUME...]",
        Arguments::AtLeast(1),
        (|| vec![inspect_format()], handler!(run_inspect)),
    ),
    leaf(
        "ls",
        "List volumes",
        "[OPTIONS]",
        Arguments::None,
        (ls_flags, handler!(ls)),
    )
    .alias(&["list"]),
    leaf(
        "move",
        "Move a volume to another node, with the tasks that use it",
        "[OPTIONS] VOLUME [NODE]",
        Arguments::Between(1, 2),
        (homes::move_flags, handler!(homes::run_move)),
    ),
    leaf(
        "prune",
        "Remove unused local volumes",
        "[OPTIONS]",
        Arguments::None,
        (prune_flags, handler!(run_prune)),
    ),
    leaf(
        "restore",
        "Restore a volume from its off-site backup",
        "[OPTIONS] VOLUME",
        Arguments::Exactly(1),
        (restore::flags, handler!(restore::run)),
    ),
    leaf(
        "rm",
        "Remove one or more volumes. You cannot remove a volume that is in use by a container.",
        "[OPTIONS] VOLUME [VOLUME...]",
        Arguments::AtLeast(1),
        (rm_flags, handler!(rm)),
    )
    .alias(&["remove"]),
    leaf(
        "sync",
        "Renew the standby copy of a volume now",
        "[OPTIONS] VOLUME",
        Arguments::Exactly(1),
        (homes::sync_flags, handler!(homes::sync)),
    ),
];

const COLUMNS: Columns = Columns {
    headers: &[
        ("Driver", "DRIVER"),
        ("ID", "VOLUME NAME"),
        ("Labels", "LABELS"),
        ("Links", "LINKS"),
        ("Mountpoint", "MOUNTPOINT"),
        ("Name", "VOLUME NAME"),
        ("Scope", "SCOPE"),
        ("Size", "SIZE"),
    ],
    table: "table {{.Driver}}\\t{{.Name}}",
    raw: "name: {{.Name}}\\ndriver: {{.Driver}}\\n",
};

fn create_flags() -> Vec<Flag> {
    vec![
        flag("driver", Kind::Text, "Specify volume driver name")
            .short('d')
            .default(VolumeDriver::LOCAL),
        flag("opt", Kind::Map, "Set driver specific options")
            .short('o')
            .default("map[]"),
        flag("label", Kind::Label, "Set metadata for a volume"),
    ]
}

async fn create(app: &mut App, matches: &Matches) -> Outcome {
    let request = VolumeCreate {
        name: matches.args.first().cloned().unwrap_or_default(),
        driver: matches.text("driver").to_owned(),
        driver_opts: pairs(matches.list("opt")),
        labels: pairs(matches.list("label")),
        cluster_volume_spec: None,
    };
    let volume: Volume = app.client.post("/volumes/create", &[], &request).await?;
    labels::warn(app, table::Kind::Volume, &request.labels)?;
    app.say(volume.name)
}

fn ls_flags() -> Vec<Flag> {
    let filter = "Provide filter values (e.g. \"dangling=true\")";
    let all = "List the named volumes of all nodes, with their homes";
    vec![
        flag("all-nodes", Kind::Bool, all),
        flag("quiet", Kind::Bool, "Only display volume names").short('q'),
        list_format(),
        flag("filter", Kind::Filter, filter).short('f'),
    ]
}

async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    if matches.on("all-nodes") {
        return homes::ls(app, matches).await;
    }
    let filters = filter_query(matches);
    let query: Vec<(&str, &str)> = filters
        .iter()
        .map(|text| ("filters", text.as_str()))
        .collect();
    let mut found: VolumeList = app.client.get("/volumes", &query).await?;
    for warning in found.warnings.iter().flatten() {
        app.warn(format!("WARNING: {warning}"))?;
    }
    found
        .volumes
        .sort_by(|a, b| natural::compare(&a.name, &b.name));
    let rows: Vec<Row> = found.volumes.iter().map(row).collect();
    let (format, quiet) = (matches.text("format"), matches.on("quiet"));
    app.put(&render(&COLUMNS, format, quiet, &rows)?)
}

/// The table of volumes in `system df --verbose`.
pub(super) fn with_sizes(volumes: &[Volume]) -> Result<String, CliError> {
    let rows: Vec<Row> = volumes.iter().map(row).collect();
    let table = "table {{.Name}}\\t{{.Links}}\\t{{.Size}}";
    render(&COLUMNS, table, false, &rows)
}

fn row(volume: &Volume) -> Row {
    let labels = volume.labels.clone().unwrap_or_default();
    let shown = labels.iter().map(|(key, value)| format!("{key}={value}"));
    let unknown = || "N/A".to_owned();
    let usage = volume.usage_data;
    let size = usage.map(|usage| usage.size).filter(|size| *size >= 0);
    let fields = [
        ("Driver", volume.driver.clone()),
        ("ID", volume.name.clone()),
        ("Labels", shown.collect::<Vec<_>>().join(",")),
        (
            "Links",
            usage.map_or_else(unknown, |usage| usage.ref_count.to_string()),
        ),
        ("Mountpoint", volume.mountpoint.clone()),
        ("Name", volume.name.clone()),
        ("Scope", volume.scope.clone()),
        ("Size", size.map_or_else(unknown, human::decimal_bytes)),
    ];
    let fields = fields.map(|(key, value)| (key.to_owned(), value.into()));
    fields
        .into_iter()
        .chain([(LABELS.to_owned(), json!(labels))])
        .collect()
}

async fn run_inspect(app: &mut App, matches: &Matches) -> Outcome {
    let mut found = Vec::new();
    for volume in &matches.args {
        let path = format!("/volumes/{volume}");
        found.push(app.client.get_text(&path, &[]).await);
    }
    inspect::print::<Volume>(app, matches.text("format"), found)
}

fn rm_flags() -> Vec<Flag> {
    let help = "Force the removal of one or more volumes";
    vec![flag("force", Kind::Bool, help).short('f')]
}

async fn rm(app: &mut App, matches: &Matches) -> Outcome {
    let force = [("force", "1")];
    let query: &[(&str, &str)] = if matches.on("force") { &force } else { &[] };
    let mut errors = Vec::new();
    for volume in &matches.args {
        let path = format!("/volumes/{volume}");
        match app.client.delete(&path, query).await {
            Ok(()) => app.say(volume)?,
            Err(error) => errors.push(error),
        }
    }
    join(errors)
}

fn prune_flags() -> Vec<Flag> {
    let all = "Remove all unused volumes, not just anonymous ones";
    prune::flags(Some(all), "Provide filter values (e.g. \"label=<label>\")")
}

async fn run_prune(app: &mut App, matches: &Matches) -> Outcome {
    let warning = if matches.on("all") {
        "This will remove all local volumes not used by at least one container."
    } else {
        "This will remove anonymous local volumes not used by at least one container."
    };
    prune::run(app, matches, warning, &[remove_unused]).await
}

fn remove_unused<'a>(app: &'a App, matches: &'a Matches) -> Prune<'a> {
    let all = matches.on("all").then_some(("all", "1"));
    remove(app, matches, all)
}

/// Removes volumes that have no name.
pub(super) fn remove_anonymous<'a>(app: &'a App, matches: &'a Matches) -> Prune<'a> {
    remove(app, matches, None)
}

fn remove<'a>(app: &'a App, matches: &'a Matches, own: Option<(&'a str, &'a str)>) -> Prune<'a> {
    Box::pin(async move {
        let pruned: VolumesPruned = prune::request(app, matches, "/volumes/prune", own).await?;
        let names = pruned.volumes_deleted.unwrap_or_default().into_iter();
        let lines: String = names.map(|name| name + "\n").collect();
        Ok((prune::list("Volumes", &lines), pruned.space_reclaimed))
    })
}
