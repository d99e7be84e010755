//! Several services and replicas with one volume. The simulator has the table of ordinary stacks.

use swarm_agent_core::volumes::{Writer, must_wait};
use swarm_model::{
    labels::node_wait::WAIT,
    types::{UpdateConfig, UpdateOrder, VolumeUser},
    volumes::{copies_warning, service_warnings},
};

use super::*;
use crate::testing::healthy;

/// A service with the volume of [`database`], and another command.
fn sidecar(name: &str) -> ServiceSpec {
    let mut spec = database(name, "");
    spec.task.container.args = [name.into()].into();
    spec
}

fn job(name: &str) -> ServiceSpec {
    let mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    ServiceSpec {
        mode,
        ..database(name, "")
    }
}

fn labelled(mut spec: ServiceSpec, name: &str, value: &str) -> ServiceSpec {
    spec.annotations.labels.insert(name.into(), value.into());
    spec
}

fn on(node: &str, mut spec: ServiceSpec) -> ServiceSpec {
    constrain(&mut spec, node);
    spec
}

impl World {
    fn restart(&mut self, service: &ServiceId) -> Vec<String> {
        self.update(service, |spec| {
            spec.task.force_update += 1;
            spec.task.placement.constraints.clear();
        });
        self.places(service)
    }

    fn warnings(&self, spec: &ServiceSpec) -> String {
        let store = &self.cluster.store;
        let volumes: Vec<Volume> = store.volumes().cloned().collect();
        let nodes: Vec<_> = store.nodes().cloned().collect();
        service_warnings(spec, store.cluster().unwrap(), &volumes, &nodes).join("\n")
    }
}

#[test]
fn a_renamed_service_is_a_further_replica_whatever_its_tag_and_environment() {
    for (policy, places) in [("", &["n1"][..]), ("keep", &[])] {
        let mut spec = database("db", policy);
        spec.task.container.image = "postgres:17".into();
        let (mut world, db) = World::with(spec);
        let mut spec = database("postgres", policy);
        spec.task.container.image = "docker.io/library/postgres:18".into();
        spec.task.container.env.push("A=1".into());
        assert!(world.warnings(&spec).contains("After a rename, remove db"));
        let renamed = world.create(spec);
        assert_eq!(world.restart(&db), ["n2"]);
        assert_eq!(world.places(&renamed), places);
        world.remove(&db);
        assert_eq!(world.restart(&renamed), [*places.first().unwrap_or(&"n2")]);
    }
}

#[test]
fn an_instance_that_never_ran_takes_no_home_away() {
    let (mut world, db) = World::with(database("db", ""));
    world.update(&db, |spec| scale(spec, 0));
    world.cluster.conduct = |task, now| match task.service_annotations.name.as_str() {
        "broken" => TaskState::Rejected,
        _ => healthy(task, now),
    };
    world.create(database("broken", ""));
    world.update(&db, |spec| scale(spec, 1));
    assert_eq!(world.places(&db), ["n2"]);
}

#[test]
fn an_adoption_draws_no_second_instance_to_the_chosen_copy() {
    let (mut world, db) = World::with(database("db", ""));
    let renamed = world.create(on("n3", database("postgres", "")));
    let problem = copies_warning(&world.cluster.store, world.volume()).unwrap();
    assert!(problem.contains("postgres counts as a replica of db, so remove one"));
    world.adopt("n3", false).unwrap();
    assert_eq!(
        [world.places(&db), world.places(&renamed)],
        [["n1"], ["n3"]]
    );

    let (mut world, db) = World::with(database("db", ""));
    world.update(&db, |spec| scale(spec, 2));
    world.adopt("n1", false).unwrap();
    assert_eq!(world.restart(&db), ["n2", "n1"]);
}

