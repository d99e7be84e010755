//! Jobs: each of their tasks runs until it has succeeded once, and every update runs the whole job
//! again.

use swarm_model::{
    time::Timestamp,
    types::{ServiceSpec, Task, UpdateState, Version},
};

use super::*;
use crate::control::{TaskCounts, task_counts};

fn job(mode: ServiceMode) -> ServiceSpec {
    ServiceSpec {
        mode,
        ..service_spec("job", 0)
    }
}

fn replicated(max_concurrent: u64, total_completions: u64) -> ServiceSpec {
    job(ServiceMode::ReplicatedJob {
        max_concurrent,
        total_completions,
    })
}

/// Tasks run for two seconds and succeed.
fn works(task: &Task, now: Timestamp) -> TaskState {
    let runs = task.status.state == TaskState::Running;
    if runs && now.since(task.status.timestamp) >= 2 * SECOND {
        TaskState::Complete
    } else {
        task.desired_state.min(TaskState::Running)
    }
}

/// The first task of slot 0 fails; all others succeed at once.
fn fails_once(task: &Task, _now: Timestamp) -> TaskState {
    if task.slot == 0 && task.early_ends == 0 {
        TaskState::Failed
    } else {
        task.desired_state
    }
}

fn counts(cluster: &Cluster, id: &ServiceId) -> (u64, u64, u64) {
    let TaskCounts {
        running,
        desired,
        completed,
    } = task_counts(&cluster.store, cluster.service(id), cluster.now);
    (running, desired, completed)
}

#[test]
fn only_so_many_tasks_of_a_job_run_at_the_same_time_and_none_is_repeated() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = works;
    let id = cluster.create(replicated(2, 3)).unwrap();
    cluster.run();
    assert_eq!(
        cluster.table(&id),
        ["0 n1 running/complete v1", "1 n1 running/complete v1"]
    );
    assert_eq!(counts(&cluster, &id), (2, 2, 0));
    cluster.pass(2 * SECOND);
    assert_eq!(
        cluster.table(&id),
        [
            "0 n1 complete/complete v1",
            "1 n1 complete/complete v1",
            "2 n1 running/complete v1"
        ]
    );
    assert_eq!(counts(&cluster, &id), (1, 2, 2));
    cluster.change_leader();
    cluster.pass(60 * SECOND);
    assert_eq!(counts(&cluster, &id), (0, 2, 3));
    assert_eq!(cluster.tasks_made, 3);
}

#[test]
fn a_failed_task_of_a_job_is_repeated_unless_the_policy_forbids_it() {
    use RestartCondition as Condition;
    let repeated = [
        "0 n1 failed/shutdown v1",
        "0 n1 complete/complete v1",
        "1 n1 complete/complete v1",
    ];
    let given_up = ["0 n1 failed/shutdown v1", "1 n1 complete/complete v1"];
    for (condition, expected) in [
        (Condition::Any, &repeated[..]),
        (Condition::OnFailure, &repeated),
        (Condition::None, &given_up),
    ] {
        let mut cluster = Cluster::new(&["n1"]);
        cluster.conduct = fails_once;
        let mut spec = replicated(1, 2);
        spec.task.restart = Some(RestartPolicy {
            condition,
            ..RestartPolicy::default()
        });
        let id = cluster.create(spec).unwrap();
        cluster.pass(20 * SECOND);
        assert_eq!(cluster.table(&id), expected, "{condition:?}");
        let has_failed = condition == Condition::None;
        assert_eq!(paused(&cluster, &id).is_some(), has_failed, "{condition:?}");
    }
}

/// The message of a paused update.
fn paused(cluster: &Cluster, id: &ServiceId) -> Option<String> {
    let status = cluster.service(id).shown_update_status()?;
    assert_eq!(status.state, UpdateState::Paused);
    Some(status.message)
}

#[test]
fn a_job_is_paused_from_its_final_failure_until_its_next_run() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = works;
    let mut spec = replicated(2, 2);
    spec.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        ..RestartPolicy::default()
    });
    let id = cluster.create(spec).unwrap();
    cluster.run();
    let task = cluster.running(&id)[0].id.clone();
    cluster.report(&task, TaskState::Failed, "secret text");
    cluster.run();
    assert_eq!(paused(&cluster, &id), None, "the other task still runs");
    cluster.pass(3 * SECOND);
    assert_eq!(paused(&cluster, &id).unwrap(), "the run has failed");
    cluster.update(&id, |spec| spec.task.force_update += 1);
    assert_eq!(paused(&cluster, &id), None);
    cluster.pass(5 * SECOND);
    assert_eq!((paused(&cluster, &id), counts(&cluster, &id).2), (None, 2));
}

