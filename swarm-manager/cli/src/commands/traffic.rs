//! `flows` and `top`: what passes all nodes of the swarm. Docker has no such commands.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use swarm_api::traffic::{self, Changes, Connection, OfNode, Report, ServiceTraffic};

use super::{Arguments, Command, handler, leaf, list_format};
use crate::app::App;
use crate::error::Outcome;
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{self, Columns, Row, render};

pub(super) const FLOWS: Command = leaf(
    "flows",
    "List the connections that pass the nodes of the swarm",
    "[OPTIONS]",
    Arguments::None,
    (flows_flags, handler!(flows)),
);

pub(super) const TOP: Command = leaf(
    "top",
    "Display what each service gets every second, through all nodes",
    "[OPTIONS]",
    Arguments::None,
    (top_flags, handler!(top)),
);

/// Time between two readings.
const PERIOD: Duration = Duration::from_secs(1);
/// Clears a terminal and goes to its upper left corner.
const CLEAR: &str = "\x1b[2J\x1b[H";

const CONNECTIONS: Columns = Columns {
    headers: &[
        ("AsksFor", "ASKS FOR"),
        ("Client", "CLIENT"),
        ("Idle", "IDLE"),
        ("Node", "NODE"),
        ("Protocol", "PROTOCOL"),
        ("ServedBy", "SERVED BY"),
        ("Service", "SERVICE"),
        ("State", "STATE"),
    ],
    table: "table {{.Node}}\\t{{.Protocol}}\\t{{.Client}}\\t{{.AsksFor}}\\t{{.ServedBy}}\\t{{.State}}\\t{{.Idle}}",
    raw: "",
};

const SERVICES: Columns = Columns {
    headers: &[
        ("Bytes", "BYTES/S"),
        ("Handshake", "HANDSHAKE"),
        ("Name", "SERVICE"),
        ("Network", "NETWORK"),
        ("New", "NEW/S"),
        ("Open", "OPEN"),
        ("Packets", "PACKETS/S"),
        ("Refused", "REFUSED/S"),
        ("Requests", "REQUESTS/S"),
        ("Service", "SERVICE"),
        ("Task", "TASK"),
    ],
    table: "table {{.Name}}\\t{{.Network}}\\t{{.Open}}\\t{{.New}}\\t{{.Requests}}\\t{{.Packets}}\\t{{.Bytes}}\\t{{.Refused}}\\t{{.Handshake}}",
    raw: "",
};

fn flows_flags() -> Vec<Flag> {
    let service = "Only connections to this service";
    let follow = "Go on with connections that begin or change, until interrupted";
    vec![
        flag("follow", Kind::Bool, follow),
        flag("service", Kind::Text, service),
        list_format(),
    ]
}

fn top_flags() -> Vec<Flag> {
    let readings = "End after so many tables";
    let tasks = "Also show what each task gets";
    vec![
        flag("tasks", Kind::Bool, tasks),
        flag("readings", Kind::Uint, readings),
        list_format(),
    ]
}

async fn flows(app: &mut App, matches: &Matches) -> Outcome {
    let service = matches.text("service");
    if !service.is_empty() {
        let _exists: Value = app.client.get(&format!("/services/{service}"), &[]).await?;
    }
    let mut changes = Changes::default();
    let mut is_first = true;
    loop {
        let mut report: Report<Connection> = app.client.get(traffic::CONNECTIONS, &[]).await?;
        report
            .rows
            .retain(|of| service.is_empty() || of.row.service.as_deref() == Some(service));
        changes.retain(&mut report.rows, |of| (&of.node, &of.row));
        let rows: Vec<Row> = report.rows.iter().map(connection).collect();
        if std::mem::take(&mut is_first) || !rows.is_empty() {
            app.put(&render(&CONNECTIONS, matches.text("format"), false, &rows)?)?;
        }
        warn(app, report.warning)?;
        if !matches.on("follow") {
            return Ok(());
        }
        tokio::time::sleep(PERIOD).await;
    }
}

fn connection(of: &OfNode<Connection>) -> Row {
    let one = &of.row;
    table::row([
        ("AsksFor", one.asks_for.clone()),
        ("Client", one.client.clone()),
        ("Idle", format!("{} s", one.idle)),
        ("Node", of.node.clone()),
        ("Protocol", one.protocol.clone()),
        ("ServedBy", one.served_by.clone()),
        ("Service", one.service.clone().unwrap_or_default()),
        ("State", one.state.clone()),
    ])
}

fn warn(app: &mut App, warning: Option<String>) -> Outcome {
    warning.map_or(Ok(()), |text| app.warn(text))
}

async fn top(app: &mut App, matches: &Matches) -> Outcome {
    let readings = matches.uint("readings").unwrap_or(u64::MAX);
    let mut before: Report<ServiceTraffic> = app.client.get(traffic::SERVICES, &[]).await?;
    for _ in 0..readings {
        tokio::time::sleep(PERIOD).await;
        let now: Report<ServiceTraffic> = app.client.get(traffic::SERVICES, &[]).await?;
        if app.terminal.interactive {
            app.put(CLEAR)?;
        }
        let rows: Vec<Row> = together(&before.rows, &now.rows, matches.on("tasks"))
            .iter()
            .map(service)
            .collect();
        app.put(&render(&SERVICES, matches.text("format"), false, &rows)?)?;
        warn(app, now.warning.clone())?;
        before = now;
    }
    Ok(())
}

/// What each service got between two readings through all nodes; the busiest first.
fn together(
    before: &[OfNode<ServiceTraffic>],
    now: &[OfNode<ServiceTraffic>],
    with_tasks: bool,
) -> Vec<ServiceTraffic> {
    // A node that has not answered before tells what it has counted since its agent was installed.
    let known: BTreeSet<&str> = before.iter().map(|of| of.node.as_str()).collect();
    let before: BTreeMap<_, _> = before
        .iter()
        .map(|of| ((&of.node, of.row.key()), &of.row))
        .collect();
    let added = now.iter().map(|of| {
        of.row.since(match before.get(&(&of.node, of.row.key())) {
            None if !known.contains(of.node.as_str()) => Some(&of.row),
            found => found.copied(),
        })
    });
    ServiceTraffic::table(added, with_tasks)
}

fn service(one: &ServiceTraffic) -> Row {
    table::row([
        ("Bytes", one.bytes.to_string()),
        ("Handshake", one.handshake()),
        ("Name", one.name()),
        ("Network", one.network.clone()),
        ("New", one.new.to_string()),
        ("Open", one.open.to_string()),
        ("Packets", one.packets.to_string()),
        ("Refused", one.refused.to_string()),
        ("Requests", one.requests.to_string()),
        ("Service", one.service.clone()),
        ("Task", one.task.clone()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_service_gets_is_the_sum_over_all_nodes() {
        let of = |node: &str, service: &str, open, bytes| OfNode {
            node: node.to_owned(),
            row: ServiceTraffic {
                service: service.to_owned(),
                open,
                bytes,
                ..ServiceTraffic::default()
            },
        };
        let before = [of("one", "web", 1, 1000), of("two", "web", 0, 500)];
        let now = [
            of("one", "web", 2, 1100),
            of("two", "web", 1, 550),
            of("two", "db", 1, 10),
            of("three", "db", 0, 900),
        ];
        let sums = together(&before, &now, false);
        let seen: Vec<_> = sums
            .iter()
            .map(|one| (one.service.as_str(), one.open, one.bytes))
            .collect();
        assert_eq!(seen, [("web", 3, 150), ("db", 1, 10)]);
    }
}
