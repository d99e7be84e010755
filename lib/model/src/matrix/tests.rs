use alloc::{vec, vec::Vec};
use core::time::Duration;

use proptest::prelude::*;
use swarm_abi::{hdr::ipproto, verdict::DropReason};

use super::{
    history::{MAX_CELLS, MAX_UNANSWERED},
    merge::MAX_UNANSWERED_PORTS,
    *,
};

fn edge(port: u16) -> EdgeKey {
    EdgeKey {
        source: Party::new(PartyKind::Container, "tool"),
        destination: Party::new(PartyKind::Service, "db"),
        protocol: ipproto::TCP,
        port,
        is_other_ports: false,
    }
}

fn talk(connections: u64, sent_bytes: u64) -> Counts {
    Counts {
        connections,
        sent_bytes,
        ..Counts::default()
    }
}

fn refused(resets: u64) -> Counts {
    Counts {
        resets,
        ..Counts::default()
    }
}

fn add(history: &mut History, edges: impl IntoIterator<Item = (EdgeKey, Counts)>, now_s: u64) {
    let edges = edges.into_iter().collect();
    history.add(Added { edges, overflow: 0 }, Duration::from_secs(now_s));
}

fn rows(history: &History, since_s: u64) -> (Coverage, Vec<EdgeRow>) {
    history.edges(Duration::from_secs(since_s), Vec::new())
}

#[test]
fn a_window_has_whole_samples_and_what_was_read_since_the_last() {
    let mut history = History::default();
    history.set_hostname("node1");
    for second in [10, 20, 30] {
        add(&mut history, [(edge(80), talk(1, 5 << 32))], second);
        history.close_sample();
    }
    add(&mut history, [(edge(80), talk(1, 7))], 32);
    add(&mut history, [(edge(80), talk(1, 7))], 34);
    let mut key = edge(80);
    key.source.node = "node1".into();
    let row = EdgeRow {
        key,
        counts: talk(4, (10 << 32) + 14),
        recent: talk(3, (5 << 32) + 14),
    };
    let coverage = Coverage {
        window_ms: 24_000,
        recent_ms: 14_000,
        overflow: 0,
    };
    assert_eq!(rows(&history, 20), (coverage, vec![row]));

    let filter = |source: &str| EdgeFilter {
        source: source.into(),
        ..EdgeFilter::default()
    };
    let (_, samples) = history.samples(SAMPLE_PERIOD, &filter("container:tool@node1"));
    let seen = samples.iter();
    let seen = seen.map(|it| (it.start_age_ms, it.end_age_ms, it.counts.connections));
    assert!(seen.eq([(14_000, 4_000, 1), (4_000, 0, 2)]));
    assert_eq!(history.samples(RETENTION, &filter("outside")).1, []);
}

#[test]
fn an_edge_goes_after_an_hour_and_the_next_one_inherits_nothing() {
    let mut history = History::default();
    add(&mut history, [(edge(80), talk(1, 1))], 10);
    history.close_sample();
    for second in (20..=3_610).step_by(10) {
        assert_eq!(rows(&history, 3_600).1.len(), 1);
        add(&mut history, [], second);
        history.close_sample();
    }
    assert_eq!(history.totals(), Totals::default());
    add(&mut history, [(edge(81), refused(1))], 3_611);
    let (coverage, rows) = rows(&history, 3_600);
    assert_eq!(coverage.window_ms, 3_601_000);
    let seen: Vec<_> = rows.into_iter().map(|it| (it.key, it.counts)).collect();
    assert_eq!(seen, [(edge(81), refused(1))]);
}

#[test]
fn a_scan_fills_the_history_and_leaves_room_for_edges_with_replies() {
    let mut history = History::default();
    let scan = (1..=10_000).map(|port| (edge(port), refused(1)));
    add(&mut history, scan, 1);
    add(&mut history, [(edge(20_000), talk(1, 9))], 2);
    let (_, rows) = rows(&history, 60);
    assert_eq!(rows.len(), MAX_UNANSWERED + 2);
    assert_eq!(rows.iter().map(|it| it.counts.resets).sum::<u64>(), 10_000);

    let merged = merge(rows.iter().map(|row| (Coverage::default(), row)));
    let last: Vec<_> = merged[MAX_UNANSWERED_PORTS..].iter().collect();
    assert_eq!(
        (&last[0].key, &last[0].counts),
        (&edge(20_000), &talk(1, 9))
    );
    assert_eq!(last[1].key, edge(0).other_ports());
    assert_eq!((last.len(), last[1].counts.resets), (2, 10_000 - 16));
    // One series for all ports, which never falls.
    let totals = history.totals().edges;
    assert_eq!((totals.len(), totals[0].1.resets), (1, 10_000));
}

