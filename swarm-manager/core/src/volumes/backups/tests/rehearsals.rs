//! A restored swarm beside the one that made the backup, and a real recovery in its place.

use core::time::Duration;

use swarm_model::{
    labels::ingress_address::ADDRESS,
    store::Draft,
    types::{AddressHolder, AddressReport},
};

use super::*;

impl World {
    /// Restores the present state on the new manager n4, as `restore FILE` does.
    fn restore_file(&mut self) {
        let cluster = &mut self.cluster;
        cluster.silent = ["n1", "n2", "n3"].map(id).into();
        let new = new_node("n4", Role::Manager);
        cluster.commit(control::restore(&cluster.store, new, cluster.now).unwrap());
        cluster.leader = Leader::new(cluster.uptime, None);
        cluster.register("n4");
        self.wait(10);
    }

    fn rejoin(&mut self, name: &str) {
        self.cluster.silent.retain(|node| *node != id(name));
        self.cluster.register(name);
    }

    fn add_cron_job(&mut self) -> ServiceId {
        let mut job = service_spec("job", 1);
        job.mode = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        };
        let labels = &mut job.annotations.labels;
        labels.insert(cron::SCHEDULE.into(), "* * * * *".into());
        self.create(job)
    }

    /// Gives the swarm an ingress address that n2 holds. Every other node could take it.
    fn add_ingress_address(&mut self) {
        let mut draft = Draft::new(&self.cluster.store, self.cluster.now);
        let mut cluster = draft.cluster().unwrap().clone();
        let labels = &mut cluster.spec.annotations.labels;
        labels.insert(ADDRESS.into(), "192.0.2.10".into());
        draft.put_cluster(cluster);
        self.cluster.commit(draft.into_transaction());
        self.report_link("n2");
    }

    fn report_link(&mut self, name: &str) {
        let report = AddressReport {
            address: "192.0.2.10".parse().unwrap(),
            is_on_link: true,
            ..AddressReport::default()
        };
        self.cluster.edit_node(name, |node| {
            node.description.as_mut().unwrap().findings.ingress = Vec::from([report.clone()]);
        });
        self.run();
    }

    fn holder(&self) -> &AddressHolder {
        &self.cluster.store.cluster().unwrap().holders[0]
    }

    fn incarnation_of_calls(&self) -> u64 {
        let volume = "data".into();
        let call = call_for(&self.cluster.store, &BackupJob::List { volume }, |_, _| {
            String::new()
        });
        call.unwrap().incarnation
    }
}

#[test]
fn a_restore_from_a_file_is_held_until_a_former_node_rejoins_or_the_operator_finishes_it() {
    let releases: [fn(&mut World); 2] = [
        |world| world.rejoin("n3"),
        |world| world.request(&BackupChange::Finish).unwrap(),
    ];
    for release in releases {
        let (mut world, _) = World::backed_up(database("db", ""));
        world.add_ingress_address();
        let job = world.add_cron_job();
        world.restore_file();
        world.report_link("n4");
        let joined = new_node("n5", Role::Worker);
        let Cluster { store, now, .. } = &world.cluster;
        world
            .cluster
            .commit(control::add_node(store, joined, *now).unwrap());
        world.cluster.register("n5");
        world.wait(120);

        assert_eq!(world.holder().rank(&id("n4")), None);
        assert_eq!(world.cluster.store.tasks_of_service(&job).count(), 0);
        let refused = world.request(&BackupChange::Run { is_forced: true });
        assert!(refused.unwrap_err().message.contains("restore --finish"));
        assert_eq!(world.work(), "");
        assert!(world.problems()[0].contains("are off since the restore"));

        release(&mut world);
        world.wait(60);
        assert!(world.holder().rank(&id("n4")).is_some());
        assert_ne!(world.cluster.store.tasks_of_service(&job).count(), 0);
        assert!(world.work().starts_with("Open"));
        world.request(&BackupChange::Finish).unwrap();
    }
}

#[test]
fn the_single_writer_of_a_share_waits_for_the_end_of_the_hold() {
    let mut world = World::new();
    let db = world.create(crate::volumes::tests::on_share(database("db", "")));
    world.restore_file();
    world.wait(400);
    assert_eq!(world.errors(&db), ["waiting for `restore --finish`"]);

    world.request(&BackupChange::Finish).unwrap();
    world.wait(10);
    assert_eq!(world.places(&db), ["n4"]);
}

