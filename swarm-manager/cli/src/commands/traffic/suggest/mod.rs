//! `policy suggest`: the rules that would allow what the traffic matrix and audits have seen.

mod evidence;
mod pair;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use swarm_api::swarm::{node::Node, service::Service};
use swarm_api::traffic::matrix::MAX_SINCE;
use swarm_api::traffic::{self, PolicyTraffic, Report};

use self::rules::{Observed, Suggestions};
use super::{check, map};
use crate::app::App;
use crate::error::Outcome;
use crate::flags::Matches;

/// Only commands go to standard output, so that a shell can run it.
pub(super) async fn suggest(app: &mut App, matches: &Matches) -> Outcome {
    let mut selected = BTreeSet::new();
    for name in &matches.args {
        let service: Service = app.client.get(&format!("/services/{name}"), &[]).await?;
        selected.insert(service.spec.name);
    }
    let services: Vec<Service> = app.client.get("/services", &[]).await?;
    let nodes: Vec<Node> = app.client.get("/nodes", &[]).await?;
    let addresses = nodes.iter().flat_map(|node| check::host(node).addresses);
    let addresses: Vec<_> = addresses.collect();
    // The matrix is read second, so it knows what has become of every audited packet.
    let report: Report<PolicyTraffic> = app.client.get(traffic::POLICY, &[]).await?;
    let matrix = map::fetch(app, MAX_SINCE, "").await?;
    let mut gaps = map::gaps(&matrix, MAX_SINCE);
    for line in report.warning.iter().flat_map(|text| text.lines()) {
        if !gaps.iter().any(|gap| gap == line) {
            gaps.push(line.to_owned());
        }
    }
    let verdicts: Vec<PolicyTraffic> = report.rows.into_iter().map(|of| of.row).collect();
    let observed = Observed {
        edges: &matrix.edges,
        verdicts: &verdicts,
        nodes: &addresses,
    };
    let suggestions = Suggestions::new(&services, &selected, observed);
    for command in suggestions.commands() {
        app.say(command)?;
    }
    for note in suggestions.notes() {
        app.warn(note)?;
    }
    if !gaps.is_empty() {
        app.warn("WARNING: the data are incomplete, so rules may be missing:")?;
    }
    gaps.iter().try_for_each(|gap| app.warn(gap))
}
