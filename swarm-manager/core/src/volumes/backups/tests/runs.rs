//! Runs, their failures, and the secret that turns them on.

use super::*;

#[test]
fn a_run_saves_each_group_then_the_state_and_prunes_last() {
    let (mut world, _) = World::with(with_log());
    world.create_secret(secret("offsite")).unwrap();
    let expected = "Open Prepare[data, wal1x] Save@n2[data, wal1x] SaveState Prune Prune";
    assert_eq!(world.work(), expected);
    assert_eq!(
        world.backups().last_success,
        Some(world.backups().run.round_started)
    );
    world.wait(10);
    assert_eq!(world.work(), "");
    world.cluster.set_clock(86_400);
    world.run();
    assert_eq!(world.work(), expected.replace("Prepare[data, wal1x] ", ""));
}

#[test]
fn a_home_gets_the_keys_of_its_group_and_never_the_password() {
    let (world, _) = World::backed_up(database("db", ""));
    let call = |job| {
        call_for(&world.cluster.store, &job, |_, name| {
            format!("key of {name}")
        })
        .unwrap()
    };
    let volumes = [("data".into(), world.volume().id.clone())].into();
    let save = call(BackupJob::Save {
        run: 1,
        volumes,
        max_freeze: core::time::Duration::ZERO,
    });
    assert_eq!(save.store.password, "");
    assert_eq!(save.keys, [("data".into(), "key of data".into())].into());
    assert!(!format!("{save:?}").contains("key of"));
    assert_eq!(
        call(BackupJob::List {
            volume: "data".into()
        })
        .store
        .password,
        "hunter2"
    );
}

#[test]
fn a_failed_group_blocks_nothing_is_not_pruned_and_is_repeated_alone() {
    let (mut world, _) = World::backed_up(database("db", ""));
    let mut other = service_spec("other", 1);
    other.task.container.mounts.push(mount("files"));
    constrain(&mut other, "n3");
    world.create(other);
    let (before, success) = (
        world.volume().snapshot().cloned(),
        world.backups().last_success,
    );
    for (fault, retry) in [
        (
            BackupFault::Other,
            "Open Save@n2[data] SaveState Prune Prune",
        ),
        (
            BackupFault::NoAccess,
            "Open Prepare[data] Save@n2[data] SaveState Prune Prune",
        ),
        (BackupFault::Skipped, ""),
    ] {
        let done = world.run_with(false, |job, it| {
            if job == "Save@n2[data]" {
                *it = failure(fault);
            }
        });
        assert!(
            done.ends_with("Save@n3[files] SaveState Prune Prune"),
            "{done}"
        );
        assert_eq!(
            world.problems(),
            ["data: the last backup lacks it: it broke"]
        );
        if fault == BackupFault::Other {
            assert_eq!(
                (
                    world.volume().snapshot().cloned(),
                    world.backups().last_success
                ),
                (before.clone(), success)
            );
        }
        world.wait(6);
        assert_eq!(world.work(), retry);
        assert_eq!(world.problems().is_empty(), !retry.is_empty());
    }
}

#[test]
fn nothing_freezes_for_a_closed_store_and_nothing_is_pruned_without_a_new_state() {
    let (mut world, _) = World::backed_up(database("db", ""));
    for (failing, expected, problem) in [
        ("Open", "Open", ": the last backup has failed: it broke"),
        (
            "SaveState",
            "Open Save@n2[data] SaveState",
            ": the last backup lacks its state: it broke",
        ),
    ] {
        let done = world.run_with(false, |job, it| {
            if job == failing {
                *it = failure(BackupFault::Other);
            }
        });
        assert_eq!(
            (done.as_str(), world.problems()),
            (expected, Vec::from([problem.into()]))
        );
    }
    world.wait(6);
    assert_eq!(world.work(), "Open SaveState Prune Prune");
}

