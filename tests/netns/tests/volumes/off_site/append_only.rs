//! A store that refuses to delete snapshots.

use std::process::Command;

use swarm_testkit::{
    lab::{Disk, find_binary},
    netns,
};
use swarm_tests_netns::object_store::KEYS;

use super::*;

/// Sets or clears the attribute with which not even root can delete a file.
fn set_immutable(file: &Path, is_immutable: bool) {
    let mode = if is_immutable { "+i" } else { "-i" };
    netns::run(
        Command::new(find_binary("chattr").unwrap())
            .arg(mode)
            .arg(file),
    )
    .unwrap();
}

/// Adds a snapshot of some minute in 2023, and returns its file.
fn plant_old_snapshot(repository: &Path, minute: u64) -> PathBuf {
    let seconds = 1_700_000_000 + 60 * minute;
    let tags = format!("--tag=run={minute},group=data,time={seconds}000000000");
    let mut restic = Command::new(find_binary("restic-new").unwrap());
    restic.env("RESTIC_PASSWORD", KEYS[0]);
    restic.env("RESTIC_REPOSITORY", repository);
    restic.args(["backup", "--no-cache", "--json", "--quiet", &tags]);

    let printed = netns::run(restic.arg(repository.join("config"))).unwrap();
    let summary: serde_json::Value = serde_json::from_str(&printed).unwrap();
    let id = summary["snapshot_id"].as_str().unwrap();
    repository.join("snapshots").join(id)
}

#[test]
fn a_store_that_refuses_deletions_is_counted_and_reported_until_the_named_label_is_set() {
    let swarm = add_database(swarm_beside(2, 0), "");
    let disk = Disk::at(&swarm.lab.directory().join("disk"), 32).unwrap();
    let store = disk.path().join("store");
    turn_on_with_directory(&swarm, &store);
    let repository = store.join("volume-data");
    let expired = plant_old_snapshot(&repository, 1);
    set_immutable(&expired, true);
    plant_old_snapshot(&repository, 2);

    back_up(&swarm);

    let advice = "secret update --label-add swarm.backup.keep=all";
    until_status(swarm.manager(), advice);
    let stored = fs::read_dir(repository.join("snapshots")).unwrap().count();
    let listed = swarm
        .run("backup ls --format={{.Name}},{{.Snapshots}}")
        .unwrap();
    assert!(listed.contains(&format!("data,{stored}\n")), "{listed}");

    swarm.run(&format!("{advice} offsite")).unwrap();
    // A retry of the earlier run has ended once this one has.
    back_up(&swarm);
    until_status(swarm.manager(), "No problems");

    set_immutable(&expired, false);
    back_up(&swarm);
    assert!(expired.exists());
}
