//! `history`: the steps that made an image.

use jiff::Timestamp;
use swarm_api::image::HistoryStep;

use super::platform_json;
use crate::app::App;
use crate::commands::list_format;
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{self, Columns, Row, render};
use crate::format::text::{ellipsis, short_id};
use crate::format::{human, time};

/// The year 2000. Reproducible builds write earlier times, which say nothing about an image's age.
const EARLIEST: i64 = 946_684_800;

const COLUMNS: Columns = Columns {
    headers: &[
        ("Comment", "COMMENT"),
        ("CreatedAt", "CREATED AT"),
        ("CreatedBy", "CREATED BY"),
        ("CreatedSince", "CREATED"),
        ("ID", "IMAGE"),
        ("Size", "SIZE"),
    ],
    table: "table {{.ID}}\\t{{.CreatedSince}}\\t{{.CreatedBy}}\\t{{.Size}}\\t{{.Comment}}",
    raw: "raw",
};
/// The table of `--human=false`.
const EXACT: &str = "table {{.ID}}\\t{{.CreatedAt}}\\t{{.CreatedBy}}\\t{{.Size}}\\t{{.Comment}}";

#[rustfmt::skip]
pub(super) fn flags() -> Vec<Flag> {
    vec![
        list_format(),
        flag("human", Kind::Bool, "Print sizes and dates in human readable format").short('H').default("true"),
        flag("no-trunc", Kind::Bool, "Don't truncate output"),
        flag("platform", Kind::Text, "Show history for the given platform. Formatted as \"os[/arch[/variant]]\" (e.g., \"linux/amd64\")"),
        flag("quiet", Kind::Bool, "Only show image IDs").short('q'),
    ]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let path = format!("/images/{}/history", matches.args[0]);
    let platform = platform_json(matches)?;
    let steps: Vec<HistoryStep> = app.client.get(&path, &[("platform", &platform)]).await?;
    let rows: Vec<Row> = steps.iter().map(|step| row(app, matches, step)).collect();
    let table = if matches.on("human") {
        COLUMNS.table
    } else {
        EXACT
    };
    let columns = Columns { table, ..COLUMNS };
    app.put(&render(
        &columns,
        matches.text("format"),
        matches.on("quiet"),
        &rows,
    )?)
}

fn row(app: &App, matches: &Matches, step: &HistoryStep) -> Row {
    let size = i64::try_from(step.size).unwrap_or(i64::MAX);
    let created = Timestamp::from_second(step.created).unwrap_or_default();
    let at = created.to_zoned_datetime(app.terminal.zone.clone());
    let at = at
        .strftime("%Y-%m-%dT%H:%M:%S%:z")
        .to_string()
        .replace("+00:00", "Z");
    let age = human::duration(time::nanos_since(&created.to_string(), app.now()));
    let (since, size) = match (matches.on("human"), step.created > EARLIEST) {
        (true, true) => (format!("{age} ago"), human::decimal_bytes(size)),
        (true, false) => ("N/A".to_owned(), human::decimal_bytes(size)),
        (false, _) => (at.clone(), size.to_string()),
    };
    let command = step.created_by.replace('\t', " ");
    let (id, command) = if matches.on("no-trunc") {
        (step.id.as_str(), command)
    } else {
        (short_id(&step.id), ellipsis(&command, 45))
    };
    table::row([
        ("Comment", step.comment.clone()),
        ("CreatedAt", at),
        ("CreatedBy", command),
        ("CreatedSince", since),
        ("ID", id.to_owned()),
        ("Size", size),
    ])
}
