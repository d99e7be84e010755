//! Off-site backups, with restic and an S3 server.

mod append_only;
mod damage;
mod faults;
mod key_files;
mod read_only;
mod recovery;
mod rehearsals;
mod releases;
mod restores;

use std::path::{Path, PathBuf};

use swarm_testkit::lab::Plan;
use swarm_tests_netns::object_store::{ObjectStore, lab_with_restic, variables};

use super::*;

const TURN_ON: &str = "secret create --label=swarm.backup.schedule=@yearly offsite";
const METRICS: &str = "127.0.0.1:9323";

/// A swarm of some hosts with one manager. The further hosts have agents, and are in no swarm.
fn swarm_beside(members: usize, others: usize) -> Swarm {
    let plan = Plan::from_environment(members + others).unwrap();
    let mut lab = lab_with_restic(&plan).unwrap();
    lab.host_mut(1).set_variable("SWARM_METRICS_ADDR", METRICS);
    let swarm = Swarm::on(lab).unwrap();
    for host in &swarm.lab.hosts()[members..] {
        run(host, "swarm leave").unwrap();
        swarm
            .run(&format!("node rm --force {}", host.name()))
            .unwrap();
    }
    swarm
}

/// The service `db` on host2, whose first backup is complete.
fn backed_up(others: usize, flags: &str) -> (Swarm, ObjectStore) {
    let swarm = add_database(swarm_beside(2, others), flags);
    let store = ObjectStore::start(&swarm.lab).unwrap();
    swarm
        .run(&format!("{TURN_ON} {}", store.file.display()))
        .unwrap();
    back_up(&swarm);
    (swarm, store)
}

/// Turns backups on with a new directory as their store, and returns the secret's file.
fn turn_on_with_directory(swarm: &Swarm, store: &Path) -> PathBuf {
    let file = swarm.lab.directory().join("backup.env");
    fs::create_dir(store).unwrap();
    fs::write(&file, variables(&store.display().to_string())).unwrap();

    swarm.run(&format!("{TURN_ON} {}", file.display())).unwrap();
    back_up(swarm);
    file
}

fn back_up(swarm: &Swarm) {
    let printed = swarm.run("backup run").unwrap();
    assert!(printed.contains("The backup is complete."), "{printed}");
}

fn write_rows(swarm: &Swarm, text: &str) {
    fs::write(data_dir(swarm, 2).join("rows"), text).unwrap();
}

/// Waits until `status` has a text.
fn until_status(host: &Host, wanted: &str) {
    wait::until(wanted, 3 * CONVERGE_TIMEOUT, || {
        let printed = String::from_utf8(host.swarm_command().arg("status").output()?.stdout)?;
        ensure!(printed.contains(wanted), "{printed}");
        Ok(())
    })
    .unwrap();
}

/// The file `rows` of a snapshot, as plain restic reads it.
fn stored_rows(store: &ObjectStore, snapshot: &str) -> String {
    let dump =
        format!("restic -r $RESTIC_REPOSITORY/volume-data dump --no-lock {snapshot} /_data/rows");
    store.shell(&dump).unwrap()
}

/// A file that does not compress.
fn write_ballast(swarm: &Swarm, mebibytes: u64) {
    let mut random = std::io::Read::take(fs::File::open("/dev/urandom").unwrap(), mebibytes << 20);
    let mut file = fs::File::create(data_dir(swarm, 2).join("ballast")).unwrap();
    std::io::copy(&mut random, &mut file).unwrap();
}

#[test]
fn a_sleeping_service_gets_its_standby_copies_and_backups_without_waking() {
    let flags = "--label=swarm.sleep.after=10s --publish=8080:80 \
        --label=swarm.volume.policy=keep --label=swarm.volume.standby=@yearly";
    let (swarm, store) = backed_up(0, flags);
    let replicas = "service ls --format={{.Replicas}}";
    until_prints(swarm.manager(), replicas, "0/0 (asleep)");
    let before = api::get(swarm.manager(), "/services/db").unwrap();
    write_rows(&swarm, "2");
    back_up(&swarm);
    assert_eq!(stored_rows(&store, "latest"), "2");
    swarm.run("volume sync data").unwrap();
    until_status(swarm.manager(), "No problems");
    let after = api::get(swarm.manager(), "/services/db").unwrap();
    assert_eq!(after["SleepStatus"], before["SleepStatus"]);

    swarm.run("volume adopt --force data host1").unwrap();
    until_home(&swarm, "data", 1, "ready");
    assert_eq!(swarm.run("service exec db cat /data/rows").unwrap(), "2");
}

#[test]
fn a_clean_up_of_secrets_leaves_the_backups_on_and_the_named_command_ends_them() {
    let (swarm, _store) = backed_up(0, "");
    let manager = swarm.manager();

    let refused = refusal(manager, "secret rm offsite");
    back_up(&swarm);

    let command = refused.split('`').nth(1).unwrap();
    let arguments = command.strip_prefix("swarm-manager ").unwrap();
    assert!(refusal(manager, &format!("{arguments} -")).contains("either a file"));
    swarm.run(arguments).unwrap();
    assert!(refusal(manager, "backup run").contains("are off"));
    swarm.run("secret rm offsite").unwrap();
}
