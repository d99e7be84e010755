//! `network test`, and its short form after `swarm join`. Docker has no such command.

use std::collections::BTreeSet;

use swarm_api::traffic::{self, NetworkTestReport, ProbePath, ProbeResult};
use swarm_manager_core::network_test::{NODE_FAILED, OFFLOAD, PACKET_LOSS};

use crate::app::App;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::format::natural;
use crate::format::table::align;

const PATHS: [(ProbePath, &str); 3] = [
    (ProbePath::Overlay, "OVERLAY"),
    (ProbePath::Encrypted, "ENCRYPTED"),
    (ProbePath::Mesh, "MESH"),
];

pub(super) fn flags() -> Vec<Flag> {
    let help = "Format the output: \"table\" (default) or \"json\"";
    vec![flag("format", Kind::Text, help)]
}

pub(super) async fn run(app: &mut App, matches: &Matches) -> Outcome {
    let format = matches.text("format");
    if !["", "table", "json"].contains(&format) {
        let text = format!("invalid format {format:?}: expected \"table\" or \"json\"");
        return Err(CliError::refused(text));
    }
    let report = fetch(app, traffic::TEST).await?;
    if format == "json" {
        let json = serde_json::to_string(&report);
        app.say(json.map_err(|error| CliError::json(traffic::TEST, error))?)?;
    } else {
        app.say(text(&report)?)?;
    }
    CliError::exit((!report.problems.is_empty()).into())
}

/// Warns if this node's overlay does not reach a few others. A test that cannot run says nothing
/// about the network.
pub(in crate::commands) async fn after_join(app: &mut App) -> Outcome {
    let report = fetch(app, traffic::TEST_NODE).await;
    let NetworkTestReport { mut problems, .. } = report.unwrap_or_default();
    problems.retain(|problem| problem.cause != NODE_FAILED);
    for problem in &problems {
        app.warn(format_args!("WARNING: {}", problem.message))?;
    }
    if !problems.is_empty() {
        app.warn("Run `swarm-manager network test` on a manager to test all nodes.")?;
    }
    Ok(())
}

/// The client's own decoder reads as Go does, and knows no enums.
async fn fetch(app: &App, path: &str) -> Result<NetworkTestReport, CliError> {
    let report = app.client.post(path, &[], &()).await?;
    serde_json::from_value(report).map_err(|error| CliError::json(path, error))
}

fn text(report: &NetworkTestReport) -> Result<String, CliError> {
    let mut nodes: Vec<&str> = report.nodes.iter().map(String::as_str).collect();
    nodes.sort_by(|one, other| natural::compare(one, other));
    let table = if report.is_sample {
        pairs(report)
    } else {
        matrices(report, &nodes)
    };
    let mut lines = Vec::new();
    if !report.results.is_empty() {
        let table = align(&table.join("\n"), 10, 3)?;
        lines.extend(table.lines().map(|line| line.trim_end().to_owned()));
        lines.push(String::new());
    }
    let untested = report.untested.iter();
    lines.extend(untested.map(|it| format!("{} was not tested: {}.", it.node, it.reason)));
    let problems = report.problems.iter();
    lines.extend(problems.map(|it| format!("{}: {}", it.cause, it.message)));
    lines.push(summary(report));
    Ok(lines.join("\n"))
}

fn summary(report: &NetworkTestReport) -> String {
    let (all, nodes) = (report.results.len(), report.nodes.len());
    let failed = report.results.iter().filter(|it| it.cause.is_some());
    let sample = if report.is_sample {
        ", a sample of all pairs"
    } else {
        ""
    };
    match failed.count() {
        _ if all == 0 => "There is no pair of nodes to test.".to_owned(),
        0 => format!("All {all} tests between {nodes} nodes passed{sample}."),
        failed => format!("{failed} of {all} tests between {nodes} nodes failed{sample}."),
    }
}

