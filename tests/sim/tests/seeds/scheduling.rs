//! The scheduling features under faults, and the planted bugs that their invariants must find.

use std::{collections::BTreeMap, ops::Range};

use swarm_tests_sim::{Feature, Options, Outcome, Sabotage, run};

/// The third seed has tiny transactions.
const SEEDS: Range<u64> = 0..4;
/// A planted bug has to be found within this many seeds.
const ENOUGH: u64 = 40;

fn outcome(feature: Feature, seed: u64, sabotage: Option<Sabotage>) -> Outcome {
    run(Options {
        seed,
        sabotage,
        feature: Some(feature),
        ..Options::default()
    })
}

/// Asserts that no seed breaks an invariant, and that all together have seen each case so often.
fn assert_holds(feature: Feature, cases: &[(&str, u64)]) {
    let (mut exercised, mut elections) = (BTreeMap::<_, u64>::new(), 0);
    for seed in SEEDS {
        let outcome = outcome(feature, seed, None);
        assert_eq!(outcome.violation, None, "{feature:?}, seed {seed}");
        elections += outcome.leaders - 1;
        for (case, count) in outcome.exercised {
            *exercised.entry(case).or_default() += count;
        }
    }
    assert!(elections >= 8, "{elections} elections");
    for (case, least) in cases {
        assert!(exercised.get(case) >= Some(least), "{case}: {exercised:?}");
    }
}

/// Searches for a violation with this text, from a seed that has found it soon.
fn assert_found(feature: Feature, sabotage: Sabotage, first: u64, text: &str) {
    let seeds = first..first + ENOUGH;
    let mut violations = seeds.filter_map(|seed| outcome(feature, seed, Some(sabotage)).violation);
    let is_found = violations.any(|violation| violation.contains(text));
    assert!(is_found, "{sabotage:?} is not found");
}

#[test]
fn versions_in_use_stay_rollbacks_restore_the_content_and_unused_versions_go() {
    let cases = [
        ("new versions", 20),
        ("removed versions", 10),
        ("rollbacks to other versions", 6),
    ];
    assert_holds(Feature::Versions, &cases);
}

#[test]
fn an_overwritten_version_and_one_that_is_removed_early_are_found() {
    for (sabotage, first, text) in [
        (Sabotage::ContentOverwritten, 0, "has another content"),
        (
            Sabotage::VersionRemovedEarly,
            0,
            "while a rollback needs it",
        ),
    ] {
        assert_found(Feature::Versions, sabotage, first, text);
    }
}

#[test]
fn no_election_clock_step_or_daylight_saving_doubles_or_loses_a_run() {
    let cases = [
        ("scheduled runs", 50),
        ("late runs", 4),
        ("runs after a clock went back", 4),
        ("replaced runs", 4),
        ("forced runs", 1),
        ("deployments without a run", 20),
    ];
    assert_holds(Feature::Cron, &cases);
}

#[test]
fn a_doubled_run_and_a_lost_one_are_found() {
    for (sabotage, first, text) in [
        (Sabotage::EarlierRunsForgotten, 0, "runs twice"),
        (Sabotage::MissedRunDropped, 0, "has lost the run"),
    ] {
        assert_found(Feature::Cron, sabotage, first, text);
    }
}

#[test]
fn rollouts_wait_for_their_dependencies_and_end_and_replacements_do_not_wait() {
    let cases = [
        ("rollouts that have waited", 24),
        ("replacements beside a held update", 4),
    ];
    assert_holds(Feature::StartOrder, &cases);
}

#[test]
fn an_update_that_does_not_wait_and_a_replacement_that_does_are_found() {
    for (sabotage, first, text) in [
        (Sabotage::UpdateNotHeld, 0, "starts before its dependencies"),
        (Sabotage::ReplacementHeld, 0, "replacement waits"),
    ] {
        assert_found(Feature::StartOrder, sabotage, first, text);
    }
}

#[test]
fn tasks_move_one_at_a_time_start_first_without_data_and_come_to_rest_in_balance() {
    let cases = [("completed moves", 16), ("interrupted moves", 1)];
    assert_holds(Feature::Rebalancing, &cases);
}

#[test]
fn a_move_that_stops_first_and_two_moves_at_once_are_found() {
    for (sabotage, first, text) in [
        (Sabotage::MoveStopsFirst, 0, "leaves before its successor"),
        (Sabotage::TwoMovesAtOnce, 0, "is moved while"),
    ] {
        assert_found(Feature::Rebalancing, sabotage, first, text);
    }
}