#[test]
fn a_volume_that_binds_a_directory_is_held_only_if_that_was_on_a_network_file_system() {
    for has_network_binds in [true, false] {
        let mut spec = database("db", "");
        let MountKind::Volume(volume) = &mut spec.task.container.mounts[0].kind else {
            unreachable!()
        };
        let options = [("type", "none"), ("o", "bind"), ("device", "/mnt/db")];
        volume.options = options
            .map(|(key, value)| (key.into(), value.into()))
            .into();

        let (mut world, db) = World::with(spec);
        let task = world.cluster.running(&db)[0].clone();
        let container = swarm_model::types::ContainerStatus {
            has_network_binds,
            ..Default::default()
        };
        world.report_container(&task, container);

        world.restore_file();
        world.wait(swarm_model::requests::REJOIN_GRACE.as_secs() + 400);
        let errors = world.errors(&db);
        let is_held = errors == ["waiting for `restore --finish`"];
        assert_eq!(is_held, has_network_binds, "{errors:?}");
    }
}

#[test]
fn a_former_holder_that_rejoins_has_the_address_all_along() {
    let (mut world, _) = World::with(database("db", ""));
    world.add_ingress_address();
    let before = world.holder().clone();
    assert_eq!(before.node, id("n2"));

    world.restore_file();
    assert_eq!(*world.holder(), before);
    world.rejoin("n2");
    world.report_link("n2");
    assert_eq!(world.problems(), [""; 0]);
    assert_eq!(world.holder().node, id("n2"));
}

#[test]
fn a_swarm_with_nothing_to_hold_needs_no_further_step_after_its_restore() {
    let (mut world, _) = World::with(database("db", ""));
    world.request(&BackupChange::Finish).unwrap_err();
    world.restore_file();
    assert_eq!(world.problems(), [""; 0]);

    world.create_secret(secret("offsite")).unwrap();
    assert!(world.work().starts_with("Open"));
    assert_ne!(world.incarnation_of_calls(), 0);
}

#[test]
fn a_survivor_ends_the_hold_of_a_recovery_only_once_the_volumes_are_back() {
    let (mut world, _) = World::backed_up(database("db", ""));
    world.lose_all_hosts();
    world.rejoin("n3");
    world.wait(5);
    assert!(world.backups().recovery.is_some());

    world.request(&BackupChange::Resume).unwrap();
    world.wait(5);
    assert!(world.backups().recovery.is_some());
    assert!(world.work().starts_with("Fetch"));
    assert_eq!(world.backups().recovery, None);
}

#[test]
fn turning_the_backups_off_and_on_does_not_end_their_hold() {
    let (mut world, _) = World::backed_up(database("db", ""));
    world.restore_file();
    world.relabel(&[]).unwrap();
    world.relabel(&[(SCHEDULE, "@daily")]).unwrap();
    assert_eq!(world.work(), "");
}

#[test]
fn a_store_with_a_rival_gets_nothing_until_the_operator_takes_it_over() {
    let (mut world, _) = World::backed_up(database("db", ""));
    assert_eq!(world.incarnation_of_calls(), 0);
    world.restore_file();
    let restored = world.incarnation_of_calls();
    assert!(restored > world.backups().run.number);

    world.request(&BackupChange::Finish).unwrap();
    let refuse = |_: &str, outcome: &mut BackupOutcome| *outcome = failure(BackupFault::Rival);
    assert_eq!(world.work_with(refuse), "Open");
    assert_eq!(world.run_with(false, refuse), "Open");
    assert_eq!(world.incarnation_of_calls(), restored);

    assert!(world.run_with(true, |_, _| {}).contains("SaveState"));
    let taken_over = world.incarnation_of_calls();
    assert!(taken_over > restored && !world.backups().run.is_forced);
    world.run_with(true, |_, _| {});
    assert_eq!(world.incarnation_of_calls(), taken_over);
}

#[test]
fn the_snapshots_of_a_successor_are_reported_for_a_week_and_end_no_backups() {
    let (mut world, _) = World::backed_up(database("db", ""));
    let written = world.cluster.now;
    let find_successor = |_: &str, outcome: &mut BackupOutcome| {
        for pruned in &mut outcome.pruned {
            pruned.successor = Some(written);
        }
    };

    world.run_with(false, find_successor);
    assert_eq!(world.backups().run.failures, 0);
    assert!(world.problems()[0].contains("a restored copy of this swarm has written"));

    world.cluster.now = written + Duration::from_hours(7 * 24);
    world.run_with(false, find_successor);
    assert_eq!(world.problems(), [""; 0]);
}
