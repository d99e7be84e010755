//! The default policy, in each situation in which Docker parts a task from its data, and with the
//! ordinary uses that it could hinder.

use swarm_agent_core::volumes::admit;
use swarm_model::{
    labels::{node_wait::WAIT, volume::MAX_DOWNTIME},
    types::{FeatureLevel, ProgramKind, VolumePolicy},
};

use super::*;

/// Of a node's 8 GiB.
const MOST_MEMORY: i64 = 6 << 30;

impl World {
    fn assert_runs_with_data(&self, service: &ServiceId, node: &str) {
        assert_eq!(self.places(service), [node]);
        assert_eq!(self.errors(service), [""]);
        assert_eq!(self.volume().hostname, node);
        assert_eq!(self.problem(), None);
    }

    /// Takes most of a node's memory.
    fn fill(&mut self, node: &str) {
        let mut spec = on(node, service_spec(&alloc::format!("large-{node}"), 1));
        spec.task.resources.reservations.memory_bytes = MOST_MEMORY;
        self.create(spec);
    }

    /// Whether a forced update lets the new task run beside the old one.
    fn overlaps(&mut self, service: &ServiceId) -> bool {
        self.cluster
            .update(service, |spec| spec.task.force_update += 1);
        let mut tasks = self.cluster.store.tasks_of_service(service);
        !tasks.any(|task| task.desired_state == TaskState::Ready)
    }

    /// Has the node of the service's task report the kind of its image's default command.
    fn report_kind(&mut self, service: &ServiceId, program_kind: ProgramKind) {
        let task = self.cluster.running(service)[0].clone();
        self.report_container(
            &task,
            ContainerStatus {
                program_kind,
                ..ContainerStatus::default()
            },
        );
    }
}

#[test]
fn a_drain_takes_the_data_along_while_the_task_serves_and_has_no_limit_of_downtime() {
    let (mut world, db) = World::with(postgres("db"));
    let data = world.volume().id.clone();
    world.pass = Some(VolumeFact::Copied(Duration::from_mins(5)));
    world.stalls_in = Some(MovePhase::Copying);

    world.set("n2", Availability::Drain);
    assert_eq!(world.places(&db), ["n2"]);

    world.stalls_in = None;
    world.run();
    world.assert_runs_with_data(&db, "n1");
    assert_eq!(world.volume().id, data);
}

#[test]
fn a_label_still_limits_the_downtime_of_a_drain() {
    let mut spec = postgres("db");
    spec.annotations
        .labels
        .insert(MAX_DOWNTIME.into(), "1m".into());
    let (mut world, _) = World::with(spec);
    world.pass = Some(VolumeFact::Copied(Duration::from_mins(5)));

    world.set("n2", Availability::Drain);
    assert!(world.volume().message.ends_with("max-downtime allows 60s"));
}

#[test]
fn the_databases_of_a_drained_node_serve_until_it_is_their_turn_to_move() {
    let (mut world, first) = World::with(postgres("first"));
    let mut spec = on("n2", postgres("second"));
    spec.task.container.mounts = [mount("rows")].into();
    let second = world.create(spec);
    world.update(&second, |spec| spec.task.placement.constraints.clear());

    world.stalls_in = Some(MovePhase::Copying);
    world.set("n2", Availability::Drain);
    assert_eq!([world.places(&first), world.places(&second)], [["n2"]; 2]);

    world.stalls_in = None;
    world.run();
    assert_eq!(
        [world.places(&first), world.places(&second)],
        [["n1"], ["n3"]]
    );
    assert_eq!([world.errors(&first), world.errors(&second)], [[""]; 2]);
}

#[test]
fn a_pinned_service_stops_on_a_drain_and_returns_to_its_data() {
    let mut world = World::new();
    let db = world.create(on("n2", postgres("db")));

    world.set("n2", Availability::Drain);
    assert_eq!(world.places(&db), NOWHERE);
    assert_eq!(
        world.errors(&db),
        ["volume data is on n2, which is drained"]
    );

    world.set("n2", Availability::Active);
    world.assert_runs_with_data(&db, "n2");
}

#[test]
fn a_drain_ends_although_every_move_fails_and_the_data_follows_later() {
    let (mut world, db) = World::with(postgres("db"));
    world.pass = Some(VolumeFact::Failed("no space left".into()));

    world.set("n2", Availability::Drain);
    assert_eq!(world.places(&db), ["n2"]);
    world.wait(30);
    assert_eq!(world.places(&db), NOWHERE);

    world.pass = None;
    world.cluster.set_clock(100);
    world.run();
    assert_eq!(world.errors(&db), [""]);
    assert_ne!(world.places(&db), ["n2"]);
}