#[test]
fn a_lost_home_ends_its_job_and_a_late_outcome_counts_for_nothing() {
    let (mut world, _) = World::backed_up(database("db", "keep"));
    let before = world.volume().snapshot().cloned();
    world
        .request(&BackupChange::Run { is_forced: false })
        .unwrap();
    world.conclude(&jobs(&world.cluster.store)[0], &BackupOutcome::default());
    let save = jobs(&world.cluster.store).remove(0);
    world.cluster.change_leader();
    assert_eq!(jobs(&world.cluster.store), core::slice::from_ref(&save));
    world.lose("n2");
    let outcome = world.succeed(&save);
    world.conclude(&save, &outcome);
    assert_eq!(world.work(), "SaveState Prune");
    assert_eq!(world.volume().snapshot().cloned(), before);
    assert!(
        world.problems()[0].ends_with("is down"),
        "{:?}",
        world.problems()
    );
}

#[test]
fn a_volume_that_has_shrunk_is_saved_and_its_group_is_not_pruned_until_the_operator_agrees() {
    let (mut world, _) = World::backed_up(with_log());
    let wiped = |job: &str, it: &mut BackupOutcome| {
        if job.starts_with("Save@") {
            it.snapshots[0].bytes = 0;
        }
    };
    for _ in 0..2 {
        assert!(
            world
                .run_with(false, wiped)
                .ends_with("SaveState Check Prune")
        );
        assert!(world.problems()[0].contains("has shrunk from 1073741824 to 0 bytes"));
        assert_eq!(world.volume().snapshot().unwrap().bytes, 0);
    }
    assert!(
        world
            .run_with(true, wiped)
            .ends_with("SaveState Prune Prune")
    );
    assert_eq!(world.problems(), [""; 0]);
}

#[test]
fn a_damaged_part_is_read_again_until_it_is_whole() {
    let (mut world, _) = World::backed_up(database("db", ""));
    world.cluster.set_clock(86_400);
    world.run();
    let checks = |world: &World| world.volume().backup.as_ref().unwrap().checks;
    world.work_with(|_, it| {
        it.pruned
            .iter_mut()
            .for_each(|it| it.error = "damaged".into());
    });
    assert_eq!((checks(&world), world.problems().len()), (1, 2));
    world.wait(6);
    assert_eq!(world.work(), "Open SaveState Prune Prune");
    assert_eq!((checks(&world), world.problems().len()), (2, 0));
}

#[test]
fn every_writable_mount_is_saved_or_listed_and_an_opt_out_outlasts_its_service() {
    let mut spec = database("db", "");
    spec.annotations
        .labels
        .insert(OPT_OUT.into(), "none".into());
    for source in ["/srv", "/run/x"] {
        let kind = MountKind::Bind(BindMount {
            source: source.into(),
            ..BindMount::default()
        });
        spec.task.container.mounts.push(Mount {
            target: source.into(),
            read_only: false,
            kind,
        });
    }
    let (mut world, db) = World::backed_up(spec);
    let mut spread = service_spec("web", 2);
    spread.task.container.mounts.push(mount("uploads"));
    world.create(spread);
    let report = world.report();
    let reasons: Vec<&str> = report
        .uncovered
        .iter()
        .map(|it| it.reason.as_str())
        .collect();
    assert_eq!(
        reasons[..2],
        [
            "volume data has swarm.volume.backup=none",
            "a bind mount of /srv"
        ]
    );
    assert!(reasons.len() == 3 && reasons[2].starts_with("volume uploads has another copy on"));
    world.remove(&db);
    assert!(!world.run_with(false, |_, _| {}).contains("data"));
}

#[test]
fn a_volume_that_replicas_only_read_is_listed_unless_its_writers_copy_is_saved() {
    let (mut world, _) = World::backed_up(database("db", ""));
    let mut readers = service_spec("web", 2);
    for name in ["site", "data"] {
        readers.task.container.mounts.push(Mount {
            target: format!("/{name}"),
            read_only: true,
            ..mount(name)
        });
    }
    world.create(readers);

    let uncovered = world.report().uncovered;
    assert!(!uncovered.is_empty());
    for mount in uncovered {
        assert!(
            mount.reason.starts_with("volume site has no home"),
            "{mount:?}"
        );
    }
}

