//! Elections on slow and on healthy disks.

use std::{ops::Range, time::Duration};

use swarm_tests_sim::failover_with_syncs_of;

/// The sync times of the disks, and the limit for a failover, in milliseconds.
const SLOW: [(&[u64], u128); 4] = [
    (&[200], 5000),
    (&[600], 10_000),
    (&[2000], 25_000),
    (&[2000, 0, 2000, 300, 2000], 25_000),
];

fn assert_failovers(seeds: Range<u64>, (syncs, limit): (&[u64], u128)) {
    let syncs: Vec<_> = syncs.iter().copied().map(Duration::from_millis).collect();
    let times = seeds.map(|seed| {
        (
            seed,
            failover_with_syncs_of(seed, &syncs).map(|it| it.as_millis()),
        )
    });
    let late: Vec<_> = times
        .filter(|(_, took)| !took.as_ref().is_ok_and(|it| *it <= limit))
        .collect();
    assert_eq!(late, [], "with syncs of {syncs:?}");
}

pub(crate) fn assert_slow_failovers(seeds: Range<u64>) {
    for row in SLOW {
        assert_failovers(seeds.clone(), row);
    }
}

#[test]
fn a_leader_is_elected_stays_and_takes_writes_with_slow_syncs() {
    assert_slow_failovers(0..1);
}

/// The limit is the longest first election timeout, and the round trips of one election.
#[test]
fn the_backoff_does_not_delay_a_failover_on_healthy_disks() {
    assert_failovers(0..5, (&[0], 650));
}
