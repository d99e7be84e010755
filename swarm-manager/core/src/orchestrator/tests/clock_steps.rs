//! The leader's clock is set while services run: the time stamps of newer tasks are then earlier
//! than those of older ones.

use swarm_model::{
    time::Timestamp,
    types::{ServiceSpec, Task},
};

use super::*;

/// The first task of a slot fails, the next one succeeds.
fn succeeds_at_the_second_try(task: &Task, now: Timestamp) -> TaskState {
    if task.status.state == TaskState::Running && task.early_ends > 0 {
        TaskState::Complete
    } else {
        always_fails(task, now)
    }
}

fn always_fails(task: &Task, _now: Timestamp) -> TaskState {
    if task.status.state == TaskState::Running {
        TaskState::Failed
    } else {
        task.desired_state.min(TaskState::Running)
    }
}

fn restarting(condition: RestartCondition, max_attempts: u64) -> ServiceSpec {
    let mut spec = service_spec("web", 1);
    spec.task.restart = Some(RestartPolicy {
        condition,
        max_attempts,
        ..RestartPolicy::default()
    });
    spec
}

#[test]
fn a_task_that_has_succeeded_is_not_repeated_when_the_clock_is_set_back() {
    for (before, after) in [(-3600, 0), (0, -3600)] {
        let mut cluster = Cluster::new(&["n1"]);
        cluster.conduct = succeeds_at_the_second_try;
        let spec = restarting(RestartCondition::OnFailure, 0);
        let id = cluster.create(spec).unwrap();
        cluster.set_clock(before);
        cluster.run();
        cluster.set_clock(after);
        cluster.pass(60 * SECOND);
        let mut table = cluster.table(&id);
        table.sort();
        let expected = ["1 n1 complete/shutdown v1", "1 n1 failed/shutdown v1"];
        assert_eq!(table, expected, "{before} {after}");
    }
}

#[test]
fn attempts_are_counted_and_paced_when_the_clock_is_set_back() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = always_fails;
    cluster
        .create(restarting(RestartCondition::Any, 3))
        .unwrap();
    for _ in 0..5 {
        cluster.pass(6 * SECOND);
        cluster.set_clock(-3600);
    }
    cluster.pass(60 * SECOND);
    assert_eq!(cluster.tasks_made, 4);

    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = always_fails;
    cluster
        .create(restarting(RestartCondition::Any, 0))
        .unwrap();
    cluster.pass(60 * SECOND);
    let first = cluster.tasks_made;
    cluster.set_clock(-3600);
    cluster.pass(60 * SECOND);
    assert!(
        cluster.tasks_made - first <= 3,
        "{first} {}",
        cluster.tasks_made
    );
}