#[test]
fn a_global_job_is_paused_while_an_unfinished_node_is_away() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.conduct = works;
    let id = cluster.create(job(ServiceMode::GlobalJob)).unwrap();
    cluster.run();
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Drain);
    cluster.run();
    cluster.pass(5 * SECOND);
    let expected = "the run has failed: a task has lost its node";
    assert_eq!(paused(&cluster, &id).unwrap(), expected);
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Active);
    cluster.pass(5 * SECOND);
    assert_eq!((paused(&cluster, &id), counts(&cluster, &id).2), (None, 2));
}

#[test]
fn a_task_of_a_job_that_loses_its_node_runs_on_another_one() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.conduct = works;
    let id = cluster.create(replicated(1, 1)).unwrap();
    cluster.run();
    let node = String::from(&cluster.running(&id)[0].node.short()[..2]);
    cluster.edit_node(&node, |node| node.spec.availability = Availability::Drain);
    cluster.pass(5 * SECOND);
    assert_eq!(counts(&cluster, &id), (0, 1, 1));
    assert_eq!(cluster.tasks_made, 2);
}

#[test]
fn every_update_of_a_job_runs_it_again() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = works;
    let id = cluster.create(replicated(1, 2)).unwrap();
    cluster.pass(3 * SECOND);
    assert_eq!(
        cluster.table(&id),
        ["0 n1 complete/complete v1", "1 n1 running/complete v1"]
    );
    let first = cluster.service(&id).job_status.unwrap();
    assert_eq!(first.iteration, Version(0));
    cluster.update(&id, |spec| spec.task.force_update += 1);
    let second = cluster.service(&id).job_status.unwrap();
    assert_eq!(second.iteration, Version(1));
    assert!(second.last_execution > first.last_execution);
    assert_eq!(cluster.service(&id).update_status, None);
    cluster.run();
    assert_eq!(
        cluster.table(&id),
        [
            "0 n1 complete/complete v1",
            "0 n1 running/complete v2",
            "1 n1 shutdown/shutdown v1"
        ]
    );
    assert_eq!(counts(&cluster, &id), (1, 1, 0));
    cluster.pass(10 * SECOND);
    assert_eq!(counts(&cluster, &id), (0, 1, 2));
}

#[test]
fn a_job_keeps_the_tasks_of_as_many_runs_as_the_history_limit() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = works;
    let id = cluster.create(replicated(1, 1)).unwrap();
    for _ in 0..6 {
        cluster.pass(3 * SECOND);
        cluster.update(&id, |spec| spec.task.force_update += 1);
    }
    cluster.pass(3 * SECOND);

    let kept = (3..=7).map(|version| alloc::format!("0 n1 complete/complete v{version}"));
    assert_eq!(cluster.table(&id), Vec::from_iter(kept));
    assert_eq!(counts(&cluster, &id), (0, 1, 1));
}

#[test]
fn a_global_job_runs_once_on_every_node_also_on_later_ones() {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    cluster.edit_node("n3", |node| node.spec.availability = Availability::Pause);
    cluster.conduct = works;
    let id = cluster.create(job(ServiceMode::GlobalJob)).unwrap();
    cluster.run();
    assert_eq!(counts(&cluster, &id), (2, 2, 0));
    cluster.pass(3 * SECOND);
    assert_eq!(counts(&cluster, &id), (0, 0, 2));
    cluster.edit_node("n3", |node| node.spec.availability = Availability::Active);
    cluster.run();
    assert_eq!(counts(&cluster, &id), (1, 1, 2));
    cluster.pass(60 * SECOND);
    assert_eq!(counts(&cluster, &id), (0, 0, 3));
    assert_eq!(cluster.tasks_made, 3);
    cluster.edit_node("n1", |node| node.spec.availability = Availability::Drain);
    cluster.pass(5 * SECOND);
    assert_eq!(counts(&cluster, &id), (0, 0, 3), "what succeeded stays");
}
