//! The sum of the replies of all nodes.

use alloc::{collections::BTreeMap, string::String, vec, vec::Vec};
use core::{cmp::Reverse, time::Duration};

use super::{Counts, Coverage, EdgeKey, EdgeRow, RETENTION, SAMPLE_PERIOD, Sample};

/// The ports without replies that a pair of parties shows. The others are added up.
pub(super) const MAX_UNANSWERED_PORTS: usize = 16;
/// A rate is never taken from a shorter time, as it would be just after an agent has started.
const MIN_RECENT_MS: u64 = 1_000;

/// An edge in the whole swarm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MergedEdge {
    /// Its names.
    pub key: EdgeKey,
    /// Its traffic in the window.
    pub counts: Counts,
    /// Its recent traffic, scaled to 1,000 seconds.
    pub rate: Counts,
}

/// The keys of both parties, the protocol, whether these are the other ports, and the port.
type Order = (String, String, u8, bool, u16);

/// Adds up the rows of all nodes, each with the coverage of its reply. The result is sorted.
pub fn merge<'a>(rows: impl Iterator<Item = (Coverage, &'a EdgeRow)>) -> Vec<MergedEdge> {
    let mut edges = BTreeMap::new();
    for (coverage, row) in rows {
        let span_ms = coverage.recent_ms.max(MIN_RECENT_MS);
        let rate = row.recent.map(|value| scale(value, 1_000_000, span_ms));
        add(&mut edges, &row.key, &row.counts, &rate);
    }
    for order in scanned(&edges) {
        if let Some(MergedEdge { key, counts, rate }) = edges.remove(&order) {
            add(&mut edges, &key.other_ports(), &counts, &rate);
        }
    }
    edges.into_values().collect()
}

fn add(edges: &mut BTreeMap<Order, MergedEdge>, key: &EdgeKey, counts: &Counts, rate: &Counts) {
    let order = (
        key.source.key(),
        key.destination.key(),
        key.protocol,
        key.is_other_ports,
        key.port,
    );
    let edge = edges.entry(order).or_insert_with(|| MergedEdge {
        key: key.clone(),
        ..MergedEdge::default()
    });
    edge.counts.add(counts);
    edge.rate.add(rate);
}

/// The ports without replies beyond each pair's limit. Those that were tried most often stay.
fn scanned(edges: &BTreeMap<Order, MergedEdge>) -> Vec<Order> {
    let mut pairs: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (order, MergedEdge { key, counts, .. }) in edges {
        if !key.is_other_ports && !counts.is_answered(key.protocol) {
            let tries = counts.dropped().max(counts.resets).max(counts.connections);
            // A one-way stream of datagrams has one flow, and no reply either.
            let weight = Reverse((counts.sent_bytes, tries));
            let ports = pairs.entry((&order.0, &order.1)).or_default();
            ports.push((weight, order));
        }
    }
    let surplus = pairs.into_values().flat_map(|mut ports| {
        ports.sort_unstable();
        ports.into_iter().skip(MAX_UNANSWERED_PORTS)
    });
    surplus.map(|(_, order)| order.clone()).collect()
}

/// Divides the samples of all nodes among steps of [`SAMPLE_PERIOD`] that cover the last `window`,
/// oldest first. Nodes begin their samples at different moments, so a sample usually lies in two
/// steps, and each gets its share.
pub fn steps<'a>(samples: impl Iterator<Item = &'a Sample>, window: Duration) -> Vec<Counts> {
    let step_ms = SAMPLE_PERIOD.as_secs() * 1_000;
    let window_ms = u64::try_from(window.min(RETENTION).as_millis()).unwrap_or_default();
    let count = usize::try_from(window_ms.div_ceil(step_ms)).unwrap_or_default();
    let mut steps = vec![Counts::default(); count.max(1)];
    for sample in samples {
        let end = sample.end_age_ms;
        let start = sample.start_age_ms.max(end.saturating_add(1));
        let first = usize::try_from(end / step_ms).unwrap_or(usize::MAX);
        let ages = (end / step_ms..).map(|index| index.saturating_mul(step_ms));
        let overlapped = steps.iter_mut().rev().skip(first).zip(ages);
        for (step, newest) in overlapped.take_while(|(_, newest)| *newest < start) {
            // The differences of these add up to the sample's value, whatever was rounded.
            let until = |value, age: u64| scale(value, start - age.clamp(end, start), start - end);
            let share = |value| until(value, newest) - until(value, newest + step_ms);
            step.add(&sample.counts.map(share));
        }
    }
    steps
}

/// `value * numerator / denominator`, for a denominator above zero.
fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = u128::from(value) * u128::from(numerator) / u128::from(denominator);
    u64::try_from(scaled).unwrap_or(u64::MAX)
}