#[test]
fn a_drain_moves_the_data_of_an_idle_service_only_when_that_is_scaled_up() {
    let (mut world, db) = World::with(postgres("db"));
    world.update(&db, |spec| scale(spec, 0));

    world.set("n2", Availability::Drain);
    assert_eq!(world.volume().hostname, "n2");

    world.update(&db, |spec| scale(spec, 1));
    world.assert_runs_with_data(&db, "n1");
}

#[test]
fn replicas_that_only_read_and_a_global_service_do_not_prevent_a_drain() {
    let (mut world, db) = World::with(postgres("db"));
    let mut readers = program("readers", "cat");
    readers.task.container.mounts[0].read_only = true;
    let mut global = readers.clone();
    global.annotations.name = "global".into();
    global.mode = ServiceMode::Global;
    scale(&mut readers, 3);
    let readers = world.create(readers);
    world.create(global);

    world.set("n2", Availability::Drain);
    world.wait(10);
    assert_eq!(world.places(&db).len(), 1);
    assert_eq!(world.errors(&db), [""]);
    assert_eq!(world.places(&readers).len(), 3);
    assert_ne!(world.volume().hostname, "n2");
}

#[test]
fn a_task_that_crashes_on_a_paused_node_restarts_there() {
    for spec in [postgres("db"), program("proxy", "traefik")] {
        let (mut world, service) = World::with(spec);
        world.set("n2", Availability::Pause);

        world.crash(&service);
        world.assert_runs_with_data(&service, "n2");
    }
}

#[test]
fn a_reservation_that_no_longer_fits_moves_the_data_or_waits_while_the_old_task_serves() {
    let (mut world, db) = World::with(postgres("db"));
    world.fill("n2");
    world.fill("n1");
    world.set("n3", Availability::Pause);

    world.update(&db, |spec| {
        spec.task.resources.reservations.memory_bytes = MOST_MEMORY;
    });
    assert_eq!(world.places(&db), ["n2"]);

    world.stalls_in = Some(MovePhase::Copying);
    world.set("n3", Availability::Active);
    assert_eq!(world.places(&db), ["n2"]);

    world.stalls_in = None;
    world.wait(10);
    world.assert_runs_with_data(&db, "n3");
}

#[test]
fn a_new_constraint_moves_the_data_also_across_a_removal_and_a_rename() {
    let (mut world, db) = World::with(postgres("db"));
    world.update(&db, |spec| constrain(spec, "n3"));
    world.assert_runs_with_data(&db, "n3");

    world.remove(&db);
    let renamed = world.create(on("n1", postgres("postgres")));
    world.assert_runs_with_data(&renamed, "n1");
}

#[test]
fn a_database_and_its_jobs_wait_for_a_lost_node_until_it_returns() {
    let (mut world, db) = World::with(postgres("db"));
    world.lose("n2");
    let mut job = program("dump", "tar");
    job.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let job = world.create(job);

    world.cluster.set_clock(3600);
    world.wait(2);
    let reason = "volume data is on n2, which is down";
    assert_eq!(world.errors(&db).last().unwrap(), reason);
    assert_eq!(world.errors(&job), [reason]);

    world.cluster.register("n2");
    world.wait(2);
    world.assert_runs_with_data(&db, "n2");
    let dump = world.cluster.store.tasks_of_service(&job).next().unwrap();
    assert_eq!(dump.node, id("n2"));
}

#[test]
fn the_removal_of_a_lost_node_ends_no_wait_and_the_command_of_the_problem_does() {
    let (mut world, db) = World::with(postgres("db"));
    world.lose("n2");
    let remedy = "swarm-manager volume adopt --empty data n1   # if the data on n2 is gone";
    assert_eq!(world.problem().unwrap().remedy, remedy);

    world.remove_node("n2");
    assert_eq!(world.places(&db), NOWHERE);
    let problem = world.problem().unwrap();
    assert!(problem.is_error && problem.remedy == remedy, "{problem:?}");

    world.adopt("n1", true).unwrap();
    world.assert_runs_with_data(&db, "n1");
}

