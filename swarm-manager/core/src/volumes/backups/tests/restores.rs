//! The restore of a volume, and the recovery of a swarm.

use super::*;

#[test]
fn a_restore_replaces_data_only_with_force_and_once_it_is_whole() {
    let (mut world, db) = World::backed_up(with_log());
    let state = |world: &World| {
        (
            world.volume().id.clone(),
            world.cluster.running(&db)[0].id.clone(),
        )
    };
    let before = state(&world);
    assert!(
        world
            .restore("", false)
            .unwrap_err()
            .message
            .contains("--force")
    );
    world.restore("old", false).unwrap();
    assert_eq!(world.work(), "Find Fetch@n2[data]");
    assert_eq!(world.cluster.store.volume("old").unwrap().node, id("n2"));
    assert!(
        world
            .restore("old", false)
            .unwrap_err()
            .message
            .contains("old has data")
    );
    world.restore("", true).unwrap();
    world.work_with(|job, it| {
        if job != "Find" {
            *it = failure(BackupFault::Other);
        }
    });
    world.wait(10);
    assert_eq!(state(&world), before);
    world.restore("", true).unwrap();
    assert_eq!(world.work(), "Find Fetch@n2[data, wal1x]");
    world.wait(10);
    let after = state(&world);
    assert!(after.0 != before.0 && after.1 != before.1);
    assert_eq!(
        world.disk("n2").copy.clone().unwrap().stamp.unwrap().id,
        after.0
    );
    world.wait(10);
    assert_eq!(state(&world), after);
}

#[test]
fn a_recovered_swarm_starts_nothing_early_nothing_empty_and_no_cron_job_or_run() {
    let (mut world, db) = World::backed_up(with_log());
    let mut cache = service_spec("cache", 1);
    cache.task.container.mounts.push(mount("keys"));
    let (cache, web) = (world.create(cache), world.create(service_spec("web", 1)));
    let mut job = service_spec("job", 1);
    job.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    job.annotations
        .labels
        .insert(cron::SCHEDULE.into(), "* * * * *".into());
    let job = world.create(job);
    world.lose_all_hosts();
    assert_eq!(
        (world.work(), world.new_places(&web)),
        (String::new(), Vec::new())
    );
    assert_eq!(world.errors(&web), ["waiting for `restore --resume`"]);
    world.request(&BackupChange::Finish).unwrap_err();
    world.request(&BackupChange::Resume).unwrap();
    assert_eq!(
        (world.new_places(&web), world.new_places(&db)),
        (Vec::from(["n4".into()]), Vec::new())
    );
    assert_eq!(world.work(), "Fetch@n4[data, wal1x]");
    world.wait(120);
    assert_eq!(
        (world.new_places(&db), world.errors(&db)),
        (Vec::from(["n4".into()]), Vec::from([String::new()]))
    );
    assert!(world.errors(&cache)[0].contains("volume adopt --empty keys NODE"));
    assert_eq!(world.cluster.store.tasks_of_service(&job).count(), 0);
    assert_eq!(world.backups().run.phase, BackupPhase::Idle);
    assert!(world.problems()[0].contains("cron jobs, the ingress address and backups are off"));
    let run = world.request(&BackupChange::Run { is_forced: true });
    assert!(run.unwrap_err().message.contains("restore --finish"));
    world.request(&BackupChange::Finish).unwrap();
    world.wait(60);
    assert_ne!(world.cluster.store.tasks_of_service(&job).count(), 0);
    assert_eq!(world.new_places(&cache), [""; 0]);
    assert!(
        world
            .work()
            .starts_with("Open Save@n4[data, wal1x] SaveState")
    );
}

#[test]
fn a_copy_that_has_survived_wins_over_its_snapshot() {
    let (mut world, db) = World::backed_up(database("db", ""));
    let data = world.volume().id.clone();
    world.lose_all_hosts();
    world.cluster.register("n2");
    world.wait(5);
    world.request(&BackupChange::Resume).unwrap();
    world.wait(10);
    assert_eq!(world.work(), "Open Save@n2[data] SaveState Prune Prune");
    assert_eq!(world.places(&db), ["n2"]);
    assert_eq!((&world.volume().id, &*world.volume().lost_on), (&data, ""));
}

#[test]
fn a_restore_in_place_lasts_until_the_task_with_the_earlier_data_has_stopped() {
    let (mut world, _) = World::backed_up(database("db", ""));
    world.restore("", true).unwrap();
    let due = jobs(&world.cluster.store).remove(0);
    let found = world.succeed(&due);
    world.conclude(&due, &found);
    let due = jobs(&world.cluster.store).remove(0);
    let fetched = world.succeed(&due);
    let Cluster {
        store, now, rng, ..
    } = &mut world.cluster;
    let commit = control::take_backup_outcome(store, &due, &fetched, *now, rng);
    world.cluster.commit(commit);
    assert!(!world.backups().restores[0].is_pending());
    assert!(world.report().restores[0].is_pending());
    world.wait(10);
    assert!(!world.report().restores[0].is_pending());
}

#[test]
fn a_copy_that_a_drain_has_left_is_listed_also_after_a_recovery_and_no_saved_one_is() {
    let (mut world, db) = World::backed_up(database("db", "none"));
    let mut other = service_spec("other", 1);
    other.task.container.mounts.push(mount("files"));
    world.create(other);
    world.set("n2", Availability::Drain);
    world.wait(10);
    let home = world.places(&db).remove(0);
    world.run_with(false, |_, _| {});
    let expected = [format!(
        "volume data has another copy on n2 than that on {home}"
    )];
    let reasons = |world: &World| -> Vec<String> {
        let all = world.report().uncovered.into_iter();
        all.map(|it| it.reason).collect()
    };
    assert_eq!(reasons(&world), expected);
    world.lose_all_hosts();
    assert_eq!(reasons(&world), expected);
}
