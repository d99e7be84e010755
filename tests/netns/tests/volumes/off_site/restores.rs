//! Runs, their lists, and the restores of single volumes.

use std::os::unix::fs::{FileExt as _, MetadataExt as _, chown};

use swarm_tests_netns::object_store::KEYS;

use super::*;

#[test]
fn yesterdays_data_comes_back_beside_todays_or_in_its_place() {
    let (swarm, store) = backed_up(
        0,
        "--mount=src=log,dst=/log --mount=type=bind,src=/srv,dst=/srv",
    );
    let (manager, log) = (swarm.manager(), volumes_dir(&swarm, 2).join("log/_data"));
    chown(&log, Some(70), Some(71)).unwrap();
    fs::write(log.join("entry"), "old").unwrap();
    fs::write(log.join("zeros"), vec![0; 1 << 20]).unwrap();
    back_up(&swarm);
    let times = swarm.run("backup ls --format={{.Time}} data").unwrap();
    let yesterday = times.lines().next().unwrap();
    write_rows(&swarm, "12");
    fs::write(log.join("entry"), "new").unwrap();
    back_up(&swarm);
    let listed = swarm
        .run("backup ls --format={{.Kind}},{{.Name}},{{.Node}}")
        .unwrap();
    assert_eq!(
        listed,
        "state,,\nvolume,data,host2\nvolume,log,host2\nuncovered,db:/srv,\n"
    );
    assert_age_is_shown(manager);
    write_rows(&swarm, "123");

    let task = swarm.until_tasks(1).unwrap();
    swarm
        .run(&format!("volume restore --at={yesterday} --as=old data"))
        .unwrap();
    assert_eq!(
        fs::read(volumes_dir(&swarm, 2).join("old/_data/rows")).unwrap(),
        b"1"
    );
    for (line, expected) in [
        ("volume restore data", "--force"),
        ("volume restore --as=old data", "old has data"),
        (
            "volume restore --at=24h --as=older data",
            "the oldest snapshot of volume data",
        ),
        ("volume restore --at=yesterday data", "neither a time"),
        ("volume restore unknown", "no snapshot of volume unknown"),
    ] {
        let refused = refusal(manager, line);
        assert!(refused.contains(expected), "{refused}");
    }
    assert_eq!(
        (swarm.tasks().unwrap(), rows_on(&swarm, 2)),
        (task.clone(), "123".to_owned())
    );

    swarm
        .run(&format!("volume restore --force --at={yesterday} data"))
        .unwrap();
    assert!(!swarm.tasks().unwrap_or_default().contains(&task[0]));
    let is_replaced = || swarm.tasks().is_ok_and(|it| it.len() == 1 && it != task);
    wait::until_true("a new task", CONVERGE_TIMEOUT, is_replaced).unwrap();
    assert_eq!(rows_on(&swarm, 2), "1");
    assert_eq!(fs::read(log.join("entry")).unwrap(), b"old");
    assert_eq!(
        fs::metadata(&log).map(|it| (it.uid(), it.gid())).unwrap(),
        (70, 71)
    );
    let aside = run(
        swarm.lab.host(2),
        "volume ls --quiet --filter=name=data.aside",
    )
    .unwrap();
    assert_eq!(
        fs::read(volumes_dir(&swarm, 2).join(aside.trim()).join("_data/rows")).unwrap(),
        b"123"
    );

    assert_manual_restores_without_us(&store);
    let printed = swarm.run("backup run").and_then(|_| swarm.run("backup ls"));
    assert!(!printed.unwrap().contains("shrunk"));
    assert_keys_are_nowhere(&swarm, &store);
}