#[test]
fn services_that_share_a_volume_fail_over_and_return_together() {
    for is_drain in [false, true] {
        let (mut world, db) = World::under_none(database("db", ""));
        let mut reader = sidecar("reader");
        reader.task.container.mounts[0].read_only = true;
        let all = [world.create(reader), world.create(sidecar("worker")), db];
        if is_drain {
            world.set("n2", Availability::Drain);
        } else {
            world.lose("n2");
        }
        world.wait(310);
        assert_eq!(world.volume().hostname, "n1");
        world.cluster.register("n2");
        world.set("n2", Availability::Active);
        assert_eq!(all.each_ref().map(|it| world.places(it)), [["n1"]; 3]);
        assert_eq!(all.each_ref().map(|it| world.restart(it)), [["n1"]; 3]);
        world.adopt("n2", false).unwrap();
        assert_eq!(all.each_ref().map(|it| world.places(it)), [["n2"]; 3]);
    }
}

#[test]
fn no_sidecar_or_job_takes_the_home_from_a_database_that_waits_for_it() {
    let (mut world, db) = World::under_none(labelled(database("db", ""), WAIT, "always"));
    let other = world.create(sidecar("other"));
    world.lose("n2");
    world.wait(310);
    world.create(job("backup"));
    assert_eq!(world.places(&other), ["n1"]);
    world.cluster.register("n2");
    assert_eq!(world.restart(&db), ["n2"]);
    assert_eq!(world.volume().hostname, "n2");
}

#[test]
fn a_service_stays_with_its_own_copy_until_the_operator_chooses() {
    let (mut world, app) = World::with(sidecar("app"));
    let db = world.create(on("n3", database("db", "")));
    assert_eq!(world.restart(&db), ["n3"]);
    world.remove(&db);
    let db = world.create(database("renamed", ""));
    assert_eq!(world.places(&db), ["n3"]);
    world.change(&VolumeChange::Move("n1".into())).unwrap();
    assert_eq!([world.places(&app), world.places(&db)], [["n1"], ["n3"]]);
    world.update(&db, |spec| *spec = labelled(spec.clone(), POLICY, "keep"));
    assert_eq!(world.restart(&db), ["n3"], "the old task runs on");
    assert!(
        world
            .errors(&db)
            .concat()
            .contains("this service has its own copy on n3")
    );
    world.adopt("n3", false).unwrap();
    assert_eq!([world.places(&app), world.places(&db)], [["n3"]; 2]);
}

#[test]
fn services_that_constraints_keep_apart_both_run_whichever_copy_is_adopted() {
    for chosen in ["n2", "n3"] {
        let mut world = World::new();
        let app = world.create(on("n2", sidecar("app")));
        let worker = world.create(on("n3", sidecar("worker")));
        world.wait(10);

        world.adopt(chosen, false).unwrap();
        world.wait(10);
        assert_eq!(world.volume().hostname, chosen);
        assert_eq!(
            [world.places(&app), world.places(&worker)],
            [["n2"], ["n3"]]
        );
    }
}

#[test]
fn services_that_constraints_keep_apart_both_run_after_two_adoptions_in_a_row() {
    let mut world = World::new();
    let app = world.create(on("n2", sidecar("app")));
    let worker = world.create(on("n3", sidecar("worker")));
    world.wait(10);

    // The worker's next task has not started when its copy is chosen.
    world.cluster.conduct = |task, _| task.status.state;
    world.adopt("n2", false).unwrap();
    world.adopt("n3", false).unwrap();
    world.cluster.conduct = healthy;
    world.wait(10);
    assert_eq!(world.volume().hostname, "n3");
    assert_eq!(
        [world.places(&app), world.places(&worker)],
        [["n2"], ["n3"]]
    );
}

#[test]
fn services_that_constraints_keep_apart_both_run_when_a_restore_has_forgotten_the_adoption() {
    let mut world = World::new();
    let app = world.create(on("n2", sidecar("app")));
    let worker = world.create(on("n3", sidecar("worker")));
    world.wait(10);
    let mut saved = world.volume().clone();
    world.adopt("n3", false).unwrap();
    world.wait(10);

    let (version, now) = (world.volume().meta.version, world.cluster.now);
    let draft = swarm_model::store::Draft::new(&world.cluster.store, now);
    crate::volumes::begin_recheck(&draft, &mut saved);
    (world.cluster).commit(Transaction::new(now).put(Object::Volume(saved), version));
    world.wait(10);

    assert_eq!(world.volume().hostname, "n3");
    assert_eq!(
        [world.places(&app), world.places(&worker)],
        [["n2"], ["n3"]]
    );
}

