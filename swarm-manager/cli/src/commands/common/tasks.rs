//! The table of tasks that `service ps` and `node ps` share.

use jiff::Timestamp;
use swarm_api::swarm::{endpoint::PortConfig, task::Task};

use super::resolve::Names;
use crate::app::App;
use crate::commands::{filter_flag, flag};
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches};
use crate::format::natural;
use crate::format::table::{self, Columns, Row, render};
use crate::format::text::{capitalise, ellipsis, short_id};
use crate::format::time;
use crate::values::image;

const COLUMNS: Columns = Columns {
    headers: &[
        ("CurrentState", "CURRENT STATE"),
        ("DesiredState", "DESIRED STATE"),
        ("Error", "ERROR"),
        ("ID", "ID"),
        ("Image", "IMAGE"),
        ("Name", "NAME"),
        ("Node", "NODE"),
        ("Ports", "PORTS"),
    ],
    table: "table {{.ID}}\\t{{.Name}}\\t{{.Image}}\\t{{.Node}}\\t{{.DesiredState}}\\t{{.CurrentState}}\\t{{.Error}}\\t{{.Ports}}",
    raw: "id: {{.ID}}\\nname: {{.Name}}\\nimage: {{.Image}}\\nnode: {{.Node}}\\ndesired_state: {{.DesiredState}}\\ncurrent_state: {{.CurrentState}}\\nerror: {{.Error}}\\nports: {{.Ports}}\\n",
};

/// The flags of both commands.
pub(crate) fn flags() -> Vec<Flag> {
    vec![
        flag("no-trunc", Kind::Bool, "Do not truncate output"),
        flag("no-resolve", Kind::Bool, "Do not map IDs to Names"),
        filter_flag(),
        flag(
            "format",
            Kind::Text,
            "Pretty-print tasks using a Go template",
        ),
        flag("quiet", Kind::Bool, "Only display task IDs").short('q'),
    ]
}

/// Prints tasks, the newest of each slot first and its predecessors indented below it.
pub(crate) async fn print(app: &mut App, matches: &Matches, tasks: Vec<Task>) -> Outcome {
    let mut names = Names::new(matches.on("no-resolve"));
    let mut named = Vec::new();
    for task in tasks {
        let service = names.service(app, &task.service_id).await;
        named.push((task_name(&task, &service), task));
    }
    named.sort_by(|(a, first), (b, second)| {
        let newest = || second.created_at.cmp(&first.created_at);
        natural::compare(a, b).then_with(newest)
    });
    let format = matches.text("format");
    let quiet = matches.on("quiet");
    let trunc = !matches.on("no-trunc") && !quiet;
    let indent = if format.is_empty() || format.starts_with("table") {
        " \\_ "
    } else {
        ""
    };
    let mut rows = Vec::new();
    let mut previous = String::new();
    for (name, task) in &named {
        let node = names.node(app, &task.node_id).await;
        let shown = if *name == previous {
            format!("{indent}{name}")
        } else {
            name.clone()
        };
        rows.push(row(task, &shown, &node, trunc, app.now()));
        previous.clone_from(name);
    }
    app.put(&render(&COLUMNS, format, quiet, &rows)?)
}

/// `service.slot`; `service.node` for tasks without a slot.
fn task_name(task: &Task, service: &str) -> String {
    match task.slot {
        0 => format!("{service}.{}", task.node_id),
        slot if task.canary => format!("{service}.{slot} (canary)"),
        slot => format!("{service}.{slot}"),
    }
}

fn row(task: &Task, name: &str, node: &str, trunc: bool, now: Timestamp) -> Row {
    let container = task.spec.container_spec.as_ref();
    let image = container.map_or("", |container| container.image.as_str());
    let age = time::age(&task.status.timestamp, now).to_lowercase();
    let state = capitalise(&task.status.state);
    let shown = |full: &str, short: String| if trunc { short } else { full.to_owned() };
    table::row([
        ("CurrentState", format!("{state} {age} ago")),
        ("DesiredState", capitalise(&task.desired_state)),
        ("Error", error(&task.status.err, trunc)),
        ("ID", shown(&task.id, short_id(&task.id).to_owned())),
        ("Image", shown(image, image::for_table(image))),
        ("Name", name.to_owned()),
        ("Node", node.to_owned()),
        ("Ports", ports(task)),
    ])
}

/// An error in quotes; nothing without one.
fn error(full: &str, trunc: bool) -> String {
    if full.is_empty() {
        String::new()
    } else if trunc {
        format!("\"{}\"", ellipsis(full, 30))
    } else {
        format!("\"{full}\"")
    }
}

fn ports(task: &Task) -> String {
    let ports = task.status.port_status.ports.iter();
    let port = |port: &PortConfig| {
        format!(
            "*:{}->{}/{}",
            port.published_port, port.target_port, port.protocol
        )
    };
    ports.map(port).collect::<Vec<_>>().join(",")
}
