//! The figures of a swarm's sizes side by side, with their growth and their targets.

use std::{fmt::Write as _, time::Duration};

use serde_json::json;
use swarm_manager_core::dispatch::HeartbeatTimes;
use swarm_model::types::ClusterSpec;

pub(super) const PLACEMENTS: &str = "tasks that are placed";
pub(super) const ENDPOINT_P99: &str = "endpoint change, p99";
pub(super) const NODE_LOST: &str = "node lost until its tasks run elsewhere";
pub(super) const MARKED_DOWN: &str = "nodes marked down after the election";
pub(super) const STATUS: &str = "the list of problems";
/// Placements per second, at every size.
const MIN_PLACEMENTS: f64 = 4000.0;
/// Milliseconds until all nodes have acknowledged a changed endpoint, and for the list of problems,
/// at every size.
const MAX_ENDPOINT_MS: f64 = 1000.0;

/// Until the tasks of a lost node run on others: its silence with the default heartbeat period, and
/// a fifth of that.
fn max_node_lost(nodes: usize) -> Duration {
    HeartbeatTimes::new(&ClusterSpec::default(), nodes).silence * 6 / 5
}

const NO_ERROR: &str = "writing to a string cannot fail";

/// One measured quantity of a swarm of one size.
#[derive(Debug, Clone)]
pub(crate) struct Figure {
    pub(super) name: &'static str,
    pub(super) unit: &'static str,
    pub(super) nodes: usize,
    pub(super) value: f64,
}

impl Figure {
    pub(super) const fn new(
        name: &'static str,
        unit: &'static str,
        nodes: usize,
        value: f64,
    ) -> Self {
        Self {
            name,
            unit,
            nodes,
            value,
        }
    }

    /// The target as text, and whether it is met.
    fn target(&self) -> Option<(String, bool)> {
        let at_most = |most: f64| Some((format!("<= {most}"), self.value <= most));
        match self.name {
            PLACEMENTS => Some((format!(">= {MIN_PLACEMENTS}"), self.value >= MIN_PLACEMENTS)),
            ENDPOINT_P99 | STATUS => at_most(MAX_ENDPOINT_MS),
            NODE_LOST => at_most(super::ms(max_node_lost(self.nodes)).round()),
            MARKED_DOWN => at_most(0.0),
            _ => None,
        }
    }

    pub(crate) fn is_met(&self) -> bool {
        self.target().is_none_or(|(_, met)| met)
    }
}

/// The smallest time that this share of the sorted times does not exceed (nearest rank), in
/// milliseconds.
pub(super) fn percentile(times: &[Duration], percent: usize) -> f64 {
    let rank = (times.len() * percent).div_ceil(100).max(1);
    let time = times.get(rank - 1).copied().unwrap_or_default();
    super::ms(time)
}

/// A line per quantity, a column per size.
pub(crate) fn text(figures: &[Figure]) -> String {
    let mut names: Vec<&str> = Vec::new();
    let mut sizes: Vec<usize> = Vec::new();
    for figure in figures {
        if !names.contains(&figure.name) {
            names.push(figure.name);
        }
        if !sizes.contains(&figure.nodes) {
            sizes.push(figure.nodes);
        }
    }
    let mut text = format!("{:<42} {:>5}", "nodes", "");
    for size in &sizes {
        write!(text, " {size:>9}").expect(NO_ERROR);
    }
    text += "   target      verdict\n";
    for name in names {
        let row: Vec<&Figure> = figures.iter().filter(|it| it.name == name).collect();
        let unit = row.first().map_or("", |figure| figure.unit);
        write!(text, "{name:<42} {unit:>5}").expect(NO_ERROR);
        for figure in &row {
            write!(text, " {:>9.1}", figure.value).expect(NO_ERROR);
        }
        if let Some((target, _)) = row.last().and_then(|figure| figure.target()) {
            let met = row.iter().all(|figure| figure.is_met());
            let verdict = if met { "ok" } else { "MISSED" };
            write!(text, "   {target:<11} {verdict}").expect(NO_ERROR);
        }
        text.push('\n');
    }
    text
}

/// One object per figure and line.
pub(crate) fn json(figures: &[Figure]) -> String {
    let mut text = String::new();
    for figure in figures {
        let object = json!({
            "bench": "scale",
            "row": format!("{}, {} nodes", figure.name, figure.nodes),
            "unit": figure.unit,
            "ours": figure.value,
            "nodes": figure.nodes,
            "peers": {},
            "ratios": {},
            "target": figure.target().map(|(target, _)| target),
            "ok": figure.is_met(),
        });
        writeln!(text, "{object}").expect(NO_ERROR);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_size_has_to_meet_the_target() {
        let figure = |nodes, value| Figure::new(ENDPOINT_P99, "ms", nodes, value);
        let shown = text(&[figure(100, 40.0), figure(1000, 400.0)]);
        assert!(shown.contains("40.0     400.0   <= 1000     ok"), "{shown}");
        let shown = text(&[figure(100, 40.0), figure(1000, 4000.0)]);
        assert!(shown.contains("MISSED"), "{shown}");
        assert!(!figure(1000, 4000.0).is_met());
    }
}