#[test]
fn two_nodes_of_one_name_have_one_series() {
    let mut history = History::default();
    history.set_hostname("node1");
    let from = |name| EdgeKey {
        source: Party::new(PartyKind::Node, name),
        ..edge(80)
    };
    let edges = [(from(""), talk(1, 2)), (from("node1"), talk(3, 4))];
    add(&mut history, edges, 10);
    let expected = (from("node1").coarse(), talk(4, 6));
    assert_eq!(history.totals().edges, [expected]);
}

#[test]
fn too_much_traffic_shortens_the_history() {
    let mut history = History::default();
    let third_of_the_room = u64::from(u32::MAX) * (MAX_CELLS as u64 / 3 + 1);
    for second in [10, 20, 30] {
        add(
            &mut history,
            [(edge(80), talk(1, third_of_the_room))],
            second,
        );
        history.close_sample();
    }
    let (coverage, rows) = rows(&history, 3_600);
    assert_eq!(
        (coverage.window_ms, rows[0].counts.connections),
        (20_000, 2)
    );
}

#[test]
fn the_nodes_add_up_and_each_rate_has_the_span_of_its_node() {
    let row = |counts: Counts| EdgeRow {
        key: edge(80),
        recent: counts.clone(),
        counts,
    };
    let span = |recent_ms| Coverage {
        recent_ms,
        ..Coverage::default()
    };
    let dropping = Counts {
        drops: vec![DropPackets::new(DropReason::Policy, 4)],
        ..talk(20, 0)
    };
    let (one, other) = (row(talk(10, 0)), row(dropping));
    let merged = merge([(span(10_000), &one), (span(20_000), &other)].into_iter());
    let [MergedEdge { counts, rate, .. }] = &merged[..] else {
        panic!("{merged:?}");
    };
    assert_eq!((counts.connections, counts.dropped()), (30, 4));
    assert_eq!((rate.connections, rate.dropped()), (2_000, 200));
    assert_eq!(counts.drops[0].description(), DropReason::Policy.text());
}

#[test]
fn a_percentile_is_interpolated_in_its_bucket() {
    let counts = |rtt: &[u64]| Counts {
        rtt: rtt.into(),
        ..Counts::default()
    };
    let spread = counts(&[0, 0, 80, 20]);
    let found = [40, 90, 100].map(|percent| spread.rtt_percentile(percent));
    assert_eq!(found, [Some(75), Some(175), Some(250)]);
    let slow = counts(&[[0; 15].as_slice(), &[1]].concat());
    assert_eq!(slow.rtt_percentile(50), Some(1_000_000));
    assert_eq!(counts(&[0, 0]).rtt_percentile(50), None);
}

#[test]
fn a_sample_is_divided_among_the_steps_that_it_overlaps() {
    let sample = Sample {
        start_age_ms: 13_000,
        end_age_ms: 3_000,
        counts: talk(1, 1_000),
    };
    let found = steps([&sample].into_iter(), Duration::from_secs(25));
    assert_eq!(found, [talk(0, 0), talk(0, 300), talk(1, 700)]);
}

proptest! {
    #[test]
    fn steps_lose_nothing_within_their_window(end in 0..50_000_u64, length in 0..40_000_u64, bytes: u64) {
        let sample = Sample { start_age_ms: end + length, end_age_ms: end, counts: talk(1, bytes) };
        let mut sum = Counts::default();
        for step in steps([&sample].into_iter(), Duration::from_secs(100)) {
            sum.add(&step);
        }
        prop_assert_eq!(sum, sample.counts);
    }

    #[test]
    fn no_ages_of_another_node_make_steps_fail(start_age_ms: u64, end_age_ms in prop_oneof![any::<u64>(), Just(u64::MAX), 0..9_u64]) {
        let sample = Sample { start_age_ms, end_age_ms, counts: talk(u64::MAX, 1) };
        prop_assert_eq!(steps([&sample].into_iter(), Duration::from_secs(20)).len(), 2);
    }
}
