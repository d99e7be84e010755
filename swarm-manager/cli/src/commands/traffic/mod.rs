//! `flows`, `top`, `drops` and `verify`: reports of the nodes' data paths. Docker has no such
//! commands.

pub(super) mod capture;
mod check;
pub(super) mod map;
pub(super) mod policy;
mod suggest;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Serialize, de::DeserializeOwned};
use swarm_api::swarm::service::Service;
use swarm_api::traffic::{
    self, Changes, Connection, DropReport, OfNode, Report, ServiceTraffic, Verification,
};

use super::{Arguments, Command, container, handler, leaf, list_format};
use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::table::{self, Columns, Row, render};

pub(super) const FLOWS: Command = leaf(
    "flows",
    "List the connections in the nodes' conntrack tables",
    "[OPTIONS]",
    Arguments::None,
    (flows_flags, handler!(flows)),
);

pub(super) const TOP: Command = leaf(
    "top",
    "Display each service's traffic per second, summed over the nodes, or a container's processes",
    "[OPTIONS] | CONTAINER [ps OPTIONS]",
    Arguments::AtLeast(0),
    (top_flags, handler!(top)),
)
.flags_first();

pub(super) const DROPS: Command = leaf(
    "drops",
    "List the packets that the nodes have dropped, by reason",
    "[OPTIONS]",
    Arguments::None,
    (common_flags, handler!(drops)),
);

pub(super) const VERIFY: Command = leaf(
    "verify",
    "Compare the nodes' eBPF maps with the desired state, and repair them",
    "[OPTIONS]",
    Arguments::None,
    (common_flags, handler!(verify)),
);

/// Time between two readings.
const PERIOD: Duration = Duration::from_secs(1);
/// Clears a terminal and moves the cursor to its upper left corner.
const CLEAR: &str = "\x1b[2J\x1b[H";

