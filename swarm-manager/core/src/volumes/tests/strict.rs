//! Volumes under the policy `keep`.

use swarm_agent_core::volumes::admit;
use swarm_model::{
    store::Capacity,
    types::{BindMount, UpdateConfig, UpdateOrder, VolumePolicy},
};

use super::*;
use crate::testing::{healthy, new_node};

#[test]
fn a_task_waits_for_a_home_that_is_drained_or_down() {
    let (mut world, db) = World::with(database("db", "keep"));
    world.set("n2", Availability::Drain);
    assert_eq!(
        world.errors(&db),
        ["volume data is on n2, which is drained"]
    );
    world.set("n2", Availability::Active);
    assert_eq!(world.places(&db), ["n2"]);
    world.lose("n2");
    assert_eq!(world.errors(&db), ["volume data is on n2, which is down"]);
    world.cluster.register("n2");
    world.run();
    assert_eq!(world.places(&db), ["n2"]);
}

/// Its policy has gone with the service, and a transaction that is full before it reaches the task
/// has room again once the reaper has removed others.
#[test]
fn the_waiting_task_of_a_removed_service_goes_to_no_other_node() {
    for bytes in [1, 1000, 2000, 3000, 4000] {
        let (mut world, db) = World::with(database("db", "keep"));
        world.lose("n2");
        for _ in 0..4 {
            world.update(&db, |spec| spec.task.force_update += 1);
        }
        let cluster = &mut world.cluster;
        cluster.set_capacity(Capacity {
            bytes,
            ..Capacity::default()
        });
        cluster.commit(control::remove_service(&cluster.store, &db, cluster.now).unwrap());
        while let Some(transaction) = cluster.propose() {
            cluster.commit(transaction);
            for task in cluster.store.tasks_of_service(&db) {
                assert!(task.node.is_empty() || task.node == id("n2"), "{bytes}");
            }
        }
    }
}

#[test]
fn a_bad_tag_and_its_rollback_leave_the_task_at_home() {
    let (mut world, db) = World::with(database("db", "keep"));
    world.cluster.conduct = |task, now| match task.spec.container.image.as_str() {
        "bad" => TaskState::Rejected,
        _ => healthy(task, now),
    };
    world.update(&db, |spec| spec.task.container.image = "bad".into());
    world.wait(200);
    world.update(&db, |spec| spec.task.container.image = "good".into());
    assert_eq!(world.places(&db), ["n2"]);
}

#[test]
fn an_update_is_stop_first_whatever_its_order() {
    let mut spec = database("db", "keep");
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    let (mut world, db) = World::with(spec);
    world
        .cluster
        .update(&db, |spec| spec.task.force_update += 1);
    let tasks = world.cluster.store.tasks_of_service(&db);
    let mut desired: Vec<TaskState> = tasks.map(|task| task.desired_state).collect();
    desired.sort();
    assert_eq!(desired, [TaskState::Ready, TaskState::Running]);
}

#[test]
fn the_strictest_policy_holds_for_all_services_and_outlives_its_own() {
    let (mut world, db) = World::with(database("db", "keep"));
    world.remove(&db);
    let mut spec = database("reader", "cache");
    scale(&mut spec, 2);
    spec.task.container.mounts[0].read_only = true;
    let reader = world.create(spec);
    assert_eq!(world.places(&reader), ["n2", "n2"]);
    assert_eq!(world.volume().policy(), VolumePolicy::Keep);
    world.create(database("db", ""));
    assert_eq!(world.volume().policy(), VolumePolicy::Auto);
}

#[test]
fn the_swarms_label_is_the_default_and_bad_values_are_refused() {
    let (mut world, db) = World::with(database("db", ""));
    world.set_default_policy("keep");
    world.set("n2", Availability::Drain);
    assert_eq!(
        world.errors(&db),
        ["volume data is on n2, which is drained"]
    );
    world.update(&db, |spec| {
        drop(spec.annotations.labels.insert(POLICY.into(), "none".into()));
    });
    assert_eq!(world.places(&db), ["n1"]);
    let refused = world.cluster.create(database("x", "Keep")).unwrap_err();
    let expected =
        "label swarm.volume.policy: \"Keep\" is not one of auto, keep, move, cache and none";
    assert_eq!(refused.message, expected);
}

#[test]
fn the_only_copy_is_adopted_and_several_need_a_choice() {
    let mut world = World::new();
    world.disk("n3").copy = Some(LocalCopy::default());
    let db = world.create(database("db", "keep"));
    assert_eq!(world.places(&db), ["n3"]);

    let mut world = World::new();
    let mut spec = database("db", "keep");
    scale(&mut spec, 0);
    let db = world.create(spec);
    world.wait(1);
    world.disk("n3").copy = Some(LocalCopy::default());
    world.update(&db, |spec| scale(spec, 1));
    assert_eq!(
        world.places(&db),
        ["n3"],
        "it was filled after the first search"
    );

    let mut world = World::new();
    world.disk("n2").copy = Some(LocalCopy::default());
    world.disk("n3").copy = Some(LocalCopy::default());
    let db = world.create(database("db", "keep"));
    let choice = "volume data exists on n2, n3: choose a copy with `volume adopt data NODE`";
    assert_eq!(world.errors(&db), [choice]);
    for node in ["n2", "n3"] {
        let stamp = world.disk(node).copy.clone().unwrap().stamp.unwrap();
        assert!(stamp.is_kept, "no prune takes a copy that may be chosen");
    }
    world.adopt("n3", false).unwrap();
    assert_eq!(world.places(&db), ["n3"]);
}

