//! An update watches its new tasks from the moment they run, however long their image took.

use swarm_model::{time::Timestamp, types::Task};

use super::*;

/// The new image takes twenty seconds to pull. Its tasks end so many seconds after they began to
/// run; with zero they cannot start.
fn slow_image<const RUNS_FOR: u64>(task: &Task, now: Timestamp) -> TaskState {
    let (state, since) = (task.status.state, now.since(task.status.timestamp));
    if task.spec.container.image != "nginx:2" {
        task.desired_state
    } else if state < TaskState::Preparing || (state < TaskState::Ready && since < 20 * SECOND) {
        TaskState::Preparing
    } else if state < TaskState::Running {
        if task.desired_state == TaskState::Running && RUNS_FOR == 0 {
            TaskState::Failed
        } else {
            task.desired_state
        }
    } else if since < Duration::from_secs(RUNS_FOR) {
        TaskState::Running
    } else {
        TaskState::Failed
    }
}

/// Where an update of three tasks to the slow image stands after so many seconds, and how many old
/// tasks still run.
fn updated(
    conduct: crate::testing::Conduct,
    order: UpdateOrder,
    new_leader_at: Option<u64>,
    seconds: u64,
) -> (UpdateState, usize) {
    let (mut cluster, id) = started(&["n1"], 3);
    cluster.conduct = conduct;
    let config = UpdateConfig {
        order,
        ..UpdateConfig::default()
    };
    update_with(&mut cluster, &id, config);
    for second in 0..seconds {
        if new_leader_at == Some(second) {
            cluster.change_leader();
        }
        cluster.pass(SECOND);
    }
    let old = cluster.running(&id).into_iter();
    let old = old.filter(|task| task.spec.container.image == "nginx:1");
    (state(&cluster, &id).unwrap().0, old.count())
}

#[test]
fn a_broken_image_that_takes_long_to_pull_stops_the_update_at_the_first_slot() {
    for new_leader_at in [None, Some(0), Some(10), Some(20), Some(21)] {
        let found = updated(slow_image::<0>, UpdateOrder::StopFirst, new_leader_at, 90);
        assert_eq!(found, (UpdateState::Paused, 2), "{new_leader_at:?}");
        let found = updated(slow_image::<0>, UpdateOrder::StartFirst, new_leader_at, 90);
        assert_eq!(found, (UpdateState::Paused, 3), "{new_leader_at:?}");
    }
}

#[test]
fn an_update_waits_while_the_image_is_pulled() {
    let found = updated(slow_image::<1000>, UpdateOrder::StopFirst, None, 15);
    assert_eq!(found, (UpdateState::Updating, 3));
    let found = updated(slow_image::<1000>, UpdateOrder::StopFirst, Some(30), 80);
    assert_eq!(found, (UpdateState::Completed, 0));
}

#[test]
fn the_monitored_time_begins_when_the_task_runs() {
    for new_leader_at in [None, Some(22), Some(24)] {
        let early = updated(slow_image::<3>, UpdateOrder::StopFirst, new_leader_at, 90);
        assert_eq!(early.0, UpdateState::Paused, "{new_leader_at:?}");
    }
    let late = updated(slow_image::<7>, UpdateOrder::StopFirst, None, 80);
    assert_eq!(late.0, UpdateState::Completed);
}
