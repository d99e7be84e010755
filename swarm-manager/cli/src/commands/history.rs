//! `stack history` and `service history`.

use swarm_api::swarm::extensions::release::{PATH, Release, SERVICE, STACK};

use super::list_format;
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{self, Columns, Row, render};
use crate::format::text::ellipsis;
use crate::format::time;

/// The reply of both servers to a path that they lack. Its status is that of a missing object.
pub(super) const NO_ROUTE: &str = "page not found";
/// The width of the column of changes.
const CHANGES_WIDTH: usize = 80;

const COLUMNS: Columns = Columns {
    headers: &[
        ("Author", "AUTHOR"),
        ("Changes", "CHANGES"),
        ("Outcome", "OUTCOME"),
        ("Release", "RELEASE"),
        ("Time", "TIME"),
    ],
    table: "table {{.Release}}\\t{{.Time}}\\t{{.Author}}\\t{{.Outcome}}\\t{{.Changes}}",
    raw: "release: {{.Release}}\\ntime: {{.Time}}\\nauthor: {{.Author}}\\noutcome: {{.Outcome}}\\nchanges: {{.Changes}}\\n",
};

pub(super) fn flags() -> Vec<Flag> {
    vec![
        list_format(),
        flag("no-trunc", Kind::Bool, "Do not truncate output"),
    ]
}

pub(super) async fn of_stack(app: &mut App, matches: &Matches) -> Outcome {
    print(app, matches, STACK).await
}

pub(super) async fn of_service(app: &mut App, matches: &Matches) -> Outcome {
    print(app, matches, SERVICE).await
}

/// Names the cause if a server lacks the routes of releases.
pub(super) fn explained(error: CliError) -> CliError {
    if matches!(&error, CliError::Daemon { status: 404, message } if message == NO_ROUTE) {
        return CliError::refused(
            "this server keeps no history of releases: it is dockerd, or older than 0.7.0",
        );
    }
    error
}

/// The value of a flag that names a release.
pub(super) fn number(matches: &Matches, name: &str) -> Result<Option<u64>, CliError> {
    let given = matches.text(name);
    let invalid = |_| {
        CliError::refused(format!(
            "invalid --{name} {given:?}: expected the number of a release"
        ))
    };
    matches
        .changed(name)
        .then(|| given.parse().map_err(invalid))
        .transpose()
}

async fn print(app: &mut App, matches: &Matches, parameter: &str) -> Outcome {
    let listed = app.client.get(PATH, &[(parameter, &matches.args[0])]).await;
    let releases: Vec<Release> = listed.map_err(explained)?;

    let format = matches.text("format");
    let is_table = format.is_empty() || format.starts_with("table");
    let is_cut = is_table && !matches.on("no-trunc");
    let row = |release: &Release| {
        let changes = changes(release);
        let age = || format!("{} ago", time::age(&release.time, app.now()));
        table::row([
            ("Author", release.author.clone()),
            (
                "Changes",
                if is_cut {
                    ellipsis(&changes, CHANGES_WIDTH)
                } else {
                    changes
                },
            ),
            ("Outcome", release.outcome.clone()),
            ("Release", release.number.to_string()),
            ("Time", if is_cut { age() } else { release.time.clone() }),
        ])
    };
    let rows: Vec<Row> = releases.iter().map(row).collect();
    app.put(&render(&COLUMNS, format, false, &rows)?)
}

fn changes(release: &Release) -> String {
    let restored = release
        .restores
        .map(|number| format!("rollback to {number}"));
    let own = release.changes.iter().map(|change| change.summary.clone());
    let parts: Vec<String> = restored.into_iter().chain(own).collect();
    if parts.is_empty() {
        return "the state before the history began".to_owned();
    }
    parts.join("; ")
}
