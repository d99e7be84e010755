//! Tests of the simulator itself: its invariants must find each sabotage.

use swarm_tests_sim::{Feature, Options, Sabotage, run};

use super::{scheduling::outcome, violation};

/// A planted bug has to be found within this many seeds.
const ENOUGH: u64 = 150;
const ENOUGH_WITH_FEATURE: u64 = 40;

/// The message of the invariant that a planted bug breaks. The search starts with a seed that has
/// found the bug within seconds. Later ones find it too, after a change that gives every seed
/// another run, but a cluster with a bug can take minutes to its end.
fn found(sabotage: Sabotage, first: u64) -> String {
    let mut found = (first..first + ENOUGH).filter_map(|seed| violation(seed, Some(sabotage)));
    found.next().expect("the bug is found")
}

/// Which invariant breaks first depends on the seed: there may be two histories, two leaders, or a
/// member that never catches up.
#[test]
fn a_vote_that_is_not_synced_breaks_an_invariant() {
    found(Sabotage::VoteNotSynced, 13);
}

#[test]
fn entries_acknowledged_before_they_are_synced_break_an_invariant() {
    found(Sabotage::AppendNotSynced, 79);
}

#[test]
fn an_address_given_twice_breaks_an_invariant() {
    let violation = found(Sabotage::AddressTwice, 0);
    assert!(violation.contains("is given to"), "{violation}");
}

#[test]
fn accepting_messages_of_a_removed_node_breaks_an_invariant() {
    let violation = found(Sabotage::RemovalsForgotten, 29);
    assert!(violation.contains("which was removed at"), "{violation}");
}

#[test]
fn acknowledging_before_programming_breaks_an_invariant() {
    let violation = found(Sabotage::AcknowledgedEarly, 0);
    assert!(
        violation.contains("sends it new connections"),
        "{violation}"
    );
}

#[test]
fn stale_reads_break_an_invariant() {
    let violation = found(Sabotage::StaleReads, 4);
    assert!(violation.contains("a read saw the state at"), "{violation}");
}

/// Searches as [`found`] does, in runs that all have volumes, for a violation with this text. A lost
/// volume without acknowledged writes shows only as a service that does not run.
fn assert_found_with_volumes(sabotage: Sabotage, first: u64, text: &str) {
    let mut outcomes = (first..first + ENOUGH).map(|seed| {
        run(Options {
            seed,
            sabotage: Some(sabotage),
            with_volumes: true,
            ..Options::default()
        })
    });
    let is_found = outcomes.any(|it| it.violation.is_some_and(|found| found.contains(text)));
    assert!(is_found, "{sabotage:?} is not found");
}

#[test]
fn a_seal_that_is_not_synced_leaves_two_writable_copies() {
    assert_found_with_volumes(Sabotage::SealNotSynced, 1, "is writable on");
}

#[test]
fn a_last_pass_that_does_not_wait_for_the_seal_leaves_two_writable_copies() {
    assert_found_with_volumes(Sabotage::SealNotAwaited, 1, "is writable on");
}

#[test]
fn reports_without_their_epoch_lose_acknowledged_writes() {
    assert_found_with_volumes(Sabotage::EpochNotReported, 4, "has lost acknowledged");
}

#[test]
fn a_target_that_reports_before_it_syncs_loses_acknowledged_writes() {
    assert_found_with_volumes(Sabotage::CopyNotSynced, 6, "has lost acknowledged");
}

#[test]
fn a_target_that_takes_a_stream_of_a_finished_epoch_loses_acknowledged_writes() {
    assert_found_with_volumes(Sabotage::OldStreamTaken, 55, "has lost acknowledged");
}

