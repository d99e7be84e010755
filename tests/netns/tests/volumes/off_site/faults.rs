//! Killed processes, and stores that fail. None of them costs a complete snapshot or stops a task.

use std::process::{Command, Stdio};

use anyhow::Context as _;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{lab::Disk, processes};
use swarm_tests_netns::{
    object_store::{KEYS, variables},
    run_with_stdin,
};

use super::*;

fn request_run(swarm: &Swarm) {
    let mut client = swarm.manager().swarm_command();
    let mut client = client
        .args(["backup", "run"])
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let has_begun = |it: serde_json::Value| it["Phase"] != "idle";
    let begun = || api::get(swarm.manager(), "/swarm.v1/backups").is_ok_and(has_begun);
    wait::until_true("a run", CONVERGE_TIMEOUT, begun).unwrap();
    client.kill().and_then(|()| client.wait()).unwrap();
}

/// Waits until the agent of a host has a restic with this command, and returns that process.
fn until_restic(host: &Host, command: &str) -> Pid {
    wait::until(command, 2 * CONVERGE_TIMEOUT, || {
        let agent = host.agent_pid().unwrap().cast_signed();
        let is_it = |it: &processes::Row| {
            it.parent == agent && it.arguments.get(1).is_some_and(|it| it == command)
        };
        let found = processes::table()?
            .into_iter()
            .find(is_it)
            .context("no such process")?;
        assert!(
            KEYS.iter()
                .all(|key| !found.arguments.concat().contains(key)),
            "{found:?}"
        );
        Ok(Pid::from_raw(found.pid))
    })
    .unwrap()
}

fn restart_agent(swarm: &mut Swarm, host: usize) {
    swarm.lab.host_mut(host).kill_agent().unwrap();
    swarm.lab.host_mut(host).spawn_agent().unwrap();
}

fn set_store(swarm: &Swarm, variables: &str) {
    let words = ["secret", "update", "offsite", "-"];
    assert!(
        run_with_stdin(swarm.manager().swarm_command(), &words, variables)
            .unwrap()
            .status
            .success()
    );
}

