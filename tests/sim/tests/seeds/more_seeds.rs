//! The seeds for which the gate has no time.

use swarm_tests_sim::Feature;

use super::{GATE_SEEDS, SEEDS, assert_no_violation, scheduling::outcome};

#[test]
fn more_clusters_elect_a_leader_with_slow_syncs() {
    crate::slow_disks::assert_slow_failovers(1..20);
}

#[test]
fn a_leader_stays_although_each_reply_comes_after_the_next_heartbeat_is_due() {
    for (millis, limit) in [(140, 5), (400, 10), (1000, 20)] {
        for seed in 0..10 {
            let took = swarm_tests_sim::failover_with_round_trips_of(seed, millis);
            assert!(
                took.as_ref().is_ok_and(|it| it.as_secs() < limit),
                "{millis} ms, seed {seed}: {took:?}"
            );
        }
    }
}

#[test]
fn the_rest_of_two_hundred_seeds_break_no_invariant() {
    assert_no_violation(GATE_SEEDS..SEEDS);
}

#[test]
fn further_operators_with_even_seeds_lose_no_write_and_no_change() {
    assert_operators_lose_nothing(0);
}

#[test]
fn further_operators_with_odd_seeds_lose_no_write_and_no_change() {
    assert_operators_lose_nothing(1);
}

fn assert_operators_lose_nothing(parity: u64) {
    let seeds = 90..150;
    for seed in seeds.filter(|seed| seed % 2 == parity) {
        assert_eq!(
            outcome(Feature::Mixed, seed, None).violation,
            None,
            "seed {seed}"
        );
    }
}