/// A matrix for each path, with a row for each sender and a column for each receiver.
fn matrices(report: &NetworkTestReport, nodes: &[&str]) -> Vec<String> {
    let mut lines = Vec::new();
    for (path, title) in PATHS {
        if !lines.is_empty() {
            lines.push("\t".repeat(nodes.len())); // the columns go on
        }
        lines.push(format!("{title}\t{}", nodes.join("\t")));
        for from in nodes {
            let cells = nodes.iter().map(|to| cell(report, (from, to, path)));
            lines.push(format!("{from}\t{}", cells.collect::<Vec<_>>().join("\t")));
        }
    }
    lines
}

/// A row for each pair, where a matrix would be too wide and almost empty.
fn pairs(report: &NetworkTestReport) -> Vec<String> {
    let results = report.results.iter();
    let pairs: BTreeSet<(&str, &str)> = results.map(|it| (&*it.from, &*it.to)).collect();
    let rows = pairs.into_iter().map(|(from, to)| {
        let cells = PATHS.map(|(path, _)| cell(report, (from, to, path)));
        format!("{from}\t{to}\t{}", cells.join("\t"))
    });
    let titles = PATHS.map(|(_, title)| title).join("\t");
    let heading = format!("FROM\tTO\t{titles}");
    [heading].into_iter().chain(rows).collect()
}

fn cell(report: &NetworkTestReport, (from, to, path): (&str, &str, ProbePath)) -> String {
    // The results are in this order.
    let compare = |it: &ProbeResult| (it.path, &*it.from, &*it.to).cmp(&(path, from, to));
    let Ok(found) = report.results.binary_search_by(compare) else {
        return "-".to_owned();
    };
    let result = &report.results[found];
    match (result.rtt_micros, &result.cause) {
        (None, _) => "FAIL".to_owned(),
        (Some(_), Some(cause)) if cause == PACKET_LOSS => format!("LOSS {}%", result.loss_percent),
        (Some(_), Some(cause)) if cause == OFFLOAD => "OFFLOAD".to_owned(),
        (Some(_), Some(_)) => format!("MTU {}", result.longest),
        (Some(micros), None) => format!("{}.{:03}ms", micros / 1000, micros % 1000),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::traffic::{NetworkProblem, UntestedNode};

    use super::*;

    #[test]
    fn a_report_is_a_matrix_for_each_path_and_a_sample_is_a_list() {
        let result = |(from, to, path, rtt_micros, longest): (&str, &str, _, _, _)| ProbeResult {
            from: from.to_owned(),
            to: to.to_owned(),
            path,
            rtt_micros,
            full_size: 1450,
            longest,
            loss_percent: 0,
            cause: (longest < 1450).then(|| "why".to_owned()),
        };
        let results = [
            ("a", "b", ProbePath::Overlay, Some(12_034), 1450),
            ("b", "a", ProbePath::Overlay, Some(90), 1350),
            ("a", "b", ProbePath::Mesh, None, 0),
        ];
        let mut report = NetworkTestReport {
            nodes: vec!["a".to_owned(), "b".to_owned()],
            is_sample: false,
            results: results.map(result).into(),
            problems: vec![NetworkProblem {
                cause: "why".to_owned(),
                message: "Because.".to_owned(),
            }],
            untested: vec![UntestedNode {
                node: "c".to_owned(),
                reason: "it is down".to_owned(),
            }],
        };
        let end =
            "\nc was not tested: it is down.\nwhy: Because.\n2 of 3 tests between 2 nodes failed";
        let matrices = "\
OVERLAY     a          b
a           -          12.034ms
b           MTU 1350   -

ENCRYPTED   a          b
a           -          -
b           -          -

MESH        a          b
a           -          FAIL
b           -          -
";
        assert_eq!(text(&report).unwrap(), format!("{matrices}{end}."));
        report.is_sample = true;
        let list = "\
FROM      TO        OVERLAY    ENCRYPTED   MESH
a         b         12.034ms   -           FAIL
b         a         MTU 1350   -           -
";
        let expected = format!("{list}{end}, a sample of all pairs.");
        assert_eq!(text(&report).unwrap(), expected);
        report.results[1].cause = Some(OFFLOAD.to_owned());
        assert_eq!(cell(&report, ("b", "a", ProbePath::Overlay)), "OFFLOAD");
    }
}
