//! Runs that overlap or fail, and what stays of them.

use super::*;
use crate::testing::healthy;

fn fails(task: &Task, _now: Timestamp) -> TaskState {
    if task.desired_state == TaskState::Complete {
        TaskState::Failed
    } else {
        task.desired_state
    }
}

#[test]
fn a_run_waits_for_the_last_one_until_its_deadline() {
    let (mut cluster, id) = scheduled(&["deadline=5s"]);
    cluster.conduct = never_ends;
    assert_eq!(runs_in(&mut cluster, &id, 32), [10]);
    assert_eq!(actions(&cluster, &id), "run delay miss delay");
    let waiting = status(&cluster, &id);
    assert_eq!((waiting.next_run, waiting.delayed), (Some(at(30)), true));
    cluster.conduct = healthy;
    assert_eq!(runs_in(&mut cluster, &id, 10), [30, 40]);
    assert_eq!(cluster.service(&id).standing_decisions().count(), 0);
}

#[test]
fn a_replacing_run_starts_when_the_last_one_has_stopped() {
    let (mut cluster, id) = scheduled(&["overlap=replace"]);
    cluster.conduct = never_ends;
    assert_eq!(runs_in(&mut cluster, &id, 19), [10]);
    cluster.set_clock(1);
    cluster.settle();
    assert_eq!(cluster.table(&id), ["0 n1 running/shutdown v1"]);
    cluster.run();
    let replaced = ["0 n1 shutdown/shutdown v1", "0 n1 running/complete v1"];
    assert_eq!(cluster.table(&id), replaced);
    assert_eq!(actions(&cluster, &id), "run replace run");
}

#[test]
fn a_failing_run_ends_whatever_its_restart_policy_is() {
    use RestartCondition as C;
    for (condition, max_attempts, tasks) in [(C::Any, 0, 4), (C::OnFailure, 6, 7), (C::None, 0, 1)]
    {
        let mut cluster = Cluster::new(&["n1"]);
        cluster.conduct = fails;
        let mut spec = cron_job(ONCE, &["suspend=true"]);
        spec.task.restart = Some(RestartPolicy {
            condition,
            max_attempts,
            delay: SECOND / 10,
            window: SECOND / 100,
            ..RestartPolicy::default()
        });
        let id = cluster.create(spec).unwrap();
        for run in 1..=2 {
            cluster.update(&id, |spec| spec.task.force_update += 1);
            cluster.pass(90 * SECOND);
            assert_eq!(cluster.tasks_made, run * tasks);
            assert_eq!(last_state(&cluster, &id), RunState::Failed);
        }
        assert_eq!(status(&cluster, &id).last_success, None);
    }
}

#[test]
fn a_run_without_a_node_takes_an_update_and_gives_way_to_a_later_one() {
    let (mut cluster, id) = scheduled(&[]);
    let nowhere = ["node.hostname==n9".into()];
    cluster.update(&id, |spec| spec.task.placement.constraints = nowhere.into());
    assert_eq!(runs_in(&mut cluster, &id, 25), [10]);
    cluster.set_clock(300);
    assert_eq!(runs_in(&mut cluster, &id, 1), [320]);
    cluster.update(&id, |spec| spec.task.placement.constraints.clear());
    cluster.run();
    assert_eq!(iteration(&cluster, &id), 2);
    assert_eq!(last_state(&cluster, &id), RunState::Succeeded);
}

#[test]
fn the_tasks_of_the_last_five_runs_stay() {
    let mut cluster = Cluster::new(&["n1"]);
    let mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 2,
    };
    let id = cluster.create(cron_job(mode, &[])).unwrap();
    assert_eq!(runs_in(&mut cluster, &id, 71).len(), 7);
    let tasks = cluster.store.tasks_of_service(&id);
    let mut runs: Vec<u64> = tasks.map(|task| task.job_iteration.unwrap().0).collect();
    runs.sort_unstable();
    assert_eq!(runs, [3, 3, 4, 4, 5, 5, 6, 6, 7, 7]);
}

#[test]
fn a_node_that_returns_between_the_runs_of_a_global_job_waits_for_the_next() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Drain);
    let id = cluster.create(cron_job(ServiceMode::GlobalJob, &[]));
    let id = id.unwrap();
    assert_eq!(runs_in(&mut cluster, &id, 11), [10]);
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Active);
    cluster.run();
    assert_eq!(cluster.tasks_made, 1);
    assert_eq!(runs_in(&mut cluster, &id, 10), [20]);
    assert_eq!(cluster.tasks_made, 3);
}

#[test]
fn a_dry_run_places_the_first_run() {
    let mut cluster = Cluster::new(&["n1"]);
    let spec = cron_job(ONCE, &[]);
    let preview =
        crate::dry_run::preview_service(&cluster.store, spec, cluster.now, &mut cluster.rng);
    assert_eq!(preview.unwrap().placed.len(), 1);
}
