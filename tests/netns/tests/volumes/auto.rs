//! Volumes without a label: they move with their tasks, and small ones fail over.

use std::process::Command;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::netns;

use super::*;

const LIST: &str = "volume ls --all-nodes --format={{.Name}}:{{.Home}}:{{.Policy}}:{{.Copies}}";

fn with_default_heartbeats() -> Swarm {
    add_database(Swarm::up_with_defaults(2, 1).unwrap(), "")
}

/// Waits until a host has a standby copy in which `rows` has this text, and the leader knows it.
fn until_copied(swarm: &Swarm, host: usize, rows: &str) {
    let written = fs::metadata(data_dir(swarm, 3 - host).join("rows")).unwrap();
    let written = jiff::Timestamp::try_from(written.modified().unwrap()).unwrap();

    wait::until(rows, CONVERGE_TIMEOUT, || {
        let standby = &api::get(swarm.manager(), "/swarm.v1/volumes/data")?["Standby"];
        let frozen_at: jiff::Timestamp = standby["FrozenAt"].as_str().unwrap_or("").parse()?;
        let is_current = standby["Node"] == format!("host{host}") && frozen_at > written;
        ensure!(is_current, "{standby}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn without_a_label_a_drain_moves_the_data_and_no_prune_takes_it() {
    let swarm = with_database("");
    let mut drain = swarm.manager().swarm_command();
    let drain = drain.args(["node", "update", "--availability=drain", "host2"]);
    let warning = String::from_utf8(drain.output().unwrap().stderr).unwrap();
    assert!(
        warning.starts_with("volume data moves to a node"),
        "{warning}"
    );
    assert_eq!(rows_on(&swarm, 1), "1");
    until_prints(swarm.manager(), LIST, "data:host1:auto:");

    swarm.run("service scale --detach db=0").unwrap();
    let is_unused = || swarm.run("ps -aq").is_ok_and(|listed| listed.is_empty());
    wait::until_true("no container", CONVERGE_TIMEOUT, is_unused).unwrap();
    swarm.run("volume prune --all --force").unwrap();
    swarm.run("service scale --detach db=1").unwrap();
    assert_eq!(rows_on(&swarm, 1), "1");
}

#[test]
fn no_prune_takes_the_volume_of_a_global_service_whose_task_has_ended() {
    let swarm = Swarm::up(1).unwrap();
    let flags = format!("--mode=global --restart-condition=none {MOUNT}");
    let task = swarm.start("agent", 1, &flags).unwrap();
    let pid = Pid::from_raw(task.pid.try_into().unwrap());
    kill(pid, Signal::SIGKILL).unwrap();

    let prune = |left: &str| {
        wait::until("the prunes", CONVERGE_TIMEOUT, || {
            swarm.run("container prune --force")?;
            ensure!(swarm.run("ps -aq")?.is_empty(), "a container is left");
            swarm.run("volume prune --all --force")?;
            let listed = swarm.run("volume ls -q")?;
            ensure!(listed == left, "{listed:?}");
            Ok(())
        })
        .unwrap();
    };
    prune("data\n");
    swarm.run("service rm agent").unwrap();
    prune("");
}

#[test]
fn a_small_volume_fails_over_with_its_data_and_later_writes_are_set_aside() {
    let swarm = with_default_heartbeats();
    let rows = data_dir(&swarm, 2).join("rows");
    until_copied(&swarm, 1, "1");
    fs::write(&rows, "12").unwrap();
    until_copied(&swarm, 1, "12");

    swarm.lab.partition(&[1], &[2]).unwrap();
    fs::write(&rows, "123").unwrap();
    until_down(&swarm, 2);
    until_home(&swarm, "data", 1, "ready");
    swarm.lab.heal().unwrap();
    assert_eq!(rows_on(&swarm, 1), "12");

    assert_eq!(standby::rows_aside(&swarm, 2), ["123"]);
    until_prints_problem(&swarm, "which host2 keeps in a volume");
}

#[test]
fn a_host_that_shuts_down_leaves_its_last_writes_in_the_standby_copy() {
    let mut swarm = with_default_heartbeats();
    until_copied(&swarm, 1, "1");

    fs::write(data_dir(&swarm, 2).join("rows"), "12").unwrap();
    let home = swarm.lab.host_mut(2);
    netns::run(&mut home.agent_command(&["shutdown"])).unwrap();
    home.end_agent().unwrap();

    until_home(&swarm, "data", 1, "ready");
    assert_eq!(rows_on(&swarm, 1), "12");
}

#[test]
fn a_large_volume_waits_for_its_node_until_the_command_that_status_gives() {
    let swarm = with_default_heartbeats();
    let ballast = data_dir(&swarm, 2).join("ballast");
    fs::write(ballast, vec![1; 20 << 20]).unwrap();
    let has_no_copy = || {
        let volume = api::get(swarm.manager(), "/swarm.v1/volumes/data");
        volume.is_ok_and(|volume| volume["Standby"].is_null())
    };
    wait::until_true("no copy", CONVERGE_TIMEOUT, has_no_copy).unwrap();

    swarm.lab.partition(&[1], &[2]).unwrap();
    until_down(&swarm, 2);
    let command = "volume adopt --empty data host1";
    until_prints_problem(&swarm, command);
    until_prints(swarm.manager(), "service ps db", "Pending");

    swarm.run(command).unwrap();
    swarm.lab.heal().unwrap();
    assert_eq!(rows_on(&swarm, 1), "");

    // The host's own data is still there to return to.
    let former = swarm.lab.host(2);
    let stamp = volumes_dir(&swarm, 2).join("data/home.json");
    let is_marked = || {
        fs::read_to_string(&stamp)
            .unwrap()
            .contains(r#""is_replaced":true"#)
    };
    wait::until_true("the mark", CONVERGE_TIMEOUT, is_marked).unwrap();
    run(former, "container prune --force").unwrap();
    run(former, "volume prune --all --force").unwrap();
    swarm.run("volume adopt data host2").unwrap();
    assert_eq!(rows_on(&swarm, 2), "1");
}

#[test]
fn a_host_with_an_old_disk_image_gets_no_task_and_spoils_no_standby_copy() {
    let mut swarm = with_default_heartbeats();
    until_copied(&swarm, 1, "1");
    let (volume, image) = (
        volumes_dir(&swarm, 2).join("data"),
        swarm.lab.directory().join("image"),
    );
    netns::run(Command::new("cp").arg("-a").arg(&volume).arg(&image)).unwrap();
    swarm.run("service update --force --quiet db").unwrap();
    fs::write(data_dir(&swarm, 2).join("rows"), "12").unwrap();
    until_copied(&swarm, 1, "12");

    let task = swarm.until_tasks(1).unwrap().remove(0);
    swarm.lab.host_mut(2).kill_agent().unwrap();
    kill(Pid::from_raw(task.pid.try_into().unwrap()), Signal::SIGKILL).unwrap();
    fs::remove_dir_all(&volume).unwrap();
    fs::rename(&image, &volume).unwrap();
    swarm.lab.host_mut(2).spawn_agent().unwrap();

    until_prints_problem(&swarm, "host2 has an older state of its data");
    until_prints(swarm.manager(), "service ps db", "Pending");
    assert_eq!(swarm.tasks().unwrap(), []);
    let command = "volume adopt data host1";
    until_prints_problem(&swarm, command);
    swarm.run(command).unwrap();
    assert_eq!(rows_on(&swarm, 1), "12");
}