#[test]
fn services_that_an_earlier_release_has_parted_keep_their_tasks_and_copies() {
    let (mut world, app) = World::with(sidecar("app"));
    let db = world.create(on("n3", database("db", "")));
    let tasks = |it: &World| [&app, &db].map(|id| it.cluster.running(id)[0].id.clone());
    let (before, mut volume) = (tasks(&world), world.volume().clone());
    volume.other_copies[0].services.clear();
    for user in &mut volume.users {
        *user = VolumeUser {
            program: None,
            is_newcomer: false,
            ..user.clone()
        };
    }
    let (version, now) = (volume.meta.version, world.cluster.now);
    (world.cluster).commit(Transaction::new(now).put(Object::Volume(volume), version));
    world.wait(90);
    assert_eq!(tasks(&world), before);
    assert_eq!([world.restart(&app), world.restart(&db)], [["n2"], ["n3"]]);
}

#[test]
fn a_task_whose_volumes_have_different_homes_moves_neither() {
    let (mut world, db) = World::with(database("db", ""));
    let mut spec = on("n3", sidecar("app"));
    spec.task.container.mounts = [mount("files")].into();
    let app = world.create(spec);
    world.remove(&app);
    world.update(&db, |spec| {
        spec.task.container.mounts.insert(0, mount("files"));
    });
    world.wait(90);
    assert_eq!(world.places(&db), ["n2"]);
    assert_eq!(
        world.errors(&db),
        [
            "started without the data of volume files, which is on n3: `volume move data n3` brings its volumes together"
        ]
    );
    assert_eq!(world.cluster.store.volume("files").unwrap().hostname, "n3");
    world.change(&VolumeChange::Move("n3".into())).unwrap();
    world.wait(90);
    assert_eq!(world.restart(&db), ["n3"]);
    assert_eq!(world.volume().hostname, "n3");
}

#[test]
fn volumes_that_an_idle_service_mounts_together_get_one_home() {
    let (mut world, _) = World::with(database("db", ""));
    let mut spec = sidecar("backup");
    scale(&mut spec, 0);
    spec.task.container.mounts.push(mount("files"));
    world.create(spec);
    let mut spec = sidecar("app");
    spec.task.container.mounts = [mount("files")].into();
    let app = world.create(spec);
    assert_eq!(world.places(&app), ["n2"]);
}

#[test]
fn a_sole_writer_keeps_other_writers_waiting_and_comes_back_after_a_restart() {
    let (mut world, db) = World::with(labelled(database("db", ""), WRITERS, "one"));
    let other = world.create(sidecar("other"));
    assert_eq!(world.restart(&db), ["n2"]);
    let backup = world.create(job("backup"));
    let reason = "volume data has one writer, a task of db: the label swarm.volume.writers=one admits no other";
    assert_eq!([world.errors(&other), world.errors(&backup)], [[reason]; 2]);
    world.update(&db, |spec| scale(spec, 0));
    assert_eq!(world.places(&other), ["n2"]);
}

#[test]
fn an_agent_waits_for_instances_and_removed_writers_but_not_for_other_services() {
    let (mut world, _) = World::with(database("db", "keep"));
    world.create(sidecar("other"));
    world.create(database("twin", ""));
    let removed = world.create(sidecar("removed"));
    world.remove(&removed);
    let writer = |service, is_wanted| Writer {
        service,
        slot: "1",
        is_wanted,
    };
    let waits = |(name, is_wanted)| {
        must_wait(
            Some(world.volume()),
            writer("db", true),
            writer(name, is_wanted),
        )
    };
    assert_eq!([("other", true), ("other", false)].map(waits), [false; 2]);
    let rivals = [
        ("db", false),
        ("twin", true),
        ("twin", false),
        ("removed", false),
    ];
    assert_eq!(rivals.map(waits), [true; 4]);

    // Without a record, a start-first update and other services wait for nothing.
    let waits = |(name, is_wanted)| must_wait(None, writer("db", true), writer(name, is_wanted));
    let others = [("db", false), ("db", true), ("other", false)];
    assert_eq!(others.map(waits), [true, false, false]);
}