const CONNECTIONS: Columns = Columns {
    headers: &[
        ("AsksFor", "ASKS FOR"),
        ("Client", "CLIENT"),
        ("Idle", "IDLE"),
        ("Node", "NODE"),
        ("Policy", "POLICY"),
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
        ("Ejected", "EJECTED"),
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

const DROP_REASONS: Columns = Columns {
    headers: &[
        ("Advice", "ADVICE"),
        ("Age", "AGE"),
        ("Bytes", "BYTES"),
        ("Description", "DESCRIPTION"),
        ("Destination", "DESTINATION"),
        ("Interface", "INTERFACE"),
        ("Last", "LAST"),
        ("Node", "NODE"),
        ("Packets", "PACKETS"),
        ("Program", "PROGRAM"),
        ("Protocol", "PROTOCOL"),
        ("Reason", "REASON"),
        ("Source", "SOURCE"),
    ],
    table: "table {{.Node}}\\t{{.Packets}}\\t{{.Description}}\\t{{.Last}}",
    raw: "",
};

const VERIFICATIONS: Columns = Columns {
    headers: &[
        ("Compared", "COMPARED"),
        ("Differences", "DIFFERENCES"),
        ("Differing", "DIFFERING"),
        ("Node", "NODE"),
        ("Removed", "REMOVED"),
        ("RepairedTotal", "REPAIRED TOTAL"),
        ("Written", "WRITTEN"),
    ],
    table: "table {{.Node}}\\t{{.Compared}}\\t{{.Differing}}\\t{{.Written}}\\t{{.Removed}}\\t{{.RepairedTotal}}",
    raw: "",
};

fn common_flags() -> Vec<Flag> {
    let node = "Only these nodes (default: all that are ready)";
    vec![flag("node", Kind::Strings, node), list_format()]
}

fn flows_flags() -> Vec<Flag> {
    let service = "Only connections to this service";
    let follow = "Continue with new connections and changes of state, until interrupted";
    let own = vec![
        flag("follow", Kind::Bool, follow),
        flag("service", Kind::Text, service),
    ];
    [own, common_flags()].concat()
}

fn top_flags() -> Vec<Flag> {
    let readings = "Exit after this many tables";
    let tasks = "Also show each task's traffic";
    let own = vec![
        flag("tasks", Kind::Bool, tasks),
        flag("readings", Kind::Uint, readings),
    ];
    [own, common_flags()].concat()
}

/// The value of the query parameter for `--node`.
fn nodes(matches: &Matches) -> String {
    matches.list("node").join(",")
}

/// Gets a report of the selected nodes. An empty `service` stands for all.
async fn fetch<T: DeserializeOwned>(
    app: &App,
    matches: &Matches,
    path: &str,
    service: &str,
) -> Result<Report<T>, CliError> {
    let nodes = nodes(matches);
    let query = [
        (traffic::NODES, nodes.as_str()),
        (traffic::SERVICE, service),
    ];
    app.client.get(path, &query).await
}

async fn flows(app: &mut App, matches: &Matches) -> Outcome {
    let mut service = matches.text("service").to_owned();
    // The nodes know a service only by its name, and the user may have given its ID.
    if !service.is_empty() {
        let found: Service = app.client.get(&format!("/services/{service}"), &[]).await?;
        service = found.spec.name;
    }
    let service = service.as_str();
    let mut changes = Changes::default();
    let mut is_first = true;
    loop {
        let mut report: Report<Connection> =
            fetch(app, matches, traffic::CONNECTIONS, service).await?;
        changes.retain(&mut report.rows, |of| (&of.node, &of.row));
        let rows: Vec<Row> = report.rows.iter().map(connection).collect();
        if std::mem::take(&mut is_first) || !rows.is_empty() {
            let has_policy = report.rows.iter().any(|of| of.row.policy.is_some());
            let format = match matches.text("format") {
                "" if has_policy => format!("{}\\t{{{{.Policy}}}}", CONNECTIONS.table),
                given => given.to_owned(),
            };
            app.put(&render(&CONNECTIONS, &format, false, &rows)?)?;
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
        ("AsksFor", one.destination.clone()),
        ("Client", one.client.clone()),
        ("Idle", format!("{} s", one.idle)),
        ("Node", of.node.clone()),
        ("Policy", one.policy.clone().unwrap_or_default()),
        ("Protocol", one.protocol.clone()),
        ("ServedBy", one.backend.clone()),
        ("Service", one.service.clone().unwrap_or_default()),
        ("State", one.state.name().to_owned()),
    ])
}

fn warn(app: &mut App, warning: Option<String>) -> Outcome {
    warning.map_or(Ok(()), |text| app.warn(text))
}

async fn top(app: &mut App, matches: &Matches) -> Outcome {
    match (matches.args.is_empty(), matches.given().next()) {
        (true, _) => {}
        (false, None) => return container::top(app, matches).await,
        (false, Some(flag)) => {
            let text = format!("--{flag} is for the services' traffic, and takes no container");
            return Err(CliError::refused(text));
        }
    }
    let readings = matches.uint("readings").unwrap_or(u64::MAX);
    let mut before: Report<ServiceTraffic> = fetch(app, matches, traffic::SERVICES, "").await?;
    for _ in 0..readings {
        tokio::time::sleep(PERIOD).await;
        let now: Report<ServiceTraffic> = fetch(app, matches, traffic::SERVICES, "").await?;
        if app.terminal.interactive {
            app.put(CLEAR)?;
        }
        let sums = sum_over_nodes(&before.rows, &now.rows, matches.on("tasks"));
        let format = match matches.text("format") {
            "" if sums.iter().any(|one| one.ejected != 0) => {
                format!("{}\\t{{{{.Ejected}}}}", SERVICES.table)
            }
            given => given.to_owned(),
        };
        let rows: Vec<Row> = sums.iter().map(service).collect();
        app.put(&render(&SERVICES, &format, false, &rows)?)?;
        warn(app, now.warning.clone())?;
        before = now;
    }
    Ok(())
}

/// Each service's traffic between two readings; the busiest first.
fn sum_over_nodes(
    before: &[OfNode<ServiceTraffic>],
    now: &[OfNode<ServiceTraffic>],
    with_tasks: bool,
) -> Vec<ServiceTraffic> {
    // A node that is missing in the earlier reading has only totals, which are no rate.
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
        ("Ejected", one.ejected.to_string()),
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

async fn drops(app: &mut App, matches: &Matches) -> Outcome {
    let report: Report<DropReport> = fetch(app, matches, traffic::DROPS, "").await?;
    let row = |of: &OfNode<DropReport>| {
        let mut row = fields(of);
        row.insert("Last".to_owned(), of.row.last_packet().into());
        row
    };
    let rows: Vec<Row> = report.rows.iter().map(row).collect();
    app.put(&render(
        &DROP_REASONS,
        matches.text("format"),
        false,
        &rows,
    )?)?;
    warn(app, report.warning)
}

/// Fails if a node was not verified. Differences are no failure, because they were repaired.
async fn verify(app: &mut App, matches: &Matches) -> Outcome {
    let nodes = nodes(matches);
    let query = [(traffic::NODES, nodes.as_str())];
    let report: Report<Verification> = app.client.post(traffic::VERIFY, &query, &()).await?;
    let rows: Vec<Row> = report.rows.iter().map(fields).collect();
    app.put(&render(
        &VERIFICATIONS,
        matches.text("format"),
        false,
        &rows,
    )?)?;
    report.warning.map(CliError::refused).map_or(Ok(()), Err)
}

/// A row with the fields of the Engine API's JSON.
fn fields(of: &impl Serialize) -> Row {
    let fields = serde_json::to_value(of).and_then(serde_json::from_value);
    fields.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_drops_and_verifications_has_a_header() {
        fn names<T: Serialize>(row: T, computed: &[&str]) -> BTreeSet<String> {
            let node = String::new();
            let fields = fields(&OfNode { node, row }).into_iter();
            let computed = computed.iter().map(ToString::to_string);
            fields.map(|(name, _)| name).chain(computed).collect()
        }
        for (columns, names) in [
            (DROP_REASONS, names(DropReport::default(), &["Last"])),
            (VERIFICATIONS, names(Verification::default(), &[])),
        ] {
            assert!(columns.headers.iter().map(|(name, _)| name).eq(&names));
        }
    }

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
        let sums = sum_over_nodes(&before, &now, false);
        let seen: Vec<_> = sums
            .iter()
            .map(|one| (one.service.as_str(), one.open, one.bytes))
            .collect();
        assert_eq!(seen, [("web", 3, 150), ("db", 1, 10)]);
    }
}
