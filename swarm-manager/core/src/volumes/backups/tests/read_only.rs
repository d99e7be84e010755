//! A volume that replicas only read.

use super::*;

fn readers() -> ServiceSpec {
    let mut spec = service_spec("web", 3);
    spec.task.container.mounts.push(Mount {
        read_only: true,
        ..mount("site")
    });
    spec
}

/// Only the copies on these nodes have files.
fn filled_on(nodes: &[&str]) -> impl Fn(&str, &mut BackupOutcome) {
    |job, outcome| {
        if job.starts_with("SaveReadOnly") && !nodes.iter().any(|node| job.contains(node)) {
            outcome.snapshots.clear();
        }
    }
}

impl World {
    /// `web` runs on every node, and the copy on n2 is saved.
    fn with_saved_site() -> (Self, ServiceId) {
        let mut world = Self::new();
        let web = world.create(readers());
        world.create_secret(secret("offsite")).unwrap();
        assert_eq!(
            world.work_with(filled_on(&["n2", "n3"])),
            "Open Prepare[site] SaveReadOnly@n1[site] SaveReadOnly@n2[site] SaveState Prune Prune"
        );
        (world, web)
    }
}

#[test]
fn one_copy_with_files_is_saved_without_a_home_and_the_others_are_listed() {
    let (mut world, web) = World::with_saved_site();
    assert_eq!(world.cluster.store.volume("site"), None);
    assert_eq!(world.places(&web), ["n1", "n2", "n3"]);
    assert_eq!(world.problems(), [""; 0]);

    let report = world.report();
    let [_state, site] = &report.rows[..] else {
        panic!("{report:?}");
    };
    assert!(site.latest.is_some() && site.node == "n2", "{site:?}");
    let reasons: Vec<_> = report
        .uncovered
        .into_iter()
        .map(|mount| mount.reason)
        .collect();
    let other = |node| format!("volume site has another copy on {node} than that on n2");
    assert_eq!(reasons, ["n1", "n3"].map(other));

    let next = world.run_with(false, |_, _| {});
    assert_eq!(next, "Open SaveReadOnly@n2[site] SaveState Prune Prune");
}

#[test]
fn a_volume_without_files_fails_a_run_only_if_it_had_some() {
    let (mut world, _) = World::with_saved_site();
    world.run_with(false, filled_on(&[]));
    assert!(world.problems()[0].contains("no node that is up has its files"));

    for is_forced in [true, false] {
        assert!(
            world
                .run_with(is_forced, filled_on(&[]))
                .ends_with("SaveState Prune")
        );
        assert_eq!(world.problems(), [""; 0]);
    }
}

#[test]
fn a_failed_upload_is_reported_and_repeated() {
    let (mut world, _) = World::with_saved_site();
    world.run_with(false, |job, outcome| {
        if job.starts_with("SaveReadOnly") {
            *outcome = failure(BackupFault::NoAccess);
        }
    });
    assert_eq!(
        world.problems(),
        ["site: the last backup lacks it: it broke"]
    );

    world.wait(6);
    assert!(
        world
            .work()
            .starts_with("Open Prepare[site] SaveReadOnly@n2[site]")
    );
    assert_eq!(world.problems(), [""; 0]);
}

#[test]
fn no_copy_is_saved_for_readers_that_opt_out_or_beside_a_global_writer() {
    let mut opted_out = readers();
    let labels = &mut opted_out.annotations.labels;
    labels.insert(OPT_OUT.into(), "none".into());
    let mut writer = service_spec("writer", 1);
    writer.mode = ServiceMode::Global;
    writer.task.container.mounts.push(mount("site"));

    for services in [Vec::from([opted_out]), Vec::from([readers(), writer])] {
        let mut world = World::new();
        for spec in services {
            world.create(spec);
        }
        world.create_secret(secret("offsite")).unwrap();
        assert_eq!(world.work(), "Open SaveState Prune");
        assert!(!world.report().uncovered.is_empty());
    }
}

#[test]
fn a_recovery_fetches_the_copy_before_its_readers_start_and_says_that_one_node_has_it() {
    let (mut world, web) = World::with_saved_site();
    world.lose_all_hosts();
    assert!(
        world.report().rows[1]
            .message
            .starts_with("only one node gets it")
    );

    world.request(&BackupChange::Resume).unwrap();
    world.wait(10);
    assert_eq!(world.new_places(&web), [""; 0]);
    assert_eq!(world.work(), "Fetch@n4[site]");
    world.wait(120);
    assert_eq!(world.new_places(&web), ["n4"; 3]);
}
