//! The seeds for which the gate has no time.

use swarm_tests_sim::Feature;

use super::{GATE_SEEDS, SEEDS, assert_no_violation, scheduling::outcome};

#[test]
fn the_rest_of_two_hundred_seeds_break_no_invariant() {
    assert_no_violation(GATE_SEEDS..SEEDS);
}

#[test]
fn sixty_further_operators_lose_no_write_and_no_change() {
    // The later ones have found rare faults.
    for seed in (90..143).chain([644, 650, 865, 1153, 1338, 1629, 1865]) {
        assert_eq!(
            outcome(Feature::Mixed, seed, None).violation,
            None,
            "seed {seed}"
        );
    }
}
