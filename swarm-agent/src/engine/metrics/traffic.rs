//! This node's part of the traffic matrix. Each packet is counted on one node, so queries sum them.

use std::{cmp::Reverse, time::Duration};

use swarm_api::system::metrics::{Histogram, Kind, Metrics};
use swarm_model::matrix::{Counts, EdgeKey, RTT_BOUNDS_US, Totals};

/// The most edges that get series, 23 each, and the most series of drops. The others are left out
/// and not summed: such a sum would fall when an edge leaves it, which reads as a counter's reset.
const MAX_EDGES: usize = 1000;

/// Name, description and value of a counter.
type EdgeCounter = (&'static str, &'static str, fn(&Counts) -> u64);

const EDGE_COUNTERS: [EdgeCounter; 5] = [
    (
        "swarm_traffic_connections_total",
        "Accepted TCP connections, and new flows of other protocols",
        |counts| counts.connections,
    ),
    (
        "swarm_traffic_sent_bytes_total",
        "Payload from the source to the destination",
        |counts| counts.sent_bytes,
    ),
    (
        "swarm_traffic_received_bytes_total",
        "Payload from the destination to the source",
        |counts| counts.received_bytes,
    ),
    (
        "swarm_traffic_resets_total",
        "TCP resets of either side, and ICMP errors",
        |counts| counts.resets,
    ),
    (
        "swarm_traffic_retransmissions_total",
        "Retransmitted TCP segments",
        |counts| counts.retransmissions,
    ),
];

pub(super) fn add(totals: &Totals, metrics: &mut Metrics) {
    let mut edges: Vec<&(EdgeKey, Counts)> = totals.edges.iter().collect();
    edges.sort_by_key(|(_, counts)| Reverse(counts.sent_bytes + counts.received_bytes));
    edges.truncate(MAX_EDGES);
    for (name, help, value) in EDGE_COUNTERS {
        let samples = edges.iter().map(|(key, it)| (labels(key), value(it)));
        metrics.add(Kind::Counter, name, help, samples);
    }
    let timed = edges.iter().filter(|(_, counts)| counts.rtt_samples() > 0);
    metrics.add_histograms(
        "swarm_traffic_rtt_seconds",
        "Samples of the smoothed round-trip time of TCP connections",
        timed.map(|(key, counts)| (labels(key), rtt(counts))),
    );
    add_drops(totals, metrics);
    metrics.one(
        Kind::Gauge,
        "swarm_traffic_omitted_edges",
        "Edges that have no series, because this node has too many",
        totals.edges.len() - edges.len(),
    );
    metrics.one(
        Kind::Counter,
        "swarm_traffic_overflow_packets_total",
        "Packets that are in no edge, because the traffic matrix was full",
        totals.overflow,
    );
}

/// They have a limit of their own, because an edge whose packets are all dropped has no bytes.
fn add_drops(totals: &Totals, metrics: &mut Metrics) {
    let edges = totals.edges.iter();
    let drops = edges.flat_map(|(key, counts)| counts.drops.iter().map(move |it| (key, it)));
    let mut drops: Vec<_> = drops.collect();
    drops.sort_by_key(|(_, it)| Reverse(it.packets));
    let samples = drops.into_iter().take(MAX_EDGES).map(|(key, it)| {
        let [source_kind, source, kind, destination, protocol] = labels(key);
        let reason = ("reason", it.reason.clone());
        let labels = [source_kind, source, kind, destination, protocol, reason];
        (labels, it.packets)
    });
    metrics.add(
        Kind::Counter,
        "swarm_traffic_dropped_packets_total",
        "Dropped packets by their two ends and the reason",
        samples,
    );
}

fn labels(key: &EdgeKey) -> [(&'static str, String); 5] {
    [
        ("source_kind", key.source.kind.name().to_owned()),
        ("source", key.source.name.clone()),
        ("destination_kind", key.destination.kind.name().to_owned()),
        ("destination", key.destination.name.clone()),
        ("protocol", key.protocol_name()),
    ]
}

fn rtt(counts: &Counts) -> Histogram {
    // A division gives the number nearest to the decimal, and so a short label `le`.
    let bounds = RTT_BOUNDS_US.iter().map(|&micros| f64::from(micros) / 1e6);
    let samples = counts.rtt.iter().copied().chain(std::iter::repeat(0));
    Histogram {
        sum: Duration::from_micros(counts.rtt_sum_us).as_secs_f64(),
        buckets: bounds.chain([f64::INFINITY]).zip(samples).collect(),
    }
}

#[cfg(test)]
mod tests {
    use swarm_abi::{hdr::ipproto, verdict::DropReason};
    use swarm_model::matrix::{DropPackets, Party, PartyKind};

    use super::*;

    fn edge(to: &str, counts: Counts) -> (EdgeKey, Counts) {
        let key = EdgeKey {
            source: Party::only(PartyKind::Outside),
            destination: Party::new(PartyKind::Service, to),
            protocol: ipproto::TCP,
            ..EdgeKey::default()
        };
        (key, counts)
    }

    #[test]
    fn the_busiest_edges_and_those_with_drops_get_series() {
        let busy = Counts {
            sent_bytes: 5,
            rtt_sum_us: 1500,
            rtt: vec![2, 1],
            ..Counts::default()
        };
        let denied = Counts {
            drops: vec![DropPackets::new(DropReason::Policy, 7)],
            ..Counts::default()
        };
        let mut edges = vec![edge("db", denied)];
        edges.extend((0..MAX_EDGES).map(|at| edge(&format!("web{at}"), busy.clone())));
        let mut metrics = Metrics::default();
        add(&Totals { edges, overflow: 3 }, &mut metrics);
        let text = metrics.to_string();
        let from = r#"source_kind="outside",source="outside",destination_kind="service""#;
        let [web, db] =
            ["web0", "db"].map(|to| format!(r#"{from},destination="{to}",protocol="tcp""#));
        for line in [
            format!("swarm_traffic_sent_bytes_total{{{web}}} 5"),
            format!(r#"swarm_traffic_rtt_seconds_bucket{{{web},le="2.5e-05"}} 2"#),
            format!(r#"swarm_traffic_rtt_seconds_bucket{{{web},le="+Inf"}} 3"#),
            format!("swarm_traffic_rtt_seconds_sum{{{web}}} 0.0015"),
            format!(r#"swarm_traffic_dropped_packets_total{{{db},reason="Policy"}} 7"#),
            "swarm_traffic_omitted_edges 1".to_owned(),
            "swarm_traffic_overflow_packets_total 3".to_owned(),
        ] {
            assert!(text.lines().any(|it| it == line), "{line}");
        }
        let series = text.lines().filter(|line| !line.starts_with('#'));
        assert_eq!(series.count(), MAX_EDGES * 23 + 3);
    }
}
