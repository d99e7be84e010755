//! The homes of volumes, and the policy `none`.

use swarm_agent_core::volumes::admit;
use swarm_model::{
    labels::node_wait::WAIT,
    types::{BindMount, ManagerStatus, Role, UpdateConfig, UpdateOrder, VolumeData, VolumeDriver},
    volumes::service_warnings,
};

use super::*;
use crate::testing::{healthy, new_node};

#[test]
fn a_task_returns_to_its_data_after_an_update_a_crash_no_replicas_and_a_removal() {
    let (mut world, db) = World::with(database("db", ""));
    world.update(&db, |spec| spec.task.force_update += 1);
    assert_eq!(world.places(&db), ["n2"]);
    let task = world.cluster.running(&db)[0].id.clone();
    world.cluster.report(&task, TaskState::Failed, "killed");
    world.wait(10);
    assert_eq!(world.places(&db), ["n2"]);
    world.update(&db, |spec| scale(spec, 0));
    world.update(&db, |spec| scale(spec, 1));
    assert_eq!(world.places(&db), ["n2"]);
    world.remove(&db);
    let mut reader = database("backup", "");
    reader.task.container.mounts[0].read_only = true;
    for spec in [database("db", ""), reader] {
        let service = world.create(spec);
        assert_eq!(world.places(&service), ["n2"]);
        assert_eq!(world.errors(&service), [""]);
    }
}

#[test]
fn a_writer_outlasts_an_outage_of_less_than_five_minutes() {
    let (mut world, db) = World::under_none(database("db", ""));
    world.lose("n2");
    world.wait(240);
    world.cluster.register("n2");
    world.wait(10);
    assert_eq!(world.places(&db), ["n2"]);
    assert_eq!(world.errors(&db), [""]);
}

#[test]
fn a_replacement_waits_for_the_room_that_its_predecessor_has() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut spec = database("db", "");
        spec.task.resources.reservations.memory_bytes = 6 << 30;
        spec.update = Some(UpdateConfig {
            order,
            ..UpdateConfig::default()
        });
        let (mut world, db) = World::with(spec);
        world.update(&db, |spec| spec.task.force_update += 1);
        assert_eq!(world.places(&db), ["n2"], "{order:?}");
        assert_eq!(world.cluster.running(&db)[0].spec.force_update, 1);
    }
}

#[test]
fn a_failover_says_where_the_data_is_and_the_stale_copy_attracts_nothing() {
    let (mut world, db) = World::under_none(database("db", ""));
    world.lose("n2");
    world.wait(300);
    assert_eq!(world.places(&db), ["n1"]);
    let warning = "started without the data of volume data, which is on n2";
    assert!(world.errors(&db)[0].starts_with(warning));
    let message = "db.1 started on n1 without the data, which is on n2";
    assert_eq!(world.volume().message, message);
    world.cluster.register("n2");
    world.update(&db, |spec| spec.task.force_update += 1);
    assert_eq!(world.places(&db), ["n1"]);
    world.adopt("n2", false).unwrap();
    assert_eq!(world.places(&db), ["n2"]);
    assert_eq!(world.errors(&db), [""]);
}

#[test]
fn each_slot_has_a_home_and_replicas_of_one_name_spread() {
    let mut world = World::new();
    let mut spec = service_spec("db", 3);
    spec.task.container.mounts = [mount("data-{{.Task.Slot}}")].into();
    let db = world.create(spec);
    let before = world.places(&db);
    world.update(&db, |spec| scale(spec, 0));
    let mut load = service_spec("load", 3);
    constrain(&mut load, &before[0]);
    world.create(load);
    world.update(&db, |spec| scale(spec, 3));
    assert_eq!(world.places(&db), before);

    let mut spec = service_spec("web", 3);
    spec.task.container.mounts = [mount("cache"), mount("of-{{.Node.Hostname}}")].into();
    let web = world.create(spec);
    let mut places = world.places(&web);
    places.sort();
    assert_eq!(places, ["n1", "n2", "n3"]);
    let names = world.cluster.store.volumes().map(|it| it.name.as_str());
    assert_eq!(
        names.collect::<Vec<_>>(),
        ["cache", "data-1", "data-2", "data-3"]
    );
}

#[test]
fn a_cache_and_a_volume_with_options_hold_no_task() {
    let (mut world, db) = World::with(database("db", "cache"));
    world.update(&db, |spec| spec.task.force_update += 1);
    assert_eq!(world.places(&db), ["n1"]);

    let (mut world, db) = World::with(database("db", "keep"));
    world.disk("n2").copy.as_mut().unwrap().has_options = true;
    world.run();
    world.set("n2", Availability::Drain);
    assert_eq!(world.places(&db), ["n1"]);
    assert_eq!(world.errors(&db), [""]);
    let assigned = assignments_for(&world.cluster.store, &id("n1"));
    let volume = &assignments::volumes(&assigned).next().unwrap().volume;
    assert!(admit(volume, &id("n1"), world.disk("n1")).is_err());
    assert!(admit(volume, &id("n1"), world.disk("n2")).is_ok());
}

#[test]
fn a_service_that_runs_elsewhere_does_not_take_the_home_from_the_first() {
    let (mut world, db) = World::with(database("db", ""));
    let mut spec = database("other", "");
    constrain(&mut spec, "n3");
    let other = world.create(spec);
    let warning = "started without the data of volume data, which is on n2";
    assert_eq!(world.errors(&other), [warning]);
    world.update(&db, |spec| scale(spec, 0));
    world.update(&other, |spec| spec.task.force_update += 1);
    world.update(&db, |spec| scale(spec, 1));
    assert_eq!(world.places(&db), ["n2"]);
}

