//! Stop-first updates prepare the new task before they stop the old one.

use swarm_model::{
    assignments,
    time::Timestamp,
    types::{Condition, ConditionKind, MovePhase, SLOW_STEP, ServiceSpec, Task},
};

use super::{
    unschedulable::{EXCLUSIVE, exclusive, outcome, replicas},
    *,
};
use crate::{
    dispatch::assignments_for,
    leader::Report,
    testing::healthy,
    volumes::tests::{World, database},
};

fn release(spec: &mut ServiceSpec) {
    spec.task.container.image = "new".into();
}

fn stalls(task: &Task, _: Timestamp) -> TaskState {
    if task.spec.container.image == "new" {
        TaskState::Preparing
    } else {
        task.desired_state
    }
}

/// A service that fills its only node, and whose update waits for the image.
fn pulling(setting: fn(&mut ServiceSpec)) -> (Cluster, ServiceId) {
    let (mut cluster, id) = exclusive(&["n1"], replicas(1), UpdateOrder::StopFirst, setting);
    cluster.conduct = stalls;
    cluster.update(&id, release);
    cluster.run();
    assert_eq!(
        cluster.table(&id),
        ["1 n1 running/running v1", "1 n1 preparing/ready v2"]
    );
    (cluster, id)
}

fn of_version(cluster: &Cluster, id: &ServiceId, version: u64) -> Task {
    let mut tasks = cluster.store.tasks_of_service(id);
    tasks.find(|it| it.spec_version == version).unwrap().clone()
}

fn finish(cluster: &mut Cluster, id: &ServiceId) -> (UpdateState, Vec<u64>) {
    cluster.conduct = healthy;
    cluster.pass(7 * SECOND);
    outcome(cluster, id)
}

#[test]
fn old_tasks_serve_on_full_nodes_until_the_image_is_there_also_under_a_new_leader() {
    for setting in EXCLUSIVE {
        for mode in [replicas(2), ServiceMode::Global] {
            let (mut cluster, id) = exclusive(&["n1", "n2"], mode, UpdateOrder::StopFirst, setting);
            cluster.conduct = stalls;
            cluster.update(&id, |spec| {
                release(spec);
                spec.update.as_mut().unwrap().parallelism = 0;
            });
            cluster.change_leader();
            cluster.pass(2 * SECOND);
            let table = cluster.table(&id);
            assert_eq!(
                table
                    .iter()
                    .filter(|it| it.ends_with("preparing/ready v2"))
                    .count(),
                2,
                "{table:?}"
            );
            assert_eq!(
                outcome(&cluster, &id),
                (UpdateState::Updating, [1, 1].into())
            );
            assert_eq!(
                finish(&mut cluster, &id),
                (UpdateState::Completed, [2, 2].into())
            );
        }
    }
}

#[test]
fn after_a_long_pull_the_new_task_still_waits_for_the_end_of_the_old_one() {
    let roomy: fn(&mut ServiceSpec) = |_| ();
    for (setting, after_the_timeout) in [
        (roomy, TaskState::Running),
        (EXCLUSIVE[0], TaskState::Ready),
    ] {
        let (mut cluster, id) = pulling(setting);
        cluster.set_clock(600);
        let new = of_version(&cluster, &id, 2);
        cluster.report(&new.id, TaskState::Ready, "");
        cluster.settle();
        cluster.leader.programmed(&new.node, cluster.store.index());
        cluster.settle();
        assert!(!of_version(&cluster, &id, 1).is_wanted());
        assert_eq!(of_version(&cluster, &id, 2).desired_state, TaskState::Ready);
        cluster.set_clock(71);
        cluster.change_leader();
        cluster.settle();
        assert_eq!(
            of_version(&cluster, &id, 2).desired_state,
            after_the_timeout
        );
    }
}