#[test]
fn a_volume_that_was_deleted_under_its_task_is_an_error_whose_command_restarts_the_task() {
    let (mut world, db) = World::with(postgres("db"));
    let task = world.cluster.running(&db)[0].id.clone();
    world.disk("n2").copy = Some(LocalCopy::default());
    let volume = world.volume().clone();
    assert!(admit(&volume, &id("n2"), world.disk("n2")).is_err());

    world.run();
    let problem = world.problem().unwrap();
    assert!(
        problem.is_error && problem.remedy.contains("adopt --empty data n2"),
        "{problem:?}"
    );
    assert_eq!(
        world.cluster.running(&db)[0].id,
        task,
        "its open files can be rescued"
    );

    world.adopt("n2", true).unwrap();
    world.assert_runs_with_data(&db, "n2");
    assert_ne!(world.cluster.running(&db)[0].id, task);
}

#[test]
fn replicas_logs_caches_and_proxies_fail_over_within_15_seconds() {
    let mut replicas = database("wordpress", "");
    scale(&mut replicas, 3);
    let mut logs = database("web", "");
    logs.task.container.mounts[0].target = "/var/log/web".into();

    for spec in [
        replicas,
        logs,
        database("cache", "cache"),
        program("proxy", "traefik"),
    ] {
        let mut world = World::new();
        let tasks = spec.mode.concurrent_tasks().unwrap();
        let service = world.create(spec);
        let first = world.places(&service).remove(0);

        world.cluster.silent.push(id(&first));
        world.wait(15);
        let places = world.places(&service);
        assert!(
            places.len() as u64 == tasks && !places.contains(&first),
            "{places:?}"
        );
    }
}

#[test]
fn a_new_volume_starts_although_a_node_is_down() {
    let mut world = World::new();
    world.lose("n3");

    let db = world.create(postgres("db"));
    world.assert_runs_with_data(&db, "n1");
}

#[test]
fn a_label_for_the_wait_still_ends_it_and_a_drain_moves_the_data_all_the_same() {
    let mut spec = postgres("db");
    spec.annotations.labels.insert(WAIT.into(), "1m".into());
    let (mut world, db) = World::with(spec);
    world.set("n2", Availability::Drain);
    world.assert_runs_with_data(&db, "n1");

    world.lose("n1");
    assert_ne!(world.places(&db), ["n3"]);
    world.wait(40);
    assert_eq!(world.places(&db), ["n3"]);
}

#[test]
fn a_renamed_database_waits_for_its_old_self_and_then_gets_the_data() {
    for is_default_command in [false, true] {
        let spec = |name| {
            if is_default_command {
                database(name, "")
            } else {
                postgres(name)
            }
        };
        let (mut world, db) = World::with(spec("db"));
        if is_default_command {
            world.report_kind(&db, ProgramKind::Database);
        }

        let renamed = world.create(spec("postgres"));
        assert_eq!(world.places(&renamed), NOWHERE);
        assert!(world.errors(&renamed)[0].contains("remove it after a rename"));

        world.remove(&db);
        world.assert_runs_with_data(&renamed, "n2");
    }
}

#[test]
fn workers_that_differ_in_variables_and_members_that_constraints_keep_apart_all_run() {
    let (mut world, _) = World::with(program("mail", "worker"));
    let video = world.create(program("video", "worker"));
    assert_eq!(world.places(&video).len(), 1);

    let mut world = World::new();
    let members = ["n1", "n2", "n3"].map(|node| world.create(on(node, program(node, "etcd"))));
    for member in &members {
        world.crash(member);
    }
    assert_eq!(
        members.map(|member| world.places(&member)),
        [["n1"], ["n2"], ["n3"]]
    );
}

#[test]
fn a_bind_mount_prefers_its_node_and_never_waits_for_it() {
    let (mut world, app) = World::with(with_bind(database("app", ""), "/srv/app"));
    world.update(&app, |spec| spec.task.force_update += 1);
    assert_eq!(world.places(&app), ["n2"]);

    world.set("n2", Availability::Pause);
    world.crash(&app);
    assert_eq!(world.places(&app), ["n2"]);

    world.cluster.silent.push(id("n2"));
    world.wait(4);
    assert_eq!(world.places(&app), ["n1"]);
}