#[test]
fn only_replicas_are_advised_to_consent_to_many_writers() {
    let (world, _) = World::with(database("db", ""));
    assert_eq!(
        [sidecar("other"), job("backup")].map(|it| world.warnings(&it)),
        [""; 2]
    );
    let mut spec = database("db", "");
    scale(&mut spec, 2);
    let text = world.warnings(&spec);
    assert!(text.contains("writers=many") && text.ends_with("data-{{.Task.Slot}}"));
    let mut readers = sidecar("reader");
    readers.task.container.mounts[0].read_only = true;
    scale(&mut readers, 2);
    assert!(world.warnings(&readers).contains("only n2 has the files"));
    spec = consenting(spec);
    assert_eq!(world.warnings(&spec), "");
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    assert!(world.warnings(&spec).ends_with("which corrupts a database"));
}

#[test]
fn a_renamed_volume_is_a_warning_and_a_problem_until_it_is_accepted_or_undone() {
    for (policy, accepts) in [("", true), ("", false), ("keep", true)] {
        let mut old = database("db", policy);
        old.task.container.mounts = [mount("rows")].into();
        let (mut world, db) = World::with(old.clone());
        let warning =
            "volume data has no known data, and replaces volume rows, whose data stays on n2";
        assert_eq!(world.warnings(&database("db", policy)), warning);
        world.update(&db, |spec| *spec = database("db", policy));
        let problem = |it: &World| {
            let store = &it.cluster.store;
            store.volumes().find_map(|it| copies_warning(store, it))
        };
        assert!(
            problem(&world)
                .unwrap()
                .starts_with("volume data has replaced volume rows")
        );
        assert_eq!(world.warnings(&old), "");
        if accepts {
            world.adopt("n1", false).unwrap();
        } else {
            world.update(&db, |spec| *spec = old);
        }
        assert_eq!(problem(&world), None);
    }
}

#[test]
fn the_policy_of_another_service_parts_no_task_from_its_data() {
    let (mut world, db) = World::with(database("db", ""));
    let mut spec = on("n3", labelled(sidecar("app"), POLICY, "keep"));
    spec.task.container.mounts = [mount("files")].into();
    world.create(spec);
    world.update(&db, |spec| spec.task.container.mounts.push(mount("files")));
    assert_eq!(world.places(&db), ["n2"]);
    assert!(
        world
            .errors(&db)
            .concat()
            .contains("volume data is on n2, and volume files on n3")
    );
    world.change(&VolumeChange::Move("n3".into())).unwrap();
    assert_eq!(world.places(&db), ["n3"]);
}

#[test]
fn a_renamed_database_avoids_the_first_one_even_on_the_least_busy_node() {
    let mut world = World::new();
    let db = world.create(database("db", ""));
    for node in ["n2", "n3"] {
        world.create(on(node, service_spec(node, 3)));
    }
    let renamed = world.create(database("postgres", ""));
    assert_eq!(
        [world.places(&db), world.places(&renamed)],
        [["n1"], ["n2"]]
    );
}

#[test]
fn options_make_no_other_service_of_a_database_but_another_command_does() {
    for (command, shares) in [
        ("postgres -c max_connections=50", false),
        ("/usr/sbin/mariadbd", false),
        ("sh -c exec docker-entrypoint.sh postgres", false),
        ("--max-connections=50", false),
        ("pg_receivewal -D /wal", true),
        ("sh -c backup", true),
    ] {
        let (mut world, _) = World::with(database("db", "move"));
        let mut spec = database("other", "");
        spec.task.container.args = command.split(' ').map(String::from).collect();
        let other = world.create(spec);
        assert_eq!(world.places(&other) == ["n2"], shares, "{command}");
    }
}

#[test]
fn waiting_readers_do_not_get_the_room_that_the_database_frees_for_its_update() {
    let large = |mut spec: ServiceSpec| {
        spec.task.resources.reservations.memory_bytes = 6 << 30;
        spec
    };
    let (mut world, db) = World::with(large(database("db", "keep")));
    // Services take their turns in the order of their random identifiers.
    for name in ["a", "b", "c", "d", "e", "f"] {
        let mut reader = large(sidecar(name));
        reader.task.container.mounts[0].read_only = true;
        world.create(reader);
    }
    assert_eq!(world.restart(&db), ["n2"]);
}