/// Searches for a violation with this text, from a seed that has found it soon.
fn assert_found(feature: Feature, sabotage: Sabotage, first: u64, text: &str) {
    let seeds = first..first + ENOUGH_WITH_FEATURE;
    let mut violations = seeds.filter_map(|seed| outcome(feature, seed, Some(sabotage)).violation);
    let is_found = violations.any(|violation| violation.contains(text));
    assert!(is_found, "{sabotage:?} is not found");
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
fn a_doubled_run_and_a_lost_one_are_found() {
    for (sabotage, first, text) in [
        (Sabotage::EarlierRunsForgotten, 0, "runs twice"),
        (Sabotage::MissedRunDropped, 0, "has lost the run"),
    ] {
        assert_found(Feature::Cron, sabotage, first, text);
    }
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
fn a_move_that_stops_first_and_two_moves_at_once_are_found() {
    for (sabotage, first, text) in [
        (Sabotage::MoveStopsFirst, 0, "leaves before its successor"),
        (Sabotage::TwoMovesAtOnce, 0, "is moved while"),
    ] {
        assert_found(Feature::Rebalancing, sabotage, first, text);
    }
}

#[test]
fn a_sick_node_that_loses_its_serving_tasks_is_found() {
    assert_found(
        Feature::Mixed,
        Sabotage::SickNodeDrained,
        0,
        "is stopped without a reason",
    );
}

#[test]
fn a_sleep_that_ends_a_silent_connection_is_found() {
    let message = "falls asleep with an open connection";
    assert_found(Feature::Mixed, Sabotage::SocketsIgnored, 0, message);
}

#[test]
fn a_connection_that_wakes_nothing_is_found() {
    assert_found(Feature::Mixed, Sabotage::WakeLost, 0, "does not wake");
}

#[test]
fn a_database_that_starts_empty_without_a_label_is_found() {
    assert_found(
        Feature::Mixed,
        Sabotage::AutoIgnored,
        0,
        "starts without the data",
    );
}

#[test]
fn the_promotion_of_a_stale_copy_is_found() {
    assert_found(
        Feature::Mixed,
        Sabotage::StaleCopyPromoted,
        2,
        "fails over to a stale copy",
    );
}

#[test]
fn a_failover_whose_missing_writes_are_not_reported_is_found() {
    let message = "has failed over without writes";
    assert_found(Feature::Mixed, Sabotage::DivergenceUnreported, 23, message);
}

#[test]
fn a_writer_that_starts_beside_its_predecessor_is_found() {
    let message = "has two writers";
    assert_found(Feature::Mixed, Sabotage::WriterNotAwaited, 5, message);
}

#[test]
fn a_prune_that_takes_the_volume_of_an_idle_service_is_found() {
    let message = "no disk has the writes";
    assert_found(Feature::Mixed, Sabotage::IdleVolumePruned, 13, message);
}

#[test]
fn a_copy_on_an_excluded_node_is_found() {
    let message = "that its constraints exclude";
    assert_found(Feature::Mixed, Sabotage::ConstraintIgnored, 1, message);
}

#[test]
fn a_task_that_waits_for_data_on_a_healthy_node_is_found() {
    let message = "lacks a task that Docker would run";
    assert_found(Feature::Mixed, Sabotage::MoveCancelled, 3, message);
}

#[test]
fn a_failover_that_is_a_second_late_is_found() {
    let message = "waits too long for a lost host";
    assert_found(Feature::Mixed, Sabotage::FailoverDelayed, 5, message);
}

#[test]
fn a_drain_that_never_ends_is_found() {
    let message = "stays on a drained node";
    assert_found(Feature::Mixed, Sabotage::MovePostponed, 3, message);
}

#[test]
fn a_command_that_does_not_end_its_wait_is_found() {
    let message = "does not end the wait";
    assert_found(Feature::Mixed, Sabotage::EmptyFlagIgnored, 154, message);
}

#[test]
fn a_volume_that_causes_writes_at_rest_is_found() {
    let message = "keeps writing or copying at rest";
    assert_found(Feature::Mixed, Sabotage::SurveyTakenForChange, 23, message);
}

#[test]
fn an_opt_out_that_is_ignored_is_found() {
    let message = "unlike in 0.6.0";
    assert_found(Feature::Mixed, Sabotage::OptOutIgnored, 6, message);
}

#[test]
fn a_second_writer_of_a_share_beside_a_stopped_agent_is_found() {
    let message = "x-share has two writers";
    assert_found(Feature::Mixed, Sabotage::HostReplyIgnored, 14, message);
}

#[test]
fn a_database_that_loses_the_volume_of_its_image_is_found() {
    let message = "without the data of its image's VOLUME";
    assert_found(Feature::Mixed, Sabotage::ImageVolumeUnreported, 1, message);
}

#[test]
fn a_database_that_starts_from_an_old_disk_image_is_found() {
    let message = "starts without the data";
    assert_found(Feature::Mixed, Sabotage::CheckpointForgotten, 2, message);
}