#[test]
fn the_anonymous_volume_of_a_database_is_saved_like_a_named_one() {
    let (mut world, _) = World::backed_up(database("db", ""));
    let cache = world.create(service_spec("cache", 1));
    world.report_anonymous(&cache, swarm_model::types::ProgramKind::MemoryStore);

    let name = format!("{:064x}", 1);
    assert!(world.run_with(false, |_, _| {}).contains(&name));
    assert_eq!(world.report().uncovered, []);
}

#[test]
fn the_secret_is_refused_if_it_is_faulty_a_second_one_or_mounted() {
    let mut world = World::new();
    let with = |name: &str, value: &str| {
        let mut spec = secret("offsite");
        spec.annotations.labels.insert(name.into(), value.into());
        spec
    };
    let command = b"RESTIC_PASSWORD_COMMAND=id".to_vec().into();
    for (spec, expected) in [
        (with(SCHEDULE, ""), "is not a schedule"),
        (with(SCHEDULE, "@every 1s"), "at most once a minute"),
        (with(KEEP, "0d"), "above zero"),
        (
            FileSpec {
                data: command,
                ..secret("offsite")
            },
            "RESTIC_PASSWORD_COMMAND is not supported",
        ),
        (
            FileSpec {
                is_template: true,
                ..secret("offsite")
            },
            "without a template",
        ),
    ] {
        let refusal = world.create_secret(spec).unwrap_err().message;
        assert!(refusal.contains(expected), "{refusal}");
    }
    let refusal = world
        .request(&BackupChange::Run { is_forced: false })
        .unwrap_err();
    assert!(refusal.message.contains("are off"));
    let mut service = service_spec("thief", 1);
    service
        .task
        .container
        .secrets
        .push(world.create_secret(secret("offsite")).unwrap());
    assert!(
        world
            .cluster
            .create(service)
            .unwrap_err()
            .message
            .contains("cannot mount")
    );
    assert!(
        world
            .create_secret(secret("other"))
            .unwrap_err()
            .message
            .contains("already")
    );
}

#[test]
fn only_new_content_must_be_readable_by_a_shell() {
    let spaced = FileSpec {
        data: b"RESTIC_REPOSITORY=/store\nRESTIC_PASSWORD=two words"
            .to_vec()
            .into(),
        ..secret("offsite")
    };
    let refusal = World::new().create_secret(spaced.clone()).unwrap_err();
    assert!(refusal.message.contains("line 2"), "{refusal}");

    let (mut world, _) = World::backed_up(database("db", ""));
    let Cluster {
        store, now, rng, ..
    } = &mut world.cluster;
    let rotated = control::rotate_file(store, FileKind::Secret, "offsite", &spaced.data, *now, rng);
    assert_eq!(rotated.unwrap_err(), refusal);

    world.lose_all_hosts();
    world.relabel(&[(SCHEDULE, "@hourly")]).unwrap();
}

#[test]
fn the_secret_is_removed_only_after_the_backups_are_turned_off() {
    let (mut world, _) = World::backed_up(database("db", ""));
    let remove = |world: &World| {
        let Cluster { store, now, .. } = &world.cluster;
        let file = store.file_by_name(FileKind::Secret, "offsite").unwrap();
        control::remove_file(store, file.kind, &file.id, *now)
    };

    let refusal = remove(&world).unwrap_err().message;
    assert!(
        refusal.contains("secret update --label-rm swarm.backup.schedule offsite"),
        "{refusal}"
    );

    world.relabel(&[]).unwrap();
    world.cluster.commit(remove(&world).unwrap());
    world.cluster.set_clock(2 * 86_400);
    world.run();
    assert_eq!(world.work(), "");
    assert_eq!(world.problems(), [""; 0]);
}

