//! The anonymous volumes of databases, such as the `VOLUME` of their images.

use swarm_model::types::ProgramKind;

use super::*;

const TARGET: &str = "/var/lib/postgresql/data";

fn name(slot: u64) -> String {
    alloc::format!("{slot:064x}")
}

fn without_mounts(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.container.mounts.clear();
    spec
}

impl World {
    /// A service on n2 whose tasks have made an anonymous volume each.
    fn with_anonymous(spec: ServiceSpec, program_kind: ProgramKind) -> (Self, ServiceId) {
        let (mut world, service) = Self::with(spec);
        world.report_anonymous(&service, program_kind);
        (world, service)
    }

    pub(crate) fn report_anonymous(&mut self, service: &ServiceId, program_kind: ProgramKind) {
        let tasks: Vec<Task> = self.cluster.running(service).into_iter().cloned().collect();
        for task in tasks {
            let disk = self.disks.entry((task.node.clone(), name(task.slot)));
            disk.or_default().copy = Some(LocalCopy::default());
            let container = ContainerStatus {
                program_kind,
                anonymous_volumes: [(TARGET.into(), name(task.slot))].into(),
                ..ContainerStatus::default()
            };
            self.report_container(&task, container);
        }
    }

    /// The sources of the mounts that the nodes get for the running tasks, by slot.
    fn sources(&self, service: &ServiceId) -> Vec<String> {
        let mut tasks = self.cluster.running(service);
        tasks.sort_by_key(|task| task.slot);
        let sent = tasks.into_iter().map(|task| {
            let assigned = assignments_for(&self.cluster.store, &task.node);
            let mut all = assignments::tasks(&assigned);
            all.find(|sent| sent.id == task.id).unwrap().clone()
        });
        let mounts = sent.flat_map(|task| task.spec.container.mounts);
        let source = |mount: Mount| match mount.kind {
            MountKind::Volume(volume) => volume.source,
            MountKind::Bind(_) | MountKind::Tmpfs(_) => unreachable!(),
        };
        mounts.map(source).collect()
    }

    fn holders(&self, name: &str) -> usize {
        let disks = self.disks.iter().filter(|((_, own), _)| own == name);
        disks.filter(|(_, disk)| disk.copy.is_some()).count()
    }
}

#[test]
fn the_next_task_of_a_database_inherits_its_volume_after_a_crash_an_update_and_a_drain() {
    let mut unnamed = postgres("db");
    unnamed.task.container.mounts[0] = Mount {
        target: TARGET.into(),
        ..Mount::default()
    };
    for spec in [without_mounts(postgres("db")), unnamed] {
        let (mut world, db) = World::with_anonymous(spec, ProgramKind::Database);
        world.crash(&db);
        assert_eq!(world.places(&db), ["n2"]);
        assert_eq!(world.sources(&db), [name(1)]);

        world.update(&db, |spec| scale(spec, 0));
        world.update(&db, |spec| scale(spec, 1));
        world.update(&db, |spec| spec.task.force_update += 1);
        assert_eq!(world.places(&db), ["n2"]);

        world.set("n2", Availability::Drain);
        assert_eq!(world.places(&db), ["n1"]);
        assert_eq!(world.sources(&db), [name(1)]);
        assert_eq!(world.errors(&db), [""]);
    }
}

#[test]
fn the_first_task_takes_its_volume_along_on_a_drain() {
    let spec = without_mounts(postgres("db"));
    let (mut world, db) = World::with_anonymous(spec, ProgramKind::Database);
    world.set("n2", Availability::Drain);

    assert_eq!(world.places(&db), ["n1"]);
    assert_eq!(world.cluster.store.volume(&name(1)).unwrap().hostname, "n1");
    assert_eq!(world.errors(&db), [""]);
}

#[test]
fn a_database_waits_for_a_lost_node_and_redis_does_not() {
    for (server, kind, places) in [
        ("postgres", ProgramKind::Database, &[][..]),
        ("redis-server", ProgramKind::MemoryStore, &["n1"]),
    ] {
        let (mut world, db) = World::with_anonymous(without_mounts(program("db", server)), kind);
        world.cluster.silent.push(id("n2"));
        world.wait(16);
        assert_eq!(world.places(&db), places);
        assert!(world.problem().is_some(), "status names the old data");
    }
}

#[test]
fn each_slot_inherits_its_own() {
    let mut spec = without_mounts(postgres("db"));
    scale(&mut spec, 3);
    let mut world = World::new();
    let db = world.create(spec);
    world.report_anonymous(&db, ProgramKind::Database);
    let places = world.places(&db);

    world.update(&db, |spec| scale(spec, 1));
    world.update(&db, |spec| scale(spec, 3));
    world.update(&db, |spec| spec.task.force_update += 1);
    world.wait(30);
    assert_eq!(world.places(&db), places);
    assert_eq!(world.sources(&db), [1, 2, 3].map(name));
}

