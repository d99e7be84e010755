//! Updates with health checks. A task stays Starting until its container is healthy, so the update
//! waits for it; an unhealthy one ends as failed.

use swarm_model::{time::Timestamp, types::Task};

use super::*;

/// The second image is healthy after so many seconds; with zero it never is, and its container is
/// given up after five.
fn second_image<const HEALTHY_AFTER: u64>(task: &Task, now: Timestamp) -> TaskState {
    let since = now.since(task.status.timestamp);
    let waits = task.desired_state < TaskState::Running;
    if task.spec.container.image != "nginx:2" || waits {
        task.desired_state
    } else if task.status.state != TaskState::Starting {
        task.status.state.max(TaskState::Starting)
    } else if HEALTHY_AFTER > 0 && since >= Duration::from_secs(HEALTHY_AFTER) {
        TaskState::Running
    } else if HEALTHY_AFTER == 0 && since >= 5 * SECOND {
        TaskState::Failed
    } else {
        TaskState::Starting
    }
}

/// Updates two tasks to the second image. Returns how the update ended, and the running tasks of
/// the first and of the second image at the moment with the fewest and the most of them.
fn update(
    conduct: crate::testing::Conduct,
    order: UpdateOrder,
    new_leader_at: Option<u64>,
) -> (UpdateState, usize, usize) {
    let (mut cluster, id) = started(&["n1", "n2"], 2);
    cluster.conduct = conduct;
    let config = UpdateConfig {
        order,
        failure_action: FailureAction::Rollback,
        ..UpdateConfig::default()
    };
    update_with(&mut cluster, &id, config);
    let (mut fewest, mut of_second) = (2, 0);
    for second in 0..60 {
        if new_leader_at == Some(second) {
            cluster.change_leader();
        }
        cluster.pass(SECOND);
        let running = cluster.running(&id);
        let new = running.iter();
        let new = new.filter(|task| task.spec.container.image == "nginx:2");
        fewest = fewest.min(running.len());
        of_second = of_second.max(new.count());
    }
    (state(&cluster, &id).unwrap().0, fewest, of_second)
}

#[test]
fn an_update_to_an_unhealthy_image_rolls_back_and_no_such_task_ever_serves() {
    for new_leader_at in [None, Some(2), Some(5), Some(7)] {
        let stop_first = update(second_image::<0>, UpdateOrder::StopFirst, new_leader_at);
        let expected = (UpdateState::RollbackCompleted, 1, 0);
        assert_eq!(stop_first, expected, "{new_leader_at:?}");
        let start_first = update(second_image::<0>, UpdateOrder::StartFirst, new_leader_at);
        let expected = (UpdateState::RollbackCompleted, 2, 0);
        assert_eq!(start_first, expected, "{new_leader_at:?}");
    }
}

#[test]
fn an_update_waits_until_each_new_task_is_healthy() {
    for new_leader_at in [None, Some(5), Some(12)] {
        let found = update(second_image::<8>, UpdateOrder::StopFirst, new_leader_at);
        assert_eq!(found, (UpdateState::Completed, 1, 2), "{new_leader_at:?}");
        let found = update(second_image::<8>, UpdateOrder::StartFirst, new_leader_at);
        assert_eq!(found, (UpdateState::Completed, 2, 2), "{new_leader_at:?}");
    }
}