#[test]
fn a_first_task_waits_for_a_node_that_is_down_and_may_have_the_volume() {
    let mut world = World::new();
    world.disk("n3").copy = Some(LocalCopy::default());
    world.lose("n3");
    let db = world.create(database("db", "keep"));
    assert!(world.errors(&db)[0].starts_with("volume data may be on n3, which is down: "));
    let mut spec = database("other", "keep");
    spec.task.container.mounts = [mount("new")].into();
    constrain(&mut spec, "n1");
    let other = world.create(spec);
    assert_eq!(world.places(&other), ["n1"]);
    world.cluster.register("n3");
    world.run();
    assert_eq!(world.places(&db), ["n3"]);
}

#[test]
fn a_copy_that_an_adoption_has_replaced_is_not_used_again_by_itself() {
    let (mut world, db) = World::with(database("db", "keep"));
    let backup = world.volume().clone();
    world.adopt("n1", true).unwrap();
    assert!(
        admit(&backup, &id("n2"), world.disk("n2")).is_err(),
        "after a restore"
    );
    world.remove(&db);
    let removed = Some(world.volume().id.clone());
    *world.disk("n1") = OnDisk {
        removed,
        ..OnDisk::default()
    };
    world.run();
    let db = world.create(database("db", "keep"));
    assert_eq!(world.places(&db), ["n1"]);
    world.adopt("n2", false).unwrap();
    assert_eq!(world.places(&db), ["n2"]);
}

#[test]
fn a_new_policy_stops_no_task_and_names_one_that_runs_on_another_copy() {
    let (mut world, db) = World::with(database("db", ""));
    let mut spec = database("other", "");
    constrain(&mut spec, "n3");
    let other = world.create(spec);
    world.update(&db, |spec| {
        drop(spec.annotations.labels.insert(POLICY.into(), "keep".into()));
    });
    assert_eq!(world.places(&other), ["n3"]);
    assert!(
        world.errors(&other)[0]
            .ends_with("volume data is kept on n2, where the next task must run")
    );
}

#[test]
fn a_task_with_an_invalid_volume_name_reaches_a_node_that_can_reject_it() {
    let mut world = World::new();
    let mut spec = database("db", "keep");
    spec.task.container.mounts = [mount("a"), mount("my data")].into();
    let db = world.create(spec);
    assert_eq!(world.places(&db).len(), 1);
    assert_eq!(world.cluster.store.volumes().count(), 0);
}

#[test]
fn a_volume_that_has_vanished_is_not_made_again_until_the_operator_says_so() {
    let (mut world, db) = World::with(database("db", "keep"));
    assert!(world.adopt("n2", true).is_err(), "it has the data");
    world.update(&db, |spec| scale(spec, 0));
    for copy in [None, Some(LocalCopy::default())] {
        world.disk("n2").copy = copy;
        let (volume, disk) = (world.volume().clone(), world.disk("n2"));
        assert!(admit(&volume, &id("n2"), disk).is_err());
    }
    world.run();
    world.update(&db, |spec| scale(spec, 1));
    assert!(world.errors(&db)[0].starts_with("volume data is missing on n2: "));
    world.adopt("n1", true).unwrap();
    assert_eq!(world.places(&db), ["n1"]);
}

#[test]
fn a_home_is_removed_only_by_force_and_found_again_when_its_machine_joins() {
    let (mut world, db) = World::with(database("db", "keep"));
    world.lose("n2");
    let (store, now) = (&world.cluster.store, world.cluster.now);
    let refused = control::remove_node(store, &id("n2"), false, now).unwrap_err();
    assert!(
        refused
            .message
            .contains("has the data of these volumes: data")
    );
    let removal = control::remove_node(store, &id("n2"), true, now).unwrap();
    world.cluster.commit(removal);
    world.disk("n1").copy = Some(LocalCopy::default());
    world.run();
    assert!(world.errors(&db)[0].starts_with("volume data was on n2, which has left the swarm"));
    let new = new_node("n4", swarm_model::types::Role::Worker);
    let joined = control::add_node(&world.cluster.store, new, now).unwrap();
    world.cluster.commit(joined);
    world.cluster.register("n4");
    *world.disk("n4") = core::mem::take(world.disk("n2"));
    world.run();
    assert_eq!(world.places(&db), ["n4"]);
}

#[test]
fn a_dry_run_places_a_task_whose_volume_is_new() {
    let Cluster {
        store, now, rng, ..
    } = &mut World::new().cluster;
    let preview =
        crate::dry_run::preview_service(store, database("db", "keep"), *now, rng).unwrap();
    assert_eq!((preview.placed.len(), preview.waiting), (1, 0));
}

#[test]
fn a_further_writer_stays_pending_unless_a_label_consents() {
    let (mut world, db) = World::with(database("db", "keep"));
    world.update(&db, |spec| scale(spec, 2));
    let other = world.create(database("other", ""));
    assert_eq!(
        [world.places(&db).len(), world.places(&other).len()],
        [1, 0]
    );
    assert!(world.errors(&other)[0].starts_with("volume data has one writer, a task of db"));
    world.remove(&other);
    world.update(&db, |spec| *spec = consenting(spec.clone()));
    assert_eq!(world.places(&db), ["n2", "n2"]);
}

#[test]
fn a_bind_mount_holds_the_task_and_blocks_a_move() {
    let mut spec = database("db", "move");
    let bind = BindMount {
        source: "/srv/wal".into(),
        ..BindMount::default()
    };
    spec.task.container.mounts.push(Mount {
        kind: MountKind::Bind(bind),
        ..mount("wal")
    });
    let (mut world, db) = World::with(spec);
    world.set("n2", Availability::Drain);
    world.wait(30);
    assert_eq!(world.places(&db), ["n2"]);
    assert_eq!(world.volume().hostname, "n2");
    assert!(
        world.errors(&db)[0].contains("the bind mount at /3"),
        "{:?}",
        world.errors(&db)
    );
}