/// Waits for the end of the round, with its retries.
fn until_complete(swarm: &Swarm, before: &serde_json::Value) {
    wait::until("a complete backup", 4 * CONVERGE_TIMEOUT, || {
        let now = api::get(swarm.manager(), "/swarm.v1/backups")?;
        ensure!(
            now["LastSuccess"] != before["LastSuccess"] && now["Phase"] == "idle",
            "{now}"
        );
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_run_is_repeated_after_a_kill_of_restic_an_agent_or_the_manager() {
    let (mut swarm, store) = backed_up(0, "");
    let task = swarm.until_tasks(1).unwrap();
    let cases = [
        (1, "snapshots", "agent"),
        (2, "backup", "restic"),
        (2, "backup", "agent"),
        (2, "backup", "manager"),
        (1, "backup", "restic"),
        (1, "backup", "manager"),
    ];
    for (number, (host, command, victim)) in cases.into_iter().enumerate() {
        write_rows(&swarm, &number.to_string());
        write_ballast(&swarm, 16);
        let before = api::get(swarm.manager(), "/swarm.v1/backups").unwrap();
        request_run(&swarm);
        let restic = until_restic(swarm.lab.host(host), command);
        match victim {
            "agent" => restart_agent(&mut swarm, host),
            "restic" => {
                kill(restic, Signal::SIGKILL).unwrap();
                until_status(swarm.manager(), "restic backup has failed: signal: 9");
            }
            _ => kill(
                Pid::from_raw(swarm.manager().manager_pid().unwrap()),
                Signal::SIGKILL,
            )
            .unwrap(),
        }
        until_complete(&swarm, &before);
        assert_eq!(stored_rows(&store, "latest"), number.to_string());
        assert!(kill(restic, None).is_err(), "restic has outlived its job");
    }
    store
        .shell("restic -r $RESTIC_REPOSITORY/volume-data check --no-lock --read-data")
        .unwrap();

    write_rows(&swarm, "present");
    let mut client = swarm.manager().swarm_command();
    let client = client
        .args(["volume", "restore", "--force", "data"])
        .stderr(Stdio::piped());
    let client = client.spawn().unwrap();
    until_restic(swarm.lab.host(2), "restore");
    restart_agent(&mut swarm, 2);
    let printed = String::from_utf8(client.wait_with_output().unwrap().stderr).unwrap();
    assert!(printed.contains("nothing was replaced"), "{printed}");
    assert_eq!(
        (swarm.until_tasks(1).unwrap(), rows_on(&swarm, 2)),
        (task.clone(), "present".to_owned())
    );
    swarm.run("service exec db busybox true").unwrap();
}

#[test]
fn a_store_that_hangs_is_full_or_is_damaged_and_a_wrong_password_are_named() {
    let (swarm, store) = backed_up(0, "");
    let (manager, task) = (swarm.manager(), swarm.until_tasks(1).unwrap());
    let before = api::get(manager, "/swarm.v1/backups").unwrap();
    store.set_hung(true).unwrap();
    request_run(&swarm);
    until_status(manager, "the store has not replied for");
    store.set_hung(false).unwrap();
    until_complete(&swarm, &before);

    let file = fs::read_to_string(&store.file).unwrap();
    set_store(&swarm, &file.replace("horse", "mouse"));
    until_status(manager, "wrong password for repository state");
    assert_eq!(stored_rows(&store, "latest"), "1");

    let share = swarm.lab.directory().join("unmounted/shop");
    set_store(&swarm, &variables(&share.display().to_string()));
    until_status(manager, "is not a directory on this node");
    assert!(!share.exists());

    let disk = Disk::at(&swarm.lab.directory().join("small"), 32).unwrap();
    set_store(&swarm, &variables(&disk.path().display().to_string()));
    back_up(&swarm);
    write_ballast(&swarm, 40);
    request_run(&swarm);
    until_status(manager, "no space left on device");
    fs::remove_file(data_dir(&swarm, 2).join("ballast")).unwrap();
    set_store(
        &swarm,
        &format!("{}\n", variables(&disk.path().display().to_string())),
    );
    write_rows(&swarm, "present");
    swarm.run("volume restore --as=whole data").unwrap();

    let mut damage = Command::new("find");
    damage.arg(disk.path().join("volume-data/data"));
    damage.args("-type f -exec shred --force --iterations=1 --size=64 {} ;".split(' '));
    swarm_testkit::netns::run(&mut damage).unwrap();
    fs::remove_dir_all(swarm.lab.host(2).state_dir().join("restic-cache")).unwrap();
    let refused = refusal(manager, "volume restore --force data");
    assert!(refused.contains("nothing was replaced"), "{refused}");
    assert_eq!(
        (swarm.tasks().unwrap(), rows_on(&swarm, 2)),
        (task, "present".to_owned())
    );
}

#[test]
fn a_share_that_hangs_is_reported_and_holds_up_no_other_store() {
    let swarm = swarm_beside(1, 0);
    let [share, healthy] = ["share", "healthy"].map(|name| swarm.lab.directory().join(name));
    let store = |path: &Path| variables(&path.display().to_string());
    turn_on_with_directory(&swarm, &healthy);
    fs::create_dir(&share).unwrap();
    let _hung = frozen::Freezing::mount(share.clone(), frozen::INIT);

    set_store(&swarm, &store(&share.join("store")));
    until_status(swarm.manager(), "its file system has not responded");

    request_run(&swarm);
    set_store(&swarm, &store(&healthy));
    back_up(&swarm);
}

#[test]
fn a_group_without_time_room_or_restic_is_skipped_and_the_rest_is_saved() {
    let mut lab = lab_with_restic(&Plan::from_environment(2).unwrap()).unwrap();
    let _disk = Disk::at(&lab.host(2).state_dir().join("containers/volumes"), 1024).unwrap();
    lab.host_mut(2).set_variable("SWARM_RESTIC_PATH", "restic");
    let mut swarm = add_database(Swarm::on(lab).unwrap(), "");
    swarm
        .start("other", 1, "--mount=src=files,dst=/files")
        .unwrap();
    until_home(&swarm, "files", 1, "ready");
    let store = ObjectStore::start(&swarm.lab).unwrap();
    swarm
        .run(&format!("{TURN_ON} {}", store.file.display()))
        .unwrap();
    let assert_skipped = |swarm: &Swarm, reason: &str| {
        let count = || swarm.run("backup ls files").unwrap().lines().count();
        let (before, refused) = (count(), refusal(swarm.manager(), "backup run"));
        assert!(
            refused.contains(reason) && !refused.contains("volume files") && count() > before,
            "{refused}"
        );
        until_status(swarm.manager(), reason);
    };
    assert_skipped(&swarm, "is too old: install restic 0.17 or later");
    let checked = swarm
        .lab
        .host(2)
        .agent_command(&["check"])
        .output()
        .unwrap()
        .stdout;
    assert!(String::from_utf8_lossy(&checked).contains("is too old"));
    swarm
        .lab
        .host_mut(2)
        .set_variable("SWARM_RESTIC_PATH", "restic-new");
    restart_agent(&mut swarm, 2);
    let task = swarm.until_tasks(2).unwrap();

    swarm
        .run("service update --detach --label-add=swarm.volume.max-freeze=1us db")
        .unwrap();
    assert_skipped(&swarm, "swarm.volume.max-freeze allows");
    swarm.run("service rollback --detach db").unwrap();
    let ballast = data_dir(&swarm, 2).join("ballast");
    swarm
        .lab
        .host(2)
        .exec("fallocate", &["-l", "450M", &ballast.to_string_lossy()])
        .unwrap();
    assert_skipped(&swarm, "less than 15 % of the disk free");
    assert!(!volumes_dir(&swarm, 2).join(".backup/data").exists());
    swarm
        .lab
        .host(2)
        .exec("truncate", &["-s", "350M", &ballast.to_string_lossy()])
        .unwrap();
    back_up(&swarm);
    assert_eq!(swarm.tasks().unwrap(), task);
}
