//! `policy`: what the labels `swarm.policy.*` allow, and what they have judged. Docker has no such
//! commands.

use std::collections::BTreeSet;

use swarm_api::swarm::service::Service;
use swarm_api::traffic::{self, OfNode, PolicyTraffic, Report};

use super::{check::check, common_flags, fetch, fields, warn};
use crate::app::App;
use crate::commands::{Arguments, Command, handler, leaf, no_flags};
use crate::error::{CliError, Outcome};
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
        "Print the commands that would allow what audits have seen",
        "[SERVICE...]",
        Arguments::AtLeast(0),
        (no_flags, handler!(suggest)),
    ),
];

const VERDICTS: Columns = Columns {
    headers: &[
        ("Destination", "DESTINATION"),
        ("Egress", "EGRESS"),
        ("Node", "NODE"),
        ("Packets", "PACKETS"),
        ("Port", "PORT"),
        ("Ports", "PORT"),
        ("Protocol", "PROTOCOL"),
        ("Rule", "RULE"),
        ("Source", "SOURCE"),
        ("Verdict", "VERDICT"),
    ],
    table: "table {{.Node}}\\t{{.Source}}\\t{{.Destination}}\\t{{.Ports}}\\t{{.Verdict}}\\t{{.Packets}}\\t{{.Rule}}",
    raw: "",
};

async fn ls(app: &mut App, matches: &Matches) -> Outcome {
    let report: Report<PolicyTraffic> = fetch(app, matches, traffic::POLICY, "").await?;
    let row = |of: &OfNode<PolicyTraffic>| {
        let mut row = fields(of);
        row.insert("Ports".to_owned(), of.row.ports().into());
        row
    };
    let rows: Vec<Row> = report.rows.iter().map(row).collect();
    app.put(&render(&VERDICTS, matches.text("format"), false, &rows)?)?;
    warn(app, report.warning)
}

async fn service(app: &App, name: &str) -> Result<Service, CliError> {
    app.client.get(&format!("/services/{name}"), &[]).await
}

/// The new rules have a label of their own, which keeps those of an earlier suggestion.
async fn suggest(app: &mut App, matches: &Matches) -> Outcome {
    let mut selected = BTreeSet::new();
    for name in &matches.args {
        selected.insert(service(app, name).await?.spec.name);
    }
    let report: Report<PolicyTraffic> = app.client.get(traffic::POLICY, &[]).await?;
    for ((name, label), mut rules) in PolicyTraffic::suggest(report.rows.iter().map(|of| &of.row)) {
        if !selected.is_empty() && !selected.contains(name) {
            continue;
        }
        let (label, labels) = (
            format!("{label}.suggested"),
            service(app, name).await?.spec.labels,
        );
        let earlier = labels
            .get(&label)
            .into_iter()
            .flat_map(|list| list.split(','));
        rules.extend(earlier.filter(|rule| *rule != "none").map(str::to_owned));
        let list = Vec::from_iter(rules).join(",");
        app.say(format!(
            "swarm-manager service update --label-add '{label}={list}' {name}"
        ))?;
    }
    warn(app, report.warning)
}
