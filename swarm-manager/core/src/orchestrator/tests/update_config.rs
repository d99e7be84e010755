//! The failure ratio that an update tolerates, and the settings that a rollback has for itself.

use swarm_model::{time::Timestamp, types::Task};

use super::*;

const QUARTER: u32 = 250_000;

/// New tasks cannot start in the first so many slots.
fn failing<const SLOTS: u64>(task: &Task, _now: Timestamp) -> TaskState {
    let starts = task.desired_state == TaskState::Running && task.status.state < TaskState::Running;
    if task.slot <= SLOTS && starts {
        TaskState::Failed
    } else {
        task.desired_state
    }
}

fn running(cluster: &Cluster, id: &ServiceId, image: &str) -> usize {
    let tasks = cluster.running(id).into_iter();
    tasks
        .filter(|task| task.spec.container.image == image)
        .count()
}

#[test]
fn an_update_tolerates_its_failure_ratio_and_no_more() {
    let updated = |conduct, max_failure_ratio_ppm| {
        let (mut cluster, id) = started(&["n1"], 4);
        cluster.conduct = conduct;
        let config = UpdateConfig {
            max_failure_ratio_ppm,
            ..UpdateConfig::default()
        };
        update_with(&mut cluster, &id, config);
        cluster.pass(30 * SECOND);
        (
            state(&cluster, &id).unwrap().0,
            running(&cluster, &id, "nginx:1"),
        )
    };
    assert_eq!(updated(failing::<1>, QUARTER), (UpdateState::Completed, 0));
    assert_eq!(updated(failing::<1>, QUARTER - 1), (UpdateState::Paused, 3));
    assert_eq!(updated(failing::<2>, QUARTER), (UpdateState::Paused, 2));
}

#[test]
fn a_tolerated_rejection_keeps_its_old_task_and_is_tried_again_while_the_others_go_on() {
    let (mut cluster, id) = started(&["n1"], 4);
    cluster.conduct = |task, _| {
        if (task.slot, task.spec_version) == (1, 2) {
            TaskState::Rejected
        } else {
            task.desired_state
        }
    };
    update_with(
        &mut cluster,
        &id,
        UpdateConfig {
            max_failure_ratio_ppm: QUARTER,
            ..UpdateConfig::default()
        },
    );
    for expected in [(UpdateState::Updating, 1), (UpdateState::Completed, 0)] {
        cluster.pass(12 * SECOND);
        assert_eq!(
            (
                state(&cluster, &id).unwrap().0,
                running(&cluster, &id, "nginx:1")
            ),
            expected
        );
        cluster.conduct = failing::<0>;
    }
}

/// Four tasks whose rollback has just begun. Their update had the default settings.
fn rolling_back(config: UpdateConfig, conduct: crate::testing::Conduct) -> (Cluster, ServiceId) {
    let (mut cluster, id) = started(&["n1"], 4);
    cluster.update(&id, |spec| spec.rollback = Some(config));
    update_with(&mut cluster, &id, UpdateConfig::default());
    cluster.pass(10 * SECOND);
    assert_eq!(state(&cluster, &id).unwrap().0, UpdateState::Completed);
    cluster.conduct = conduct;
    let service = cluster.service(&id).clone();
    let (version, now) = (service.meta.version, cluster.now);
    let rollback = control::update_service(
        &cluster.store,
        &id,
        version,
        service.spec,
        true,
        "admin",
        now,
    );
    cluster.commit(rollback.unwrap());
    cluster.settle();
    (cluster, id)
}

#[test]
fn a_rollback_has_its_own_order_parallelism_delay_and_monitored_time() {
    let config = UpdateConfig {
        order: UpdateOrder::StartFirst,
        parallelism: 2,
        delay: 20 * SECOND,
        monitor: 40 * SECOND,
        ..UpdateConfig::default()
    };
    let (mut cluster, id) = rolling_back(config, failing::<0>);
    let table = cluster.table(&id);
    let count = |states: &str| table.iter().filter(|line| line.contains(states)).count();
    let counts = (count("running/running"), count("assigned/running"));
    assert_eq!(counts, (4, 2), "{table:?}");
    for (seconds, expected) in [
        (15, (2, UpdateState::RollbackStarted)),
        (10, (4, UpdateState::RollbackStarted)),
        (30, (4, UpdateState::RollbackStarted)),
        (10, (4, UpdateState::RollbackCompleted)),
    ] {
        cluster.pass(seconds * SECOND);
        let (state, _message) = state(&cluster, &id).unwrap();
        assert_eq!((running(&cluster, &id, "nginx:1"), state), expected);
    }
}

#[test]
fn a_rollback_has_its_own_failure_action_and_failure_ratio() {
    for (failure_action, max_failure_ratio_ppm, expected) in [
        (FailureAction::Pause, 0, UpdateState::RollbackPaused),
        (
            FailureAction::Pause,
            QUARTER,
            UpdateState::RollbackCompleted,
        ),
        (FailureAction::Continue, 0, UpdateState::RollbackCompleted),
    ] {
        let config = UpdateConfig {
            failure_action,
            max_failure_ratio_ppm,
            ..UpdateConfig::default()
        };
        let (mut cluster, id) = rolling_back(config, failing::<1>);
        cluster.pass(30 * SECOND);
        assert_eq!(state(&cluster, &id).unwrap().0, expected);
    }
}
