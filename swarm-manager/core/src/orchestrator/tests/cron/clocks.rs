//! Elections and steps of the leader's clock.

use super::*;
use crate::leader::Leader;

const YEARS: i64 = 10 * 365 * 24 * 3600;

#[test]
fn an_election_neither_repeats_nor_loses_a_run() {
    let (mut cluster, id) = scheduled(&[]);
    assert_eq!(runs_in(&mut cluster, &id, 10), [10]);
    cluster.change_leader();
    assert_eq!(runs_in(&mut cluster, &id, 9), [0; 0]);
    // The leader decides, and falls before the commit.
    cluster.set_clock(2);
    assert!(cluster.propose().is_some());
    cluster.change_leader();
    assert_eq!(runs_in(&mut cluster, &id, 5), [20]);
    assert_eq!(cluster.tasks_made, 2);
}

#[test]
fn a_global_run_waits_for_the_nodes_to_find_the_new_leader() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let id = cluster.create(cron_job(ServiceMode::GlobalJob, &[]));
    let id = id.unwrap();
    cluster.set_clock(11);
    cluster.leader = Leader::new(cluster.uptime, None);
    cluster.silent.push(crate::fixtures::id("n2"));
    cluster.edit_node("n2", |node| {
        node.status.state = swarm_model::types::NodeState::Unknown;
    });
    cluster.register("n1");
    cluster.run();
    assert_eq!(cluster.table(&id), ["0 n1 complete/complete v1"]);
    assert_eq!(last_state(&cluster, &id), RunState::Running);
    cluster.register("n2");
    cluster.run();
    assert_eq!(cluster.tasks_made, 2);
    assert_eq!(last_state(&cluster, &id), RunState::Succeeded);
}

#[test]
fn after_a_step_forward_only_the_latest_instant_runs_and_only_within_its_deadline() {
    let (mut cluster, id) = scheduled(&["deadline=5s"]);
    cluster.set_clock(3602);
    assert_eq!(runs_in(&mut cluster, &id, 1), [3600]);
    cluster.set_clock(3603);
    assert_eq!(runs_in(&mut cluster, &id, 5), [7210]);
    assert_eq!(actions(&cluster, &id), "skip run succeed miss run succeed");
    // The missed instant has not run, so it does when the clock is corrected.
    cluster.set_clock(-9);
    assert_eq!(runs_in(&mut cluster, &id, 19), [7200, 7220]);
}

#[test]
fn a_step_back_repeats_no_run() {
    let (mut cluster, id) = scheduled(&[]);
    assert_eq!(runs_in(&mut cluster, &id, 31), [10, 20, 30]);
    cluster.set_clock(-25);
    assert_eq!(runs_in(&mut cluster, &id, 30), [0; 0]);
    assert_eq!(status(&cluster, &id).next_run, Some(at(40)));
    assert_eq!(runs_in(&mut cluster, &id, 5), [40]);
}

#[test]
fn a_clock_that_was_years_ahead_costs_no_run() {
    let (mut cluster, id) = scheduled(&[]);
    assert_eq!(runs_in(&mut cluster, &id, 11), [10]);
    cluster.set_clock(YEARS);
    // More jumps than there are ranges.
    for _ in 0..36 {
        assert_eq!(runs_in(&mut cluster, &id, 1).len(), 1);
        cluster.set_clock(29);
    }
    cluster.set_clock(-YEARS - 36 * 30);
    assert_eq!(runs_in(&mut cluster, &id, 20), [20, 30]);
    assert_eq!(status(&cluster, &id).started.len(), 32);
}

#[test]
fn a_job_that_was_created_years_ahead_runs_when_the_clock_is_corrected() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.set_clock(YEARS);
    let id = cluster.create(cron_job(ONCE, &[])).unwrap();
    cluster.set_clock(1 - YEARS);
    assert_eq!(runs_in(&mut cluster, &id, 10), [10]);
}

#[test]
fn no_step_of_the_clock_moves_a_timeout() {
    for step in [3600, -3600] {
        let (mut cluster, id) = scheduled(&["schedule=@yearly", "timeout=5s"]);
        cluster.conduct = never_ends;
        cluster.update(&id, |spec| spec.task.force_update += 1);
        cluster.set_clock(step);
        runs_in(&mut cluster, &id, 4);
        assert_eq!(cluster.table(&id), ["0 n1 running/complete v2"]);
        runs_in(&mut cluster, &id, 1);
        assert_eq!(cluster.table(&id), ["0 n1 shutdown/shutdown v2"]);
        assert_eq!(last_state(&cluster, &id), RunState::TimedOut);
        assert_eq!(shown(&cluster, &id), Some(UpdateState::Paused));
    }
}

#[test]
fn an_idle_leader_writes_nothing_and_looks_at_the_clock_every_second() {
    let (mut cluster, id) = scheduled(&["schedule=@yearly", "timezone=Asia/Tokyo"]);
    cluster.run();
    let commits = cluster.commits;
    runs_in(&mut cluster, &id, 5);
    assert_eq!(cluster.commits, commits);
    let (store, now, uptime) = (&cluster.store, cluster.now, cluster.uptime);
    let step = cluster.leader.step(store, now, uptime, &mut cluster.rng);
    assert!(step.rest.is_some_and(|rest| rest <= SECOND));
}