#[test]
fn a_failed_pull_stops_no_task_whatever_the_failure_action() {
    for (action, state) in [
        (FailureAction::Pause, UpdateState::Paused),
        (FailureAction::Rollback, UpdateState::RollbackCompleted),
        (FailureAction::Continue, UpdateState::Updating),
    ] {
        let (mut cluster, id) = exclusive(
            &["n1", "n2"],
            replicas(2),
            UpdateOrder::StopFirst,
            EXCLUSIVE[0],
        );
        cluster.conduct = |task, _| {
            if task.spec_version == 2 {
                TaskState::Rejected
            } else {
                task.desired_state
            }
        };
        cluster.update(&id, |spec| {
            release(spec);
            spec.update.as_mut().unwrap().failure_action = action;
        });
        cluster.pass(12 * SECOND);
        assert_eq!(outcome(&cluster, &id), (state, [1, 1].into()));
    }
}

#[test]
fn an_old_task_that_does_not_serve_is_stopped_without_the_wait() {
    let (mut cluster, id) = pulling(EXCLUSIVE[0]);
    let mut old = of_version(&cluster, &id, 1);
    old.status.container.get_or_insert_default().unhealthy = true;
    cluster.send_report(&old.node, &Report::Tasks([(old.id, old.status)].into()));
    cluster.run();
    assert!(cluster.running(&id).is_empty());
    assert_eq!(
        finish(&mut cluster, &id),
        (UpdateState::Completed, [2].into())
    );
}

#[test]
fn a_second_update_during_the_pull_completes() {
    type Change = fn(&mut ServiceSpec);
    let changes: [(Change, u64); 3] = [
        (|spec| spec.task.container.image = "nginx:1".into(), 1),
        (
            |spec| spec.update.as_mut().unwrap().order = UpdateOrder::StartFirst,
            2,
        ),
        (|spec| spec.task.force_update += 1, 3),
    ];
    for (change, version) in changes {
        let (mut cluster, id) = pulling(EXCLUSIVE[0]);
        cluster.update(&id, change);
        cluster.run();
        assert_eq!(outcome(&cluster, &id).1, [1]);
        assert_eq!(
            finish(&mut cluster, &id),
            (UpdateState::Completed, [version].into())
        );
    }
}

#[test]
fn the_two_tasks_of_a_slot_reserve_their_room_once_and_never_give_it_up() {
    for setting in [EXCLUSIVE[0], EXCLUSIVE[2], EXCLUSIVE[3]] {
        let (mut cluster, id) = pulling(setting);
        let (mut small, mut rival) = (service_spec("small", 1), service_spec("rival", 1));
        small.task.resources.reservations.memory_bytes = 2 << 30;
        setting(&mut rival);
        let [small, rival] = [small, rival].map(|it| cluster.create(it).unwrap());
        cluster.run();
        assert_eq!(cluster.running(&small).len(), 1);
        assert_eq!(
            finish(&mut cluster, &id),
            (UpdateState::Completed, [2].into())
        );
        assert_eq!(cluster.table(&rival), ["1 - pending/running v1"]);
    }
}

#[test]
fn two_services_can_swap_what_only_one_can_have() {
    let (mut cluster, web) = exclusive(&["n1"], replicas(1), UpdateOrder::StopFirst, EXCLUSIVE[0]);
    let mut spec = service_spec("other", 1);
    EXCLUSIVE[3](&mut spec);
    let other = cluster.create(spec).unwrap();
    cluster.run();
    cluster.update(&web, |spec| {
        spec.endpoint = None;
        EXCLUSIVE[3](spec);
    });
    cluster.update(&other, |spec| {
        spec.task.resources.generic_reservations.clear();
        EXCLUSIVE[0](spec);
    });
    for id in [web, other] {
        assert_eq!(
            finish(&mut cluster, &id),
            (UpdateState::Completed, [2].into())
        );
    }
}

#[test]
fn a_full_home_of_a_volume_pulls_while_its_writer_runs() {
    for policy in ["none", "keep", "move"] {
        let mut spec = database("db", policy);
        EXCLUSIVE[2](&mut spec);
        let (mut world, db) = World::with(spec);
        world.cluster.conduct = stalls;
        world.update(&db, release);
        assert_eq!(
            world.cluster.table(&db),
            ["1 n2 running/running v1", "1 n2 preparing/ready v3"]
        );
        assert_eq!(
            finish(&mut world.cluster, &db),
            (UpdateState::Completed, [3].into())
        );
    }
}