#[test]
fn the_record_goes_if_no_task_made_the_volume_or_the_operator_removed_it() {
    let mut world = World::new();
    world.cluster.conduct = |_, _| TaskState::Rejected;
    let db = world.create(database("db", ""));
    world.remove(&db);
    assert_eq!(world.cluster.store.volume("data"), None);

    world.cluster.conduct = healthy;
    let db = world.create(database("db", "keep"));
    world.remove(&db);
    let (home, removed) = (world.volume().hostname.clone(), world.volume().id.clone());
    *world.disk(&home) = OnDisk {
        removed: Some(removed),
        ..OnDisk::default()
    };
    world.run();
    assert_eq!(world.cluster.store.volume("data"), None);
}

/// Gives a service and its tasks the volume `data` without a record, as releases before 0.4.0
/// stored them.
fn mount_without_record(world: &mut World, id: &ServiceId) {
    let store = &world.cluster.store;
    let mut service = store.service(id).unwrap().clone();
    service.spec.task.container.mounts.push(mount("data"));
    let version = service.meta.version;
    let mut stored =
        Transaction::new(world.cluster.now).put(Object::Service(service.into()), version);

    for task in store.tasks_of_service(id) {
        let mut mounting = task.clone();
        mounting.spec.container.mounts.push(mount("data"));
        stored = stored.put(Object::Task(mounting), task.meta.version);
    }
    world.cluster.commit(stored);
}

#[test]
fn an_upgrade_adopts_the_volumes_of_running_and_of_stopped_services() {
    for replicas in [1, 0] {
        let mut world = World::new();
        let mut spec = service_spec("db", 1);
        constrain(&mut spec, "n3");
        let db = world.create(spec);
        world.update(&db, |spec| {
            spec.task.placement.constraints.clear();
            scale(spec, replicas);
        });
        mount_without_record(&mut world, &db);
        world.disk("n3").copy = Some(LocalCopy::default());
        assert_eq!(world.cluster.store.volume("data"), None);

        world.cluster.change_leader();
        world.run();
        assert_eq!(world.volume().hostname, "n3");
        assert_eq!(world.volume().data, VolumeData::Present);
    }
}

#[test]
fn a_slot_that_waits_for_its_node_remembers_it_without_a_task() {
    let bind = Mount {
        kind: MountKind::Bind(BindMount {
            source: "/srv".into(),
            ..BindMount::default()
        }),
        ..mount("data")
    };
    for mount in [mount("data"), bind] {
        let mut spec = service_spec("db", 1);
        spec.task.container.mounts.push(mount);
        spec.annotations.labels.insert(WAIT.into(), "always".into());
        let (mut world, db) = World::with(spec);
        world.update(&db, |spec| scale(spec, 0));
        world.lose("n2");
        world.update(&db, |spec| scale(spec, 1));
        assert_eq!(world.places(&db), [""; 0]);
        world.cluster.register("n2");
        world.run();
        assert_eq!(world.places(&db), ["n2"]);
    }
}

#[test]
fn after_a_restore_on_the_same_machine_tasks_find_their_data_there() {
    for (policy, waits) in [("", false), ("", true), ("keep", false)] {
        let mut spec = database("db", policy);
        (spec.annotations.labels).extend(waits.then(|| (WAIT.into(), "always".into())));
        let (mut world, db) = World::with(spec);
        let manager = ManagerStatus::new(2, "10.0.0.2:2377".parse().unwrap());
        (world.cluster).edit_node("n2", |node| node.manager = Some(manager));
        let cluster = &mut world.cluster;
        let restored = control::restore(&cluster.store, new_node("n4", Role::Manager), cluster.now);
        cluster.commit(restored.unwrap());
        cluster.silent.push(id("n2"));
        cluster.register("n3");
        cluster.settle();
        cluster.register("n4");
        *world.disk("n4") = core::mem::take(world.disk("n2"));
        world.wait(2);
        assert_eq!(world.places(&db), ["n4"], "{policy:?} {waits}");
        assert_eq!(world.errors(&db), [""]);
    }
}

#[test]
fn a_client_is_warned_of_two_writers_and_of_a_home_that_cannot_take_the_task() {
    let (world, _) = World::with(database("db", ""));
    let store = &world.cluster.store;
    let volumes: Vec<Volume> = store.volumes().cloned().collect();
    let nodes: Vec<_> = store.nodes().cloned().collect();
    let warnings = |spec: &_| service_warnings(spec, store.cluster().unwrap(), &volumes, &nodes);
    let mut spec = database("db", "");
    assert_eq!(warnings(&spec), [""; 0]);
    constrain(&mut spec, "n1");
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    let expected = [
        "updates are stop-first, so that the old and the new task never write to volume data at once; for logs or a cache, swarm.volume.policy=cache allows start-first",
        "volume data is on n2, which does not meet the constraints: the data moves to another node",
    ];
    assert_eq!(warnings(&spec), expected);
}

#[test]
fn the_volume_of_a_plugin_has_no_home() {
    let mut spec = database("db", "keep");
    spec.task.container.mounts[0].kind = MountKind::Volume(VolumeMount {
        source: "data".into(),
        driver: VolumeDriver::named("rclone"),
        ..VolumeMount::default()
    });
    let mut world = World::new();
    world.create(spec.clone());
    let store = &world.cluster.store;
    assert_eq!(store.volumes().count(), 0);
    assert_eq!(
        service_warnings(&spec, store.cluster().unwrap(), &[], &[]),
        [
            "swarm.volume.policy has no effect on volume data, which belongs to the plugin rclone: it has no home, and two tasks may write to it"
        ]
    );
    assert_eq!(
        world.adopt("n1", true).unwrap_err().message,
        "volume data belongs to the plugin rclone: only local volumes have homes and move"
    );
}
