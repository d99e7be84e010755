//! The seeds for which the gate has no time.

use super::{GATE_SEEDS, SEEDS, assert_no_violation};

#[test]
fn the_rest_of_two_hundred_seeds_break_no_invariant() {
    assert_no_violation(GATE_SEEDS..SEEDS);
}