#[test]
fn a_forced_update_still_spreads_sockets_and_the_replicas_of_one_node() {
    for socket in ["/var/run/docker.sock", "/srv/app/php.sock"] {
        let (mut world, app) = World::with(with_bind(database("app", ""), socket));
        world.update(&app, |spec| spec.task.force_update += 1);
        assert_eq!(world.places(&app), ["n1"], "{socket}");
    }

    let (mut world, app) = World::with(with_bind(database("app", ""), "/srv/app"));
    world.update(&app, |spec| {
        constrain(spec, "n2");
        scale(spec, 3);
    });
    world.update(&app, |spec| {
        spec.task.placement.constraints.clear();
        spec.task.force_update += 1;
    });
    let mut places = world.places(&app);
    places.sort();
    assert_eq!(places, ["n1", "n2", "n3"]);
}

#[test]
fn start_first_takes_a_bind_mount_elsewhere_rather_than_stop_the_old_task_for_room() {
    let mut spec = start_first(with_bind(database("web", ""), "/srv/uploads"));
    spec.task.resources.reservations.memory_bytes = MOST_MEMORY;
    let (mut world, web) = World::with(spec);

    assert!(world.overlaps(&web));
    world.wait(10);
    assert_eq!(world.places(&web), ["n1"]);
}

#[test]
fn start_first_overlaps_web_servers_on_a_bind_mount_but_no_databases() {
    for (spec, overlaps) in [
        (program("web", "nginx"), true),
        (database("app", ""), true),
        (postgres("db"), false),
        (database("app", "keep"), false),
    ] {
        let name = spec.annotations.name.clone();
        let (mut world, service) = World::with(start_first(with_bind(spec, "/srv/data")));
        assert_eq!(world.overlaps(&service), overlaps, "{name}");
    }

    let (mut world, db) = World::with(start_first(with_bind(database("db", ""), "/srv/data")));
    world.report_kind(&db, ProgramKind::Database);
    assert!(!world.overlaps(&db));
}

#[test]
fn no_prune_takes_a_volume_while_a_service_names_it() {
    let (mut world, db) = World::with(postgres("db"));
    let is_kept = |world: &mut World| {
        world
            .disk("n2")
            .copy
            .clone()
            .unwrap()
            .stamp
            .unwrap()
            .is_kept
    };

    world.update(&db, |spec| scale(spec, 0));
    assert!(is_kept(&mut world));

    world.remove(&db);
    assert!(!is_kept(&mut world));
}

#[test]
fn auto_begins_with_the_level_of_the_managers_and_restarts_nothing() {
    let set_level = |world: &mut World, level| {
        let mut cluster = world.cluster.store.cluster().unwrap().clone();
        cluster.feature_level = FeatureLevel(level);
        let version = cluster.meta.version;
        let change = Transaction::new(world.cluster.now).put(Object::Cluster(cluster), version);
        world.cluster.commit(change);
        world.run();
    };
    let mut world = World::new();
    set_level(&mut world, 6);
    let db = world.create(postgres("db"));
    let task = world.cluster.running(&db)[0].id.clone();
    assert_eq!(world.volume().policy(), VolumePolicy::Prefer);
    let refusal = world.cluster.create(database("other", "auto")).unwrap_err();
    assert!(refusal.message.contains("needs version 0.7.0"), "{refusal}");

    set_level(&mut world, 7);
    assert_eq!(world.volume().policy(), VolumePolicy::Auto);
    assert_eq!(world.cluster.running(&db)[0].id, task);
}

#[test]
fn an_agent_of_the_previous_release_gets_a_policy_that_it_can_read() {
    let (mut world, _) = World::with(postgres("db"));
    world.cluster.edit_node("n2", |node| {
        node.description.as_mut().unwrap().feature_level = FeatureLevel(6);
    });

    let assigned = assignments_for(&world.cluster.store, &id("n2"));
    let info = assignments::volumes(&assigned).next().unwrap();
    assert_eq!(info.volume.policy(), VolumePolicy::Prefer);
}

#[test]
fn a_bind_mount_that_was_left_behind_is_named_unless_it_is_on_a_network_file_system() {
    for (has_network_binds, after_update, warning) in [
        (
            false,
            "n2",
            "started without the data of the bind mount at /4, which is on n2: `service update --force` accepts that",
        ),
        (true, "n1", ""),
    ] {
        let (mut world, app) = World::with(with_bind(program("app", "app"), "/srv/files"));
        let task = world.cluster.running(&app)[0].clone();
        let container = ContainerStatus {
            has_network_binds,
            ..ContainerStatus::default()
        };
        world.report_container(&task, container);

        world.update(&app, |spec| spec.task.force_update += 1);
        assert_eq!(world.places(&app), [after_update]);
        world.set("n2", Availability::Drain);
        assert_eq!(world.errors(&app), [warning]);
    }
}