#[test]
fn a_mount_of_the_service_takes_its_place_until_a_rollback() {
    let spec = without_mounts(postgres("db"));
    let (mut world, db) = World::with_anonymous(spec, ProgramKind::Database);
    let named = Mount {
        target: TARGET.into(),
        ..mount("data")
    };

    world.update(&db, |spec| spec.task.container.mounts.push(named));
    assert_eq!(world.sources(&db), ["data"]);
    assert_eq!(world.volume().replaces, name(1));

    world.update(&db, |spec| spec.task.container.mounts.clear());
    assert_eq!(world.sources(&db), [name(1)]);
    assert_eq!(world.places(&db), ["n2"]);
}

#[test]
fn none_and_cache_start_afresh() {
    for policy in ["none", "cache"] {
        let spec = without_mounts(database("db", policy));
        let (mut world, db) = World::with_anonymous(spec, ProgramKind::Database);
        world.crash(&db);
        assert_eq!(world.sources(&db), NOWHERE);
        assert_eq!(world.cluster.store.volumes().count(), 0);
    }
}

#[test]
fn all_copies_end_with_the_service_and_its_namesake_starts_afresh() {
    let spec = without_mounts(postgres("db"));
    let (mut world, db) = World::with_anonymous(spec.clone(), ProgramKind::Database);
    world.set("n2", Availability::Drain);
    assert_eq!(world.holders(&name(1)), 2);

    world.remove(&db);
    let again = world.create(spec);
    world.wait(10);
    assert_eq!(world.holders(&name(1)), 0);
    assert_eq!(world.cluster.store.volumes().count(), 0);
    assert_eq!(world.sources(&again), NOWHERE);
}

#[test]
fn a_volume_that_another_service_names_outlasts_its_own() {
    let spec = without_mounts(postgres("db"));
    let (mut world, db) = World::with_anonymous(spec, ProgramKind::Database);
    let mut rescue = program("rescue", "sleep");
    rescue.task.container.mounts = [mount(&name(1))].into();
    world.create(rescue);

    world.remove(&db);
    world.wait(10);
    assert_eq!(world.holders(&name(1)), 1);
}

#[test]
fn a_volume_in_a_named_one_outlasts_the_service_and_ends_with_that_volume() {
    let mut spec = postgres("db");
    spec.task.container.mounts[0].target = "/var/lib/postgresql".into();
    let (mut world, db) = World::with_anonymous(spec.clone(), ProgramKind::Database);

    world.remove(&db);
    world.wait(10);
    let child = &world.disks[&(id("n2"), name(1))];
    assert!(child.copy.as_ref().unwrap().stamp.as_ref().unwrap().is_kept);

    let again = world.create(spec);
    assert_eq!(world.places(&again), ["n2"]);
    assert_eq!(world.sources(&again), ["data".into(), name(1)]);

    world.remove(&again);
    let data = world.volume().id.clone();
    *world.disk("n2") = OnDisk {
        removed: Some(data),
        ..OnDisk::default()
    };
    world.wait(10);
    assert_eq!(world.holders(&name(1)), 0);
}

#[test]
fn a_volume_below_a_bind_mount_or_a_share_returns_only_to_the_same_service_and_source() {
    let below = |mut spec: ServiceSpec| {
        spec.task.container.mounts[0].target = "/var/lib/postgresql".into();
        spec
    };
    let bound = |name, source| below(with_bind(postgres(name), source));
    let inherited = |world: &World, service| {
        let task = world.cluster.running(&service)[0];
        task.inherited_volumes.len()
    };

    for spec in [bound("db", "/srv/db"), below(on_share(postgres("db")))] {
        let (mut world, db) = World::with_anonymous(spec.clone(), ProgramKind::Database);
        world.remove(&db);
        world.wait(10);
        assert_eq!(world.holders(&name(1)), 1);

        for stranger in [bound("other", "/srv/db"), bound("db", "/srv/new")] {
            let stranger = world.create(stranger);
            assert_eq!(inherited(&world, stranger.clone()), 0);
            world.remove(&stranger);
            world.wait(10);
        }

        let again = world.create(spec);
        assert_eq!(world.places(&again), ["n2"]);
        assert_eq!(inherited(&world, again), 1);
    }
}

#[test]
fn redis_stays_with_its_data_while_its_host_replies() {
    let spec = without_mounts(program("db", "redis-server"));
    let (mut world, db) = World::with_anonymous(spec, ProgramKind::MemoryStore);
    world.cluster.silent.push(id("n2"));
    world.cluster.stalled.push(id("n2"));
    world.wait(60);
    assert_eq!(world.places(&db), NOWHERE);

    world.cluster.stalled.clear();
    world.wait(16);
    assert_eq!(world.places(&db), ["n1"]);
}
