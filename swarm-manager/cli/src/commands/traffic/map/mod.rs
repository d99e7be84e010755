//! `map`: who talks to whom, from the traffic matrix. Docker has no such command.

mod cells;
mod graph;
#[cfg(test)]
mod tests;

use swarm_api::swarm::service::Service;
use swarm_api::traffic::matrix::{self, MAX_SINCE, Matrix};
use swarm_model::matrix::SAMPLE_PERIOD;

pub(super) use self::cells::name;
use self::graph::Graph;
use crate::app::App;
use crate::client::filters;
use crate::commands::{Arguments, Command, handler, leaf};
use crate::compose::NAMESPACE;
use crate::error::{CliError, Outcome};
use crate::flags::{Flag, Kind, Matches, flag};
use crate::values::duration;

pub(in crate::commands) const MAP: Command = leaf(
    "map",
    "Show who talks to whom: services, containers, nodes and the outside",
    "[OPTIONS]",
    Arguments::None,
    (flags, handler!(map)),
);

const NANOS_PER_SECOND: u64 = 1_000_000_000;

const FORMAT_HELP: &str = "Format output using a custom template:
'table':            Print output in table format with column headers (default)
'table TEMPLATE':   Print output in table format using the given Go template
'json':             Print in JSON format
'dot':              Print a graph for Graphviz
'mermaid':          Print a Mermaid flowchart
'TEMPLATE':         Print output using the given Go template";

fn flags() -> Vec<Flag> {
    let since = "Count the traffic of this much time, at most 1h";
    let stack = "Only traffic from or to the services of this stack";
    vec![
        flag("format", Kind::Text, FORMAT_HELP),
        flag("since", Kind::Duration, since).default("10m"),
        flag("stack", Kind::Text, stack),
    ]
}

async fn map(app: &mut App, matches: &Matches) -> Outcome {
    let since = seconds(matches.text("since"))?;
    let stack = matches.given_text("stack");
    if stack == Some("") {
        return Err(CliError::refused("invalid stack name: \"\""));
    }
    let matrix = fetch(app, since, stack.unwrap_or_default()).await?;
    // A removed stack still has its edges.
    if let Some(stack) = stack.filter(|_| matrix.edges.is_empty()) {
        let members = filters([("label", format!("{NAMESPACE}={stack}").as_str())]);
        let services: Vec<Service> = (app.client)
            .get("/services", &[("filters", &members)])
            .await?;
        if services.is_empty() {
            let text = format!("nothing found in stack: {stack}");
            return Err(CliError::refused(text));
        }
    }
    let gaps = gaps(&matrix, since);
    app.put(&match matches.text("format") {
        "dot" => Graph::new(&matrix, &gaps).dot(),
        "mermaid" => Graph::new(&matrix, &gaps).mermaid(),
        format => cells::table(&matrix, format)?,
    })?;
    gaps.iter().try_for_each(|gap| app.warn(gap))
}

/// The value of `--since`, rounded up.
fn seconds(text: &str) -> Result<u64, CliError> {
    let nanos = duration::parse(text).map_err(CliError::refused)?;
    match u64::try_from(nanos) {
        Ok(nanos @ 1..) => Ok(nanos.div_ceil(NANOS_PER_SECOND)),
        Ok(0) | Err(_) => Err(CliError::refused(format!(
            "invalid --since {text}: expected a positive duration, such as 30s or 10m"
        ))),
    }
}

/// Seconds as `--since` takes them.
fn span(seconds: u64) -> String {
    let nanos = seconds.saturating_mul(NANOS_PER_SECOND);
    duration::format(i64::try_from(nanos).unwrap_or(i64::MAX))
}

/// The matrix of the last `since` seconds. An empty `stack` stands for all.
pub(super) async fn fetch(app: &App, since: u64, stack: &str) -> Result<Matrix, CliError> {
    let since = since.min(MAX_SINCE).to_string();
    let query = [(matrix::SINCE, since.as_str()), (matrix::STACK, stack)];
    app.client.get(matrix::PATH, &query).await
}

/// What the matrix lacks of the last `since` seconds.
pub(super) fn gaps(matrix: &Matrix, since: u64) -> Vec<String> {
    let mut gaps = Vec::new();
    if since > MAX_SINCE {
        let (kept, since) = (span(MAX_SINCE), span(since));
        gaps.push(format!("the nodes keep {kept} of traffic, not {since}"));
    }
    // A full history may have just lost its oldest sample.
    if matrix.window < since.min(MAX_SINCE - SAMPLE_PERIOD.as_secs()) {
        let window = span(matrix.window);
        gaps.push(format!("the nodes have counts of only the last {window}"));
    }
    let reported = matrix.warning.iter().flat_map(|text| text.lines());
    gaps.extend(reported.map(str::to_owned));
    gaps
}