#[test]
fn a_slow_step_is_dated_by_the_leader_and_becomes_a_problem_when_it_lasts_or_has_an_error() {
    let (mut cluster, id) = pulling(|_| ());
    cluster.set_clock(10);
    let began = cluster.now - SLOW_STEP;
    let step = Condition::new(ConditionKind::SlowStep, "pulling");
    for (seconds, error, end) in [
        (0, None, None),
        (1, Some("429"), Some("UTC; 429")),
        (1, None, None),
        (40, None, Some("UTC")),
    ] {
        cluster.set_clock(seconds);
        let mut new = of_version(&cluster, &id, 2);
        new.status.set_conditions(
            [step.clone()]
                .into_iter()
                .chain(error.map(Condition::other)),
        );
        cluster.send_report(&new.node, &Report::Tasks([(new.id, new.status)].into()));
        let found = control::findings(
            &cluster.store,
            &control::Observations::default(),
            cluster.now,
        )
        .problems;
        assert_eq!(found.len(), usize::from(end.is_some()), "{found:?}");
        for (problem, end) in found.iter().zip(end) {
            assert_eq!((&*problem.kind, problem.since), ("rollout-blocked", began));
            assert!(problem.cause.starts_with("pulling since ") && problem.cause.ends_with(end));
        }
    }
}

#[test]
fn a_pull_on_a_node_that_falls_sick_is_repeated_in_the_old_tasks_place() {
    let (mut cluster, id) = exclusive(
        &["n1", "n2"],
        replicas(1),
        UpdateOrder::StopFirst,
        EXCLUSIVE[0],
    );
    cluster.conduct = stalls;
    cluster.edit_node("n1", |it| it.spec.availability = Availability::Pause);
    cluster.update(&id, release);
    cluster.edit_node("n1", |it| it.spec.availability = Availability::Active);
    cluster.edit_node("n2", |it| {
        it.description.as_mut().unwrap().findings.containerd_error = "hung".into();
    });
    cluster.run();
    assert_eq!(
        cluster.table(&id),
        [
            "1 n1 running/running v1",
            "1 n2 shutdown/shutdown v2",
            "1 n1 preparing/ready v2"
        ]
    );
}

#[test]
fn a_drain_during_the_pull_does_not_end_the_update_or_lose_its_rollback() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let (mut cluster, id) = exclusive(&["n1", "n2", "n3"], replicas(1), order, |spec| {
            spec.update.as_mut().unwrap().failure_action = FailureAction::Rollback;
        });
        cluster.conduct = stalls;
        cluster.update(&id, release);
        cluster.run();
        let node = of_version(&cluster, &id, 2).node;
        let name = crate::testing::name_of(&node);
        cluster.edit_node(&name, |it| it.spec.availability = Availability::Drain);
        cluster.pass(10 * SECOND);
        assert_eq!(outcome(&cluster, &id).0, UpdateState::Updating, "{order:?}");
        cluster.conduct = |task, _| match (task.spec_version, task.desired_state) {
            (2, TaskState::Running) => TaskState::Failed,
            (_, desired) => desired,
        };
        cluster.pass(10 * SECOND);
        let (state, running) = outcome(&cluster, &id);
        assert_eq!((state, running.len()), (UpdateState::RollbackCompleted, 1));
    }
}

#[test]
fn the_target_of_a_move_also_pulls_the_image_of_an_unfinished_update() {
    let (mut world, db) = World::with(database("db", "move"));
    let old = world.cluster.service(&db).spec.task.container.image.clone();
    world.cluster.conduct = stalls;
    world.update(&db, release);
    world.stalls_in = Some(MovePhase::Copying);
    world.set("n2", Availability::Drain);
    let target = &world.volume().moving.as_ref().unwrap().target;
    let assigned = assignments_for(&world.cluster.store, target);
    let tasks = assignments::volumes(&assigned).flat_map(|it| &it.tasks);
    let images: Vec<&str> = tasks.map(|it| &*it.spec.container.image).collect();
    assert_eq!(images, [&old, "new"]);
}
