//! Moves that fail, or that something else comes between.

use swarm_model::{
    store::Capacity,
    types::{RestartPolicy, TaskMovePhase},
};

use super::*;

/// Two replicas, of which the second is moved and has got this far.
fn moving(phase: TaskMovePhase, is_running: bool) -> (Cluster, ServiceId) {
    let (mut cluster, web) = crowded(2, |_| {});
    if !is_running {
        cluster.conduct = slow;
    }
    request(&mut cluster);
    if phase == TaskMovePhase::Stopping {
        cluster.stuck.push(id("n1"));
        cluster.pass(6 * SECOND);
    }
    assert_eq!(cluster.service(&web).task_move().unwrap().phase, phase);
    (cluster, web)
}

/// Interrupts a move in each of its stages, and lets the swarm come to rest.
fn after_each_stage(interrupt: fn(&mut Cluster, &ServiceId), check: impl Fn(&Cluster, &ServiceId)) {
    use TaskMovePhase::{Starting, Stopping};
    for (phase, is_running) in [(Starting, false), (Starting, true), (Stopping, true)] {
        for objects in [1, Capacity::default().objects] {
            let (mut cluster, web) = moving(phase, is_running);
            cluster.set_capacity(Capacity {
                objects,
                ..Capacity::default()
            });
            interrupt(&mut cluster, &web);
            cluster.conduct = crate::testing::healthy;
            cluster.stuck.clear();
            cluster.pass(45 * SECOND);
            assert!(cluster.store.services().all(|it| it.task_move().is_none()));
            check(&cluster, &web);
        }
    }
}

/// No task but the first two was ever needed.
fn is_as_before(cluster: &Cluster, web: &ServiceId) {
    let running = cluster.running(web);
    assert_eq!(nodes(cluster, web), "n1 n1");
    assert!(
        running
            .iter()
            .all(|task| !task.draining && !task.rebalanced)
    );
    assert_eq!(cluster.tasks_made, 3);
}

#[test]
fn the_old_task_stays_if_the_target_is_drained_paused_or_lost() {
    let drain = |it: &mut Cluster, _: &ServiceId| set_availability(it, "n2", Availability::Drain);
    let pause = |it: &mut Cluster, _: &ServiceId| set_availability(it, "n2", Availability::Pause);
    let lose = |it: &mut Cluster, _: &ServiceId| {
        it.silent.push(id("n2"));
        it.pass(3 * SECOND);
    };
    for interrupt in [drain, pause, lose] {
        after_each_stage(interrupt, |cluster, web| {
            is_as_before(cluster, web);
            assert_eq!(actions(cluster, web), ["move", "cancel", "end"]);
        });
    }
}

#[test]
fn the_new_task_takes_over_if_the_old_one_ends_or_its_node_is_drained() {
    after_each_stage(
        |cluster, web| {
            let old = cluster.service(web).task_move().unwrap().old.clone();
            cluster.report(&old, TaskState::Failed, "");
            cluster.settle();
        },
        |cluster, web| {
            assert_eq!(
                (nodes(cluster, web).as_str(), cluster.tasks_made),
                ("n1 n2", 3)
            );
        },
    );
    after_each_stage(
        |cluster, _| set_availability(cluster, "n1", Availability::Drain),
        |cluster, web| {
            assert_eq!(
                (nodes(cluster, web).as_str(), cluster.tasks_made),
                ("n2 n2", 4)
            );
        },
    );
}

#[test]
fn an_update_a_scaling_and_a_removal_come_first() {
    after_each_stage(
        |cluster, web| cluster.update(web, |spec| spec.task.container.image = "nginx:2".into()),
        |cluster, web| {
            let mut nodes: Vec<_> = cluster
                .running(web)
                .iter()
                .map(|it| it.node.clone())
                .collect();
            nodes.sort();
            assert_eq!(nodes, [id::<swarm_model::id::NodeId>("n1"), id("n2")]);
            assert!(cluster.running(web).iter().all(|it| it.spec_version == 2));
            assert_eq!(cluster.service(web).rebalance, None);
        },
    );
    after_each_stage(
        |cluster, web| cluster.update(web, |it| it.mode = ServiceMode::Replicated { replicas: 1 }),
        |cluster, web| assert_eq!(cluster.table(web), ["1 n1 running/running v1"]),
    );
    after_each_stage(
        |cluster, web| {
            cluster.commit(control::remove_service(&cluster.store, web, cluster.now).unwrap());
        },
        |cluster, web| assert!(cluster.table(web).is_empty()),
    );
}

