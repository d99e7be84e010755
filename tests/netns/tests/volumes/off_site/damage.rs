//! Snapshots that are incomplete or unreadable. No restore takes or skips one silently.

use std::os::unix::{
    fs::{FileExt as _, PermissionsExt as _, chown, symlink},
    net::UnixListener,
};

use swarm_testkit::lab::find_binary;

use super::*;

/// Gives host2 a restic whose next upload cannot read other users' files, as it could not read a bad
/// sector. Later uploads fail at once, so that no retry adds a snapshot.
fn restrict_restic(swarm: &mut Swarm) {
    let restic = find_binary("restic-new").unwrap();
    let script = format!(
        r#"#!/bin/sh
        [ $1 = backup ] || exec {0} "$@"
        mkdir $0.used || exit 1
        exec setpriv --bounding-set -dac_override,-dac_read_search {0} "$@""#,
        restic.display()
    );
    let wrapper = swarm.lab.directory().join("restricted-restic");
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();

    let host = swarm.lab.host_mut(2);
    host.set_variable("SWARM_RESTIC_PATH", &wrapper.to_string_lossy());
    host.kill_agent().unwrap();
    host.spawn_agent().unwrap();
    swarm.until_tasks(1).unwrap();
}

/// The files of a volume on host2, each with its content.
fn files_of(swarm: &Swarm, volume: &str) -> Vec<String> {
    let directory = volumes_dir(swarm, 2).join(volume).join("_data");
    let describe = |name: &str| {
        let content = fs::read_to_string(directory.join(name)).ok()?;
        Some(format!("{name}={content}"))
    };
    ["rows", "table"].into_iter().filter_map(describe).collect()
}

#[test]
fn an_incomplete_snapshot_is_restored_only_for_a_rescue() {
    let (mut swarm, store) = backed_up(0, "");
    let (data, table) = (data_dir(&swarm, 2), data_dir(&swarm, 2).join("table"));
    fs::write(&table, "1").unwrap();
    chown(&table, Some(99), None).unwrap();
    fs::set_permissions(&table, fs::Permissions::from_mode(0o600)).unwrap();
    // Ordinary files that restic stores in its own way must not fail the comparison.
    fs::write(data.join("db-wal"), "journal").unwrap();
    fs::write(data.join("first"), "odd").unwrap();
    fs::hard_link(data.join("first"), data.join("second")).unwrap();
    symlink("rows", data.join("link")).unwrap();
    let sparse = fs::File::create(data.join("sparse")).unwrap();
    sparse.set_len(1 << 20).unwrap();
    UnixListener::bind(data.join("s")).unwrap();
    back_up(&swarm);

    restrict_restic(&mut swarm);
    write_rows(&swarm, "2");
    let refused = refusal(swarm.manager(), "backup run");
    assert!(refused.contains("permission denied"), "{refused}");
    let listed = swarm
        .run("backup ls --format={{.Files}},{{.Time}} data")
        .unwrap();
    let latest = listed.lines().next().unwrap();
    let time = latest.strip_prefix("incomplete,").unwrap();

    swarm.run("volume restore --as=whole data").unwrap();
    assert_eq!(files_of(&swarm, "whole"), ["rows=1", "table=1"]);
    let in_place = format!("volume restore --force --at={time} data");
    assert!(refusal(swarm.manager(), &in_place).contains("is incomplete"));
    let rescue = format!("volume restore --as=rescued --at={time} data");
    swarm.run(&rescue).unwrap();
    assert_eq!(files_of(&swarm, "rescued"), ["rows=2"]);

    // Release 0.6.0 has left such snapshots without the tag.
    let untag = "restic -r $RESTIC_REPOSITORY/volume-data tag --retry-lock 30s --remove partial";
    store.shell(untag).unwrap();
    let refused = refusal(swarm.manager(), "volume restore --force data");
    assert!(refused.contains("is incomplete: it has"), "{refused}");
    assert_eq!(files_of(&swarm, "data"), ["rows=2", "table=1"]);
}

/// Overwrites four bytes of the latest snapshot file of a repository, and returns its name.
fn damage_latest(repository: &Path) -> String {
    let files = fs::read_dir(repository.join("snapshots")).unwrap();
    let latest = files
        .map(Result::unwrap)
        .max_by_key(|file| file.metadata().unwrap().modified().unwrap())
        .unwrap();

    let file = fs::File::options().write(true).open(latest.path()).unwrap();
    file.write_all_at(b"XXXX", 40).unwrap();
    latest.file_name().into_string().unwrap()
}

/// Runs a restore that has to stop at a file, and then with the flag that its refusal names.
fn restore_past(host: &Host, command: &str, file: &str) {
    let refused = refusal(host, command);
    assert!(refused.contains(file), "{refused}");

    let flag = refused.split('`').nth(1).unwrap();
    run(host, &format!("{command} {flag}")).unwrap();
}

#[test]
fn a_damaged_snapshot_stops_a_restore_and_the_named_flag_takes_the_one_before() {
    let swarm = add_database(swarm_beside(2, 1), "");
    let store = swarm.lab.directory().join("store");
    let file = turn_on_with_directory(&swarm, &store);
    write_rows(&swarm, "2");
    swarm.run("network create --driver=overlay later").unwrap();
    back_up(&swarm);

    let of_volume = damage_latest(&store.join("volume-data"));
    let of_state = damage_latest(&store.join("state"));
    fs::remove_dir_all(swarm.manager().state_dir().join("restic-cache")).unwrap();

    restore_past(swarm.manager(), "volume restore data --as=old", &of_volume);
    assert_eq!(files_of(&swarm, "old"), ["rows=1"]);

    let new = swarm.lab.host(3);
    let recover = format!(
        "restore --advertise-addr={} --from={}",
        new.ip(),
        file.display()
    );
    restore_past(new, &recover, &of_state);
    assert_eq!(run(new, "service ls --format={{.Name}}").unwrap(), "db\n");
    assert!(!run(new, "network ls").unwrap().contains("later"));
}

#[test]
fn backups_go_on_in_an_emptied_store_and_status_says_that_the_history_is_gone() {
    let swarm = add_database(swarm_beside(2, 0), "");
    let store = swarm.lab.directory().join("store");
    turn_on_with_directory(&swarm, &store);
    back_up(&swarm);
    until_status(swarm.manager(), "No problems");

    for repository in ["state", "volume-data"] {
        fs::remove_dir_all(store.join(repository)).unwrap();
    }
    refusal(swarm.manager(), "backup run");
    back_up(&swarm);
    until_status(swarm.manager(), "only new ones of the state and 1 more");

    swarm.run("backup run --force").unwrap();
    until_status(swarm.manager(), "No problems");
}
