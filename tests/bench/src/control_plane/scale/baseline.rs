//! The same benchmark for two builds of the manager, which take turns.

use std::{path::Path, time::Duration};

use super::{Figure, measure};
use crate::table::{Median, Peer, Row};

/// `managers` are ours and the baseline. Each round has a new swarm of each, in alternating order.
pub(crate) fn compare(
    managers: [&Path; 2],
    sizes: &[usize],
    heartbeat: Option<Duration>,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    let (mut figures, mut order) = ([Vec::new(), Vec::new()], [0, 1]);
    for _ in 0..rounds {
        for build in order {
            figures[build].extend(measure(managers[build], sizes, heartbeat)?);
        }
        order.reverse();
    }
    Ok(rows(&figures[0], &figures[1]))
}

/// A row for each quantity and size. Counts and shares have no ratio, so they show only ours.
fn rows(ours: &[Figure], baseline: &[Figure]) -> Vec<Row> {
    let is_same = |one: &Figure, other: &Figure| (one.name, one.nodes) == (other.name, other.nodes);
    let values = |all: &[Figure], like| -> Vec<f64> {
        let same = all.iter().filter(|it| is_same(it, like));
        same.map(|it| it.value).collect()
    };
    let mut rows = Vec::new();
    for (position, figure) in ours.iter().enumerate() {
        if ours[..position].iter().any(|it| is_same(it, figure)) {
            continue;
        }
        let others = values(baseline, figure);
        let has_ratio = !others.is_empty() && !["", "%"].contains(&figure.unit);
        rows.push(Row {
            name: format!("{}, {} nodes", figure.name, figure.nodes).leak(),
            unit: figure.unit,
            ours: Median::of(&values(ours, figure)),
            peers: Vec::from_iter(has_ratio.then(|| Peer {
                name: "baseline",
                value: Median::of(&others),
                target: None,
            })),
        });
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_the_ratio_of_the_medians_unless_the_baseline_lacks_it() {
        let joins = |value| Figure::new("joins", "/s", 100, value);
        let status = Figure::new("status", "ms", 100, 7.0);
        let ours = [joins(30.0), status, joins(90.0), joins(40.0)];
        let text = crate::table::text(&rows(&ours, &[20.0, 10.0, 25.0].map(joins)));
        let lines: Vec<Vec<_>> = (text.lines().skip(2))
            .map(|it| it.split_whitespace().skip(4).take(4).collect())
            .collect();
        assert_eq!(
            lines,
            [vec!["40.00", "baseline", "20.00", "2.000x"], vec!["7.00"]]
        );
    }
}
