//! 200 simulated clusters with faults, the proof that a seed determines a run, and the proof that
//! planted bugs are found. `more_seeds` and `planted_bugs` are in the release tier.

mod more_seeds;
mod planted_bugs;
mod scheduling;
mod slow_disks;
mod stacks;

use std::{
    collections::BTreeSet,
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

use swarm_tests_sim::{
    Options, Sabotage, a_demotion_during_a_join, a_leave_during_writes_to_its_node,
    a_small_service_beside_a_huge_one, changing_settings, has_volumes, run, suspended_managers,
};

/// The seeds of the mixed scenario.
const SEEDS: u64 = 200;
/// The first of them are in the gate.
const GATE_SEEDS: u64 = 40;

/// Runs the seeds without volumes on all CPUs until one breaks an invariant. Returns that seed and
/// the violation.
fn search(seeds: Range<u64>) -> Option<(u64, String)> {
    let next = AtomicU64::new(seeds.start);
    let threads = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let one_thread = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return None;
            }
            if !has_volumes(seed)
                && let Some(violation) = violation(seed, None)
            {
                next.store(seeds.end, Ordering::Relaxed);
                return Some((seed, violation));
            }
        }
    };
    thread::scope(|scope| {
        let started: Vec<_> = (0..threads).map(|_| scope.spawn(one_thread)).collect();
        let mut found = started
            .into_iter()
            .filter_map(|thread| thread.join().expect("a run does not panic"));
        found.next()
    })
}

fn violation(seed: u64, sabotage: Option<Sabotage>) -> Option<String> {
    let outcome = run(Options {
        seed,
        sabotage,
        ..Options::default()
    });
    outcome.violation
}

fn assert_no_violation(seeds: Range<u64>) {
    let again =
        |(seed, violation)| format!("{violation}; again: cargo xtask sim --seed {seed} --trace");
    assert_eq!(search(seeds).map(again), None);
}

#[test]
fn forty_seeds_break_no_invariant() {
    assert_no_violation(0..GATE_SEEDS);
}

/// Runs the seeds with volumes among the 200.
#[test]
fn moves_under_faults_keep_one_writable_copy_and_every_acknowledged_write() {
    let (mut committed, mut aborted_in, mut writes) = (0, BTreeSet::new(), 0);
    for seed in (0..SEEDS).filter(|seed| has_volumes(*seed)) {
        let outcome = run(Options {
            seed,
            ..Options::default()
        });
        assert_eq!(
            outcome.violation, None,
            "again: cargo xtask sim --seed {seed} --trace"
        );
        committed += outcome.moves.committed;
        aborted_in.extend(outcome.moves.aborted.into_keys());
        writes += outcome.volume_writes;
    }
    assert!(committed >= 25, "{committed} moves are committed");
    assert!(aborted_in.len() >= 4, "moves are aborted in {aborted_in:?}");
    assert!(writes >= 1000, "{writes} writes are acknowledged");
}

#[test]
fn the_same_seed_gives_the_same_events() {
    for seed in [1, 3] {
        let options = Options {
            seed,
            keep_trace: true,
            ..Options::default()
        };
        let (first, second) = (run(options), run(options));
        let differing = first.trace.iter().zip(&second.trace);
        let difference = differing.clone().find(|(one, two)| one != two);
        assert_eq!(difference, None, "seed {seed}");
        assert_eq!(first, second, "seed {seed}");
        assert!(first.events > 100, "seed {seed}: {} events", first.events);
        assert!(
            first.resumed_sessions > 0,
            "seed {seed}: no session resumes"
        );
    }
}

#[test]
fn another_seed_gives_other_events() {
    let digest = |seed| {
        let options = Options {
            seed,
            ..Options::default()
        };
        run(options).digest
    };
    assert_ne!(digest(4), digest(5));
}

/// Each agent uses a suspended manager at some time.
#[test]
fn only_agents_that_wait_for_a_suspended_manager_are_marked_down() {
    let mut clusters = 0..5;
    for seed in clusters.clone() {
        assert_eq!(suspended_managers(seed, None), Ok(()), "seed {seed}");
    }
    let sabotaged = |seed| suspended_managers(seed, Some(Sabotage::SilenceUnnoticed)).err();
    let violation = clusters.find_map(sabotaged);
    let violation = violation.expect("the bug is found");
    assert!(violation.contains("is marked down"), "{violation}");
}

#[test]
fn a_postponed_change_of_the_managers_is_carried_out() {
    for seed in 0..5 {
        assert_eq!(a_demotion_during_a_join(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_change_of_the_managers_is_recorded_although_its_node_is_being_written_to() {
    for seed in 0..5 {
        assert_eq!(
            a_leave_during_writes_to_its_node(seed),
            Ok(()),
            "seed {seed}"
        );
    }
}

/// The transactions of these seeds take 3 objects, and 6000 bytes.
#[test]
fn a_huge_service_does_not_starve_a_small_one_and_its_work_ends() {
    for seed in [18, 22] {
        assert_eq!(
            a_small_service_beside_a_huge_one(seed),
            Ok(()),
            "seed {seed}"
        );
    }
}

#[test]
fn no_change_of_a_setting_marks_a_node_down_or_replaces_a_task() {
    for seed in 0..3 {
        assert_eq!(changing_settings(seed), Ok(()), "seed {seed}");
    }
}
