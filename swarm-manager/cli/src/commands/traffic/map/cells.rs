//! The edges of the matrix as text and as rows.

use serde_json::json;
use swarm_api::traffic::matrix::{Edge, EdgeVerdict, Matrix};
use swarm_model::labels::policy::Verdict;

use crate::error::CliError;
use crate::format::human;
use crate::format::table::{Columns, Row, render, row};

const EDGES: Columns = Columns {
    headers: &[
        ("Connections", "CONNECTIONS"),
        ("Destination", "DESTINATION"),
        ("DropReasons", "DROPS"),
        ("Dropped", "DROPPED"),
        ("Drops", "DROPS"),
        ("Policy", "POLICY"),
        ("Port", "PORT"),
        ("Ports", "PORT"),
        ("Protocol", "PROTOCOL"),
        ("Received", "RECEIVED"),
        ("ReceivedBytes", "RECEIVED BYTES"),
        ("Resets", "RESETS"),
        ("Retransmissions", "RETRANS"),
        ("Rtt", "RTT"),
        ("RttMicros", "RTT MICROS"),
        ("Sent", "SENT"),
        ("SentBytes", "SENT BYTES"),
        ("Source", "SOURCE"),
        ("Verdicts", "VERDICTS"),
    ],
    table: "table {{.Source}}\\t{{.Destination}}\\t{{.Ports}}\\t{{.Connections}}\\t{{.Sent}}\\t{{.Received}}\\t{{.Resets}}\\t{{.Retransmissions}}\\t{{.Rtt}}",
    raw: "",
};

/// The edges in a format of lists. The default table has the columns for drops and policies only
/// if an edge needs them.
pub(super) fn table(matrix: &Matrix, format: &str) -> Result<String, CliError> {
    let any = |has: fn(&Edge) -> bool| matrix.edges.iter().any(has);
    let mut default = EDGES.table.to_owned();
    if any(|edge| !edge.drops.is_empty()) {
        default.push_str("\\t{{.DropReasons}}");
    }
    if any(|edge| !edge.verdicts.is_empty()) {
        default.push_str("\\t{{.Policy}}");
    }
    let format = match format {
        "" | "table" => &default,
        given => given,
    };
    let rows: Vec<Row> = matrix.edges.iter().map(fields).collect();
    render(&EDGES, format, false, &rows)
}

fn fields(edge: &Edge) -> Row {
    let verdicts: Vec<String> = edge.verdicts.iter().map(verdict).collect();
    row([
        ("Connections", json!(edge.connections)),
        ("Destination", json!(name(&edge.destination))),
        ("DropReasons", json!(drops(edge).join("; "))),
        ("Dropped", json!(edge.dropped)),
        ("Drops", json!(edge.drops)),
        ("Policy", json!(verdicts.join("; "))),
        ("Port", json!(edge.port)),
        ("Ports", json!(ports(edge))),
        ("Protocol", json!(edge.protocol)),
        ("Received", json!(size(edge.received_bytes))),
        ("ReceivedBytes", json!(edge.received_bytes)),
        ("Resets", json!(edge.resets)),
        ("Retransmissions", json!(edge.retransmissions)),
        ("Rtt", json!(rtt(edge))),
        ("RttMicros", json!(edge.rtt)),
        ("Sent", json!(size(edge.sent_bytes))),
        ("SentBytes", json!(edge.sent_bytes)),
        ("Source", json!(name(&edge.source))),
        ("Verdicts", json!(edge.verdicts)),
    ])
}

/// A party's key as people read it: a service has no prefix, unless its name needs one.
pub(in crate::commands::traffic) fn name(key: &str) -> &str {
    match key.strip_prefix("service:") {
        Some("multicast" | "outside" | "unknown") | None => key,
        Some(service) => service,
    }
}

pub(super) fn ports(edge: &Edge) -> String {
    match edge.protocol.as_str() {
        "other" => "other".to_owned(),
        protocol if edge.is_other_ports => format!("other/{protocol}"),
        protocol @ ("tcp" | "udp") => format!("{}/{protocol}", edge.port),
        "icmp" => "icmp".to_owned(),
        number => format!("protocol {number}"),
    }
}

pub(super) fn size(bytes: u64) -> String {
    human::decimal_bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// The mean, which is exact; the quantiles are estimates from buckets.
fn rtt(edge: &Edge) -> String {
    let millis = |micros: u64| format!("{}.{:03}ms", micros / 1000, micros % 1000);
    (edge.rtt.as_ref()).map_or_else(|| "-".to_owned(), |rtt| millis(rtt.mean))
}

/// The packets for each reason.
pub(super) fn drops(edge: &Edge) -> Vec<String> {
    let all = edge.drops.iter();
    all.map(|it| format!("{} dropped: {}", it.packets, it.description))
        .collect()
}

/// A verdict with the rule that allows, or else with the labels in which no rule does.
pub(super) fn verdict(judged: &EdgeVerdict) -> String {
    let word = &judged.verdict;
    match (judged.rule.as_str(), judged.labels.join(" and ").as_str()) {
        ("", "") => word.clone(),
        ("", by) | (by, _) => format!("{word} by {by}"),
    }
}

/// The verdicts for which no rule was found.
pub(super) fn objections(edge: &Edge) -> impl Iterator<Item = &EdgeVerdict> {
    (edge.verdicts.iter()).filter(|it| it.verdict != Verdict::Allowed("").name())
}