#[test]
fn a_sparse_file_is_restored_with_its_holes() {
    let swarm = add_database(swarm_beside(2, 0), "");
    let original = data_dir(&swarm, 2).join("disk");
    let file = fs::File::create(&original).unwrap();
    for offset in (0..32 << 20).step_by(256 << 10) {
        file.write_all_at(&[1; 4096], offset).unwrap();
    }
    turn_on_with_directory(&swarm, &swarm.lab.directory().join("store"));

    swarm.run("volume restore --as=copy data").unwrap();

    let restored = volumes_dir(&swarm, 2).join("copy/_data/disk");
    let bytes = fs::metadata(&restored).unwrap().blocks() * 512;
    assert!(bytes < 1 << 20, "{bytes}");
    assert!(fs::read(restored).unwrap() == fs::read(original).unwrap());
}

fn assert_manual_restores_without_us(store: &ObjectStore) {
    let manual = include_str!("../../../../../docs/operate/off-site-backups.md");
    let script = manual
        .split("```sh\n")
        .last()
        .unwrap()
        .split("```")
        .next()
        .unwrap();
    store
        .shell(&script.replace("volume-shop", "volume-data"))
        .unwrap();
    assert_eq!(store.shell("cat old/_data/rows").unwrap(), "12");
}

fn assert_age_is_shown(manager: &Host) {
    until_status(manager, "Backups:    the last one is");
    let scrape = || swarm_testkit::http::get(METRICS.parse()?, "/metrics");
    let scraped = manager.netns().run(scrape).unwrap();
    assert!(scraped.contains("\nswarm_backup_age_seconds "), "{scraped}");
    let last = &api::get(manager, "/swarm.v1/backups").unwrap()["LastSuccess"];
    let for_page = &api::get(manager, "/swarm.v1/problems").unwrap()["LastBackup"];
    assert!(last.is_string() && for_page == last, "{for_page}");
}

fn assert_keys_are_nowhere(swarm: &Swarm, store: &ObjectStore) {
    let bundle = swarm.lab.directory().join("bundle.tar.gz");
    swarm
        .run(&format!("status --bundle={}", bundle.display()))
        .unwrap();
    let (worker, [password, key]) = (swarm.lab.host(2), KEYS);
    let places = [worker.state_dir(), worker.log(), swarm.manager().log()]
        .map(|it| it.display().to_string());
    let search = format!(
        "gzip -dc bundle.tar.gz >bundle; grep -rlsF -D skip -e '{password}' -e '{key}' bundle {} || true",
        places.join(" ")
    );
    assert_eq!(store.shell(&search).unwrap(), "");
}

#[test]
fn old_snapshots_are_pruned_past_a_stale_lock_unless_the_volume_has_shrunk() {
    let (swarm, store) = backed_up(0, "");
    let plant = r"
        export RESTIC_REPOSITORY=$RESTIC_REPOSITORY/volume-data
        restic backup backup.env
        for minute in 1 2; do
            restic backup --tag run=$minute,group=data,time=$((1700000000 + minute * 60))000000000 backup.env
        done
        mkfifo input; restic backup --stdin <>input >/dev/null 2>&1 &
        timeout 30 sh -c 'until restic list locks --no-lock | grep -q .; do :; done'
        kill -9 $!; wait $! || true";
    store.shell(plant).unwrap();
    let old = || {
        swarm
            .run("backup ls data")
            .unwrap()
            .matches(" 2023-11-")
            .count()
    };
    write_rows(&swarm, "");
    back_up(&swarm);
    until_status(swarm.manager(), "has shrunk from 1 to 0 bytes");
    assert_eq!((old(), stored_rows(&store, "latest")), (2, String::new()));
    swarm.run("backup run --force").unwrap();
    assert_eq!(old(), 1);
    until_status(swarm.manager(), "No problems");
    let foreign = "restic -r $RESTIC_REPOSITORY/volume-data snapshots --tag '' --json";
    assert!(store.shell(foreign).unwrap().contains("backup.env"));

    swarm.run("service rm db").unwrap();
    let remove = || run(swarm.lab.host(2), "volume rm data");
    wait::until("the volume's removal", CONVERGE_TIMEOUT, remove).unwrap();
    until_prints(swarm.manager(), "backup ls", "removed");
    back_up(&swarm);
    assert!(!volumes_dir(&swarm, 2).join(".backup/data").exists());
    swarm.run("volume restore data").unwrap();
}
