//! `backup ls`.

use swarm_api::swarm::extensions::{
    off_site::{Backups, CONTAINERS, Item, PATH, Snapshot, Uncovered},
    volume_home::path,
};
use swarm_model::labels::backup::SCHEDULE;

use crate::{
    app::App,
    commands::transfers::{line, size, when},
    error::Outcome,
    flags::Matches,
    format::{
        escape,
        table::{Columns, Row, render, row},
        time,
    },
};

const ITEMS: Columns = Columns {
    headers: &[
        ("Kind", "KIND"),
        ("Latest", "LATEST"),
        ("Message", "MESSAGE"),
        ("Name", "NAME"),
        ("Node", "NODE"),
        ("Oldest", "OLDEST"),
        ("Size", "SIZE"),
        ("Snapshots", "SNAPSHOTS"),
    ],
    table: "table {{.Kind}}\\t{{.Name}}\\t{{.Node}}\\t{{.Size}}\\t{{.Snapshots}}\\t{{.Latest}}\\t{{.Oldest}}\\t{{.Message}}",
    raw: "kind: {{.Kind}}\\nname: {{.Name}}\\nlatest: {{.Latest}}\\n",
};

const SNAPSHOTS: Columns = Columns {
    headers: &[
        ("Files", "FILES"),
        ("Group", "GROUP"),
        ("ID", "ID"),
        ("Size", "SIZE"),
        ("Time", "TIME"),
    ],
    table: "table {{.ID}}\\t{{.Time}}\\t{{.Size}}\\t{{.Files}}\\t{{.Group}}",
    raw: "id: {{.ID}}\\ntime: {{.Time}}\\n",
};

pub(super) async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    let format = matches.text("format");
    if let Some(volume) = matches.args.first() {
        let listed: Vec<Snapshot> = app
            .client
            .get(&path(&format!("{volume}/snapshots")), &[])
            .await?;
        let rows: Vec<Row> = listed.iter().rev().map(|it| of_snapshot(app, it)).collect();
        return app.put(&render(&SNAPSHOTS, format, false, &rows)?);
    }
    let backups: Backups = app.client.get(PATH, &[(CONTAINERS, "1")]).await?;
    let items = backups.items.iter().map(|it| of_item(it, app.now()));
    let rows: Vec<Row> = items
        .chain(backups.uncovered.iter().map(of_uncovered))
        .collect();
    app.put(&render(&ITEMS, format, false, &rows)?)?;
    let mut notes: Vec<String> = backups.jobs.iter().map(line).collect();
    if backups.secret.is_empty() {
        notes.push(format!(
            "Off-site backups are off: no secret has the label {SCHEDULE}."
        ));
    } else if backups.paused {
        notes.push("Off-site backups are off since the restore.".to_owned());
    } else if !backups.error.is_empty() {
        notes.push(format!("The last run has failed: {}", backups.error));
    }
    let files = backups.host_files.iter();
    notes.extend(files.map(|file| format!("Beside the secret, a recovery needs {file}.")));
    notes.extend(backups.warnings);
    notes.iter().try_for_each(|it| app.warn(escape::line(it)))
}

fn of_item(item: &Item, now: jiff::Timestamp) -> Row {
    let age = |stamp: Option<&String>| {
        stamp.map_or_else(String::new, |it| format!("{} ago", time::age(it, now)))
    };
    let message = if item.error.is_empty() {
        &item.message
    } else {
        &item.error
    };
    let given = |number: u64, text: String| if number == 0 { String::new() } else { text };
    row([
        ("Kind", item.kind.clone()),
        ("Latest", age(item.latest.as_ref())),
        ("Message", message.clone()),
        ("Name", item.name.clone()),
        ("Node", item.node.clone()),
        ("Oldest", age(item.oldest.as_ref())),
        ("Size", given(item.bytes, size(item.bytes))),
        (
            "Snapshots",
            given(item.snapshots, item.snapshots.to_string()),
        ),
    ])
}

fn of_uncovered(mount: &Uncovered) -> Row {
    let item = Item {
        kind: "uncovered".to_owned(),
        name: format!("{}:{}", mount.user, mount.target)
            .trim_end_matches(':')
            .to_owned(),
        message: mount.reason.clone(),
        ..Item::default()
    };
    of_item(&item, jiff::Timestamp::UNIX_EPOCH)
}

fn of_snapshot(app: &App, snapshot: &Snapshot) -> Row {
    let files = if snapshot.partial {
        "incomplete".to_owned()
    } else {
        snapshot.files.to_string()
    };

    row([
        ("Files", files),
        ("Group", snapshot.group.join(", ")),
        (
            "ID",
            snapshot.id.get(..8).unwrap_or(&snapshot.id).to_owned(),
        ),
        ("Size", size(snapshot.bytes)),
        ("Time", when(app, Some(&snapshot.time))),
    ])
}
