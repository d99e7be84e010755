//! The scheduling features under faults.

use std::{collections::BTreeMap, ops::Range};

use swarm_tests_sim::{Feature, Options, Outcome, Sabotage, run};

/// The third seed has tiny transactions.
const SEEDS: Range<u64> = 0..4;
/// Together these seeds meet every case that the test of the mixed scenario requires.
const MIXED_GATE_SEEDS: [u64; 6] = [151, 152, 153, 156, 190, 200];

pub(super) fn outcome(feature: Feature, seed: u64, sabotage: Option<Sabotage>) -> Outcome {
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

#[test]
fn versions_in_use_stay_rollbacks_restore_the_content_and_unused_versions_go() {
    let cases = [
        ("new versions", 20),
        ("removed versions", 4),
        ("rollbacks to other versions", 6),
    ];
    assert_holds(Feature::Versions, &cases);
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
fn rollouts_wait_for_their_dependencies_and_end_and_replacements_do_not_wait() {
    let cases = [
        ("rollouts that have waited", 24),
        ("replacements beside a held update", 4),
    ];
    assert_holds(Feature::StartOrder, &cases);
}

#[test]
fn tasks_move_one_at_a_time_start_first_without_data_and_come_to_rest_in_balance() {
    let cases = [("completed moves", 16), ("interrupted moves", 1)];
    assert_holds(Feature::Rebalancing, &cases);
}

#[test]
fn a_broken_release_costs_only_its_first_batch_and_only_canaries_precede_a_promotion() {
    let cases = [
        ("replicas lost to a first batch", 2),
        ("promotions", 1),
        ("rollbacks through the history", 4),
    ];
    assert_holds(Feature::Releases, &cases);
}

#[test]
fn an_operator_who_uses_all_features_under_outages_loses_no_write_and_no_change() {
    let mut exercised = BTreeMap::<_, u64>::new();
    for seed in MIXED_GATE_SEEDS {
        let outcome = outcome(Feature::Mixed, seed, None);
        assert_eq!(outcome.violation, None, "seed {seed}");
        for (case, count) in outcome.exercised {
            *exercised.entry(case).or_default() += count;
        }
    }
    for case in [
        "starts with the data",
        "outages under a job",
        "automatic rollbacks",
        "failed jobs",
        "restores",
        "standby copies",
        "off-site backups",
        "pruned snapshots",
        "fetched snapshots",
        "promoted copies",
        "automatic promotions",
        "sick nodes with serving tasks",
        "starts repeated elsewhere",
        "tasks placed at a sick home",
        "wakes under faults",
        "targets under a constraint",
        "tasks at their home under none",
        "tasks away from their home under none",
        "drains without faults",
        "failovers in time",
        "waits ended by a command",
        "waits ended by a return",
        "stopped agents of a share",
        "boots from an old image",
        "minutes at rest",
        "replicas lost to a first batch",
        "promotions",
    ] {
        assert!(exercised.contains_key(case), "{case}: {exercised:?}");
    }
}
