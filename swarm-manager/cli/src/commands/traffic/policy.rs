//! `policy`: what the labels `swarm.policy.*` allow, and what they have judged. Docker has no such
//! commands.

use swarm_api::traffic::{self, OfNode, PolicyTraffic, Report};

use super::{check::check, common_flags, fetch, fields, suggest::suggest, warn};
use crate::app::App;
use crate::commands::{Arguments, Command, handler, leaf, no_flags};
use crate::error::Outcome;
use crate::flags::Matches;
use crate::format::table::{Columns, Row, render};

pub(in crate::commands) const COMMANDS: &[Command] = &[
    leaf(
        "check",
        "Say whether a source may reach a destination, and by which rule",
        "SOURCE DESTINATION[:PORT[/tcp|/udp]]",
        Arguments::Exactly(2),
        (no_flags, handler!(check)),
    ),
    leaf(
        "ls",
        "List the traffic that policies have allowed, audited and denied",
        "[OPTIONS]",
        Arguments::None,
        (common_flags, handler!(ls)),
    )
    .alias(&["list"]),
    leaf(
        "suggest",
        "Print the commands that would allow the traffic that the nodes have seen",
        "[SERVICE...]",
        Arguments::AtLeast(0),
        (no_flags, handler!(suggest)),
    ),
];

const VERDICTS: Columns = Columns {
    headers: &[
        ("Destination", "DESTINATION"),
        ("Egress", "EGRESS"),
        ("Names", "NAMES"),
        ("Node", "NODE"),
        ("Packets", "PACKETS"),
        ("Port", "PORT"),
        ("Ports", "PORT"),
        ("Protocol", "PROTOCOL"),
        ("Rule", "RULE"),
        ("Source", "SOURCE"),
        ("Target", "DESTINATION"),
        ("Verdict", "VERDICT"),
    ],
    table: "table {{.Node}}\\t{{.Source}}\\t{{.Target}}\\t{{.Ports}}\\t{{.Verdict}}\\t{{.Packets}}\\t{{.Rule}}",
    raw: "",
};

async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    let report: Report<PolicyTraffic> = fetch(app, matches, traffic::POLICY, "").await?;
    let row = |of: &OfNode<PolicyTraffic>| {
        let mut row = fields(of);
        row.insert("Ports".to_owned(), of.row.ports().into());
        let names = of.row.names.join(",");
        let target = match of.row.destination.as_str() {
            destination if names.is_empty() => destination.to_owned(),
            "outside" => names.clone(),
            address => format!("{names} ({address})"),
        };
        row.insert("Names".to_owned(), names.into());
        row.insert("Target".to_owned(), target.into());
        row
    };
    let rows: Vec<Row> = report.rows.iter().map(row).collect();
    app.put(&render(&VERDICTS, matches.text("format"), false, &rows)?)?;
    warn(app, report.warning)
}