#[test]
fn a_store_that_refuses_deletions_is_counted_and_reported_until_all_snapshots_are_kept() {
    let (mut world, _) = World::backed_up(database("db", ""));

    world.run_with(false, |_, outcome| {
        for pruned in &mut outcome.pruned {
            pruned.error = "refused".into();
            pruned.count = 5;
        }
    });
    assert_eq!(world.volume().backup.as_ref().unwrap().count, 5);
    assert_eq!(world.problems().len(), 2);

    let keep_all = [(SCHEDULE, "@daily"), (KEEP, "all")];
    world.relabel(&keep_all).unwrap();
    assert!(
        world
            .run_with(false, |_, _| {})
            .ends_with("SaveState Check Check")
    );
    assert_eq!(world.problems(), [""; 0]);
}

#[test]
fn vanished_snapshots_are_reported_until_that_is_accepted_and_expired_ones_are_not() {
    let (mut world, _) = World::backed_up(database("db", ""));
    let run_finding = |world: &mut World, is_forced, first_run: fn(u64) -> u64| {
        let last = world.backups().run.number;
        world.run_with(is_forced, |_, outcome| {
            for pruned in &mut outcome.pruned {
                (pruned.count, pruned.first_run) = (1, first_run(last));
            }
        });
        world.problems()
    };

    for _ in 0..2 {
        assert_eq!(run_finding(&mut world, false, |last| last), [""; 0]);
    }
    let lost = run_finding(&mut world, false, |last| last + 1);
    assert!(
        lost[0].ends_with(
            "have vanished from the store: it has only new ones of the state and 1 more"
        ),
        "{lost:?}"
    );
    assert!(world.report().rows[1].message.contains("have vanished"));

    assert_eq!(run_finding(&mut world, false, |last| last), lost);
    assert_eq!(run_finding(&mut world, true, |last| last), [""; 0]);
}

#[test]
fn a_recovered_swarm_counts_the_run_that_has_saved_its_state() {
    let (mut world, _) = World::backed_up(database("db", ""));
    world.run_with(false, |_, outcome| {
        outcome
            .pruned
            .iter_mut()
            .for_each(|pruned| pruned.count = 2);
    });
    world.wait(100);
    world
        .request(&BackupChange::Run { is_forced: false })
        .unwrap();
    let started = world.backups().run.round_started;
    while world.backups().run.phase != BackupPhase::State {
        let due = jobs(&world.cluster.store).remove(0);
        let outcome = world.succeed(&due);
        world.conclude(&due, &outcome);
    }

    world.lose_all_hosts();
    let report = world.report();
    assert_eq!(report.last_success, Some(started));
    assert_eq!(report.rows.len(), 2);
    for row in report.rows {
        assert_eq!((row.count, row.latest >= Some(started)), (3, true));
    }
}

#[test]
fn all_snapshots_are_kept_only_once_every_manager_knows_that_value() {
    let (mut world, _) = World::backed_up(database("db", ""));
    let Cluster { store, now, .. } = &world.cluster;
    let mut cluster = store.cluster().unwrap().clone();
    cluster.feature_level = swarm_model::floor::FLOOR;
    let mut draft = swarm_model::store::Draft::new(store, *now);
    draft.put_cluster(cluster);
    let lowered = draft.into_transaction();
    world.cluster.commit(lowered);

    let refusal = world
        .relabel(&[(SCHEDULE, "@daily"), (KEEP, "all")])
        .unwrap_err();

    assert!(refusal.message.contains("needs version 0.7.0"), "{refusal}");
}

#[test]
fn a_secret_carries_key_files_only_once_every_node_can_use_them() {
    let mut world = World::new();
    let with = |line: &str| FileSpec {
        data: [FILE, b"\n", line.as_bytes()].concat().into(),
        ..secret("offsite")
    };
    world.cluster.edit_node("n2", |node| {
        node.description.as_mut().unwrap().feature_level = swarm_model::floor::FLOOR;
    });

    let refusal = world
        .create_secret(with("RESTIC_CACERT_DATA='a\nb'"))
        .unwrap_err();
    assert!(refusal.message.contains("n2 is older"), "{refusal}");

    world
        .create_secret(with("RESTIC_CACERT=/etc/ca.pem"))
        .unwrap();
    let expected = "/etc/ca.pem (RESTIC_CACERT_DATA can carry it)";
    assert_eq!(world.report().host_files, [expected]);
}