#[test]
fn a_new_task_that_fails_in_any_stage_leaves_the_old_one() {
    after_each_stage(
        |cluster, web| {
            let new = cluster.service(web).task_move().unwrap().new.clone();
            cluster.report(&new, TaskState::Failed, "");
            cluster.settle();
        },
        |cluster, web| {
            is_as_before(cluster, web);
            assert_eq!(cluster.table(web)[2], "2 n2 failed/shutdown v1");
            assert_eq!(cluster.service(web).standing_decisions().count(), 1);
        },
    );
}

#[test]
fn a_new_task_without_room_does_not_take_the_slot_of_one_that_has_ended() {
    let (mut cluster, web) = crowded(2, |it| {
        it.task.resources.reservations.memory_bytes = 1 << 30;
    });
    let ids = core::slice::from_ref(&web);
    cluster.commit(
        control::request_rebalance(&cluster.store, ids, cluster.now)
            .unwrap()
            .1,
    );
    let begin = cluster.propose().unwrap();
    cluster.commit(begin);
    cluster.edit_node("n2", |it| {
        it.description.as_mut().unwrap().resources.memory_bytes = 0;
    });
    assert_eq!(cluster.table(&web)[2], "2 n2 pending/running v1");
    let old = cluster.running(&web)[1].id.clone();
    cluster.report(&old, TaskState::Failed, "");
    cluster.pass(10 * SECOND);
    assert_eq!(nodes(&cluster, &web), "n1 n1");
}

#[test]
fn a_new_task_that_never_starts_is_stopped() {
    let (mut cluster, web) = moving(TaskMovePhase::Starting, false);
    cluster.pass(10 * MINUTE + SECOND);
    is_as_before(&cluster, &web);
    assert_eq!(cluster.table(&web)[2], "2 n2 shutdown/shutdown v1");
    assert_eq!(
        cluster.service(&web).decisions[1].message,
        "could not move replica 2 from n1 to n2: the new task did not start in time; \
         another attempt follows after a pause"
    );
}

#[test]
fn failures_back_off_end_the_request_and_use_up_no_restarts() {
    let (mut cluster, web) = crowded(2, |spec| {
        spec.task.restart = Some(RestartPolicy {
            max_attempts: 1,
            ..RestartPolicy::default()
        });
    });
    cluster.conduct = |task, _| {
        if task.rebalanced {
            TaskState::Rejected
        } else {
            task.desired_state
        }
    };
    request(&mut cluster);
    for (seconds, attempts) in [(55, 1), (10, 2), (110, 2), (15, 3), (300, 3)] {
        cluster.pass(seconds * SECOND);
        assert_eq!(cluster.tasks_made - 2, attempts);
        assert_eq!(cluster.table(&web)[2..], ["2 n2 rejected/shutdown v1"]);
    }
    cluster.conduct = crate::testing::healthy;
    request(&mut cluster);
    cluster.pass(10 * SECOND);
    assert_eq!(
        cluster.table(&web)[1..],
        [
            "2 n1 shutdown/shutdown v1 draining",
            "2 n2 running/running v1"
        ]
    );
    assert_eq!(cluster.service(&web).standing_decisions().count(), 0);
    let moved = cluster.running(&web)[1].id.clone();
    cluster.report(&moved, TaskState::Failed, "");
    cluster.pass(10 * SECOND);
    assert_eq!(nodes(&cluster, &web), "n1 n2");
}

#[test]
fn a_request_waits_for_an_update_and_for_a_target_that_reconnects() {
    // With a published port, the update would wait for the node too.
    let (mut cluster, web) = crowded(2, |spec| spec.endpoint = None);
    cluster.leader = crate::leader::Leader::new(cluster.uptime, None);
    cluster.silent.push(id("n2"));
    cluster.register("n1");
    cluster.run();
    cluster.update(&web, |spec| spec.task.force_update = 1);
    assert_eq!(plan(&cluster).stays[0].reason, "its update is not finished");
    request(&mut cluster);
    cluster.pass(12 * SECOND);
    assert_eq!(nodes(&cluster, &web), "n1 n1");
    cluster.register("n2");
    cluster.pass(20 * SECOND);
    assert_eq!(nodes(&cluster, &web), "n1 n2");
    assert_eq!(
        actions(&cluster, &web),
        ["wait", "wait", "move", "moved", "end"]
    );
}
