//! Standby copies: their promotion, what holds a cycle back, and the end of a freeze.

use std::process::Command;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::*;

pub(super) const STANDBY: &str =
    "--label=swarm.volume.policy=keep --label=swarm.volume.standby=@yearly";

/// The file `rows` of each volume that the host has set aside, once there is one.
pub(super) fn rows_aside(swarm: &Swarm, host: usize) -> Vec<String> {
    until_prints(swarm.lab.host(host), "volume ls", "data.aside-");
    run(swarm.lab.host(host), "volume prune --all --force").unwrap();
    let names = run(
        swarm.lab.host(host),
        "volume ls --quiet --filter=name=aside",
    )
    .unwrap();
    let rows = |name| fs::read_to_string(volumes_dir(swarm, host).join(name).join("_data/rows"));
    names.lines().map(|name| rows(name).unwrap()).collect()
}

#[test]
fn a_promoted_copy_has_the_last_cycle_and_the_newer_data_is_set_aside() {
    let swarm = with_database(STANDBY);
    let (manager, rows) = (swarm.manager(), data_dir(&swarm, 2).join("rows"));
    let journal = rows.with_file_name("rows-wal");
    fs::write(&journal, vec![1; 1 << 20]).unwrap();
    swarm.run("volume sync data").unwrap();
    fs::remove_file(journal).unwrap();
    for text in ["12", "123"] {
        fs::write(&rows, text).unwrap();
        assert!(
            swarm
                .run("volume sync data")
                .unwrap()
                .contains("is copied to host1")
        );
    }
    until_prints(manager, "volume ls --all-nodes", "host1 (standby, ");
    assert_eq!(swarm.run("volume ls --quiet").unwrap(), "");
    swarm.run("volume prune --all --force").unwrap();
    fs::write(&rows, "").unwrap();
    let held = refusal(manager, "volume sync data");
    assert!(held.contains("has shrunk from 3 to 0 bytes"), "{held}");
    swarm.run("volume create data").unwrap();
    let refused = refusal(manager, "volume adopt data host1");
    assert!(
        refused.contains("s old") && refused.contains("add --force"),
        "{refused}"
    );
    swarm.run("volume rm data").unwrap();
    swarm.run("volume adopt --force data host1").unwrap();
    assert_eq!(rows_on(&swarm, 1), "123");
    assert_eq!(rows_aside(&swarm, 2), [""]);
    swarm.run("volume sync data").unwrap();
    fs::write(data_dir(&swarm, 1).join("rows"), "").unwrap();
    swarm.run("volume sync --force data").unwrap();
    fs::write(data_dir(&swarm, 1).join("rows"), "5").unwrap();
    swarm.run("volume move data host2").unwrap();
    swarm.run("volume sync data").unwrap();
    swarm
        .run("service update --detach --label-rm=swarm.volume.standby db")
        .unwrap();
    assert_eq!(rows_aside(&swarm, 1), ["5"]);
}

#[test]
fn a_copy_that_was_set_aside_becomes_the_data_again() {
    let swarm = with_database(STANDBY);
    swarm.run("volume sync data").unwrap();
    swarm
        .run("service update --detach --label-rm=swarm.volume.standby db")
        .unwrap();
    assert_eq!(rows_aside(&swarm, 1), ["1"]);
    let aside = swarm.run("volume ls --quiet --filter=name=aside").unwrap();
    let (aside, image) = (aside.trim(), swarm.lab.web_image());
    let manual = include_str!("../../../../docs/run/standby.md");
    let script = manual.split("sh -c '").nth(1).unwrap().split('\'').next();
    let run = format!("run --rm -v {aside}:/from -v data:/to {image} busybox sh -c");
    let mut copy = swarm.manager().swarm_command();
    copy.args(run.split(' ')).args(script);
    assert!(copy.status().unwrap().success());
    assert_eq!(
        copy.status().unwrap().code(),
        Some(1),
        "it has mixed two copies"
    );
    swarm.run("volume adopt data host1").unwrap();
    assert_eq!(rows_on(&swarm, 1), "1");
}

#[test]
fn a_cycle_without_time_or_room_is_skipped_with_its_reason_and_the_service_runs_on() {
    let mut swarm = with_database(STANDBY);
    let (task, metrics) = (swarm.until_tasks(1).unwrap()[0].pid, "127.0.0.1:9323");
    let host = swarm.lab.host_mut(1);
    host.end_agent().unwrap();
    host.set_variable("SWARM_METRICS_ADDR", metrics);
    host.spawn_agent().unwrap();
    wait::until("a cycle", CONVERGE_TIMEOUT, || {
        swarm.run("volume sync data")
    })
    .unwrap();
    let scrape = || swarm_testkit::http::get(metrics.parse()?, "/metrics");
    let scraped = swarm.manager().netns().run(scrape).unwrap();
    assert!(scraped.contains("swarm_volume_standby_age_seconds{volume=\"data\"}"));
    let assert_skipped = |reason: &str| {
        let refused = refusal(swarm.manager(), "volume sync data");
        let problems = api::get(swarm.manager(), "/swarm.v1/problems")
            .unwrap()
            .to_string();
        assert!(
            refused.contains(reason) && problems.contains(reason),
            "{refused} {problems}"
        );
    };
    swarm
        .run("service update --detach --label-add=swarm.volume.max-freeze=1us db")
        .unwrap();
    assert_skipped("swarm.volume.max-freeze allows");
    swarm.run("service rollback --detach db").unwrap();
    let on_target = |words: &[&str]| {
        let mut command = Command::new(words[0]);
        swarm_testkit::netns::run(command.args(&words[1..]).arg(volumes_dir(&swarm, 1))).unwrap();
    };
    on_target(&["mount", "-t", "tmpfs", "-o", "size=8m", "small"]);
    assert_skipped("not enough disk space");
    on_target(&["umount", "--lazy"]);
    swarm.run("volume sync data").unwrap();
    assert_eq!(swarm.until_tasks(1).unwrap()[0].pid, task);
}

#[test]
fn a_freeze_ends_at_its_limit_and_with_its_agent_and_with_the_next_one() {
    use std::{io::Read as _, process::Stdio};
    let mut swarm = with_database("");
    let task = swarm.until_tasks(1).unwrap()[0].pid;
    let cgroups = fs::read_to_string(format!("/proc/{task}/cgroup")).unwrap();
    let path = |key| cgroups.lines().find_map(|it| Some(it.split_once(key)?.1));
    let (cgroup, file) = path(":freezer:").map_or_else(
        || {
            (
                format!("/sys/fs/cgroup{}", path("0::").unwrap()),
                "cgroup.freeze",
            )
        },
        |path| {
            (
                format!("/sys/fs/cgroup/freezer{path}"),
                "freezer.self_freezing",
            )
        },
    );
    let is_frozen = || fs::read_to_string(format!("{cgroup}/{file}")).unwrap() == "1\n";
    let host = swarm.lab.host_mut(2);
    // The test stands in for an agent that hangs, that dies, and that dies with its helper.
    for (seconds, fault) in [(5, "hangs"), (600, "dies"), (600, "both die")] {
        let order = serde_json::json!([{"secs": seconds, "nanos": 0}, [cgroup]]);
        fs::write(
            host.socket().with_file_name("freeze.json"),
            order.to_string(),
        )
        .unwrap();
        let mut command = host.agent_command(&["freeze"]);
        let mut helper = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        helper
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0])
            .unwrap();
        assert!(is_frozen());
        kill(Pid::from_raw(helper.id().cast_signed()), Signal::SIGTERM).unwrap();
        if fault == "dies" {
            helper.stdin = None;
        } else if fault == "both die" {
            helper.kill().unwrap();
            host.kill_agent().unwrap();
            host.spawn_agent().unwrap();
        }
        wait::until_true(fault, CONVERGE_TIMEOUT, || !is_frozen()).unwrap();
        helper.wait().unwrap();
    }
}

#[test]
fn a_standby_leaves_a_node_without_room_and_then_a_drained_one() {
    let swarm = Swarm::up(3).unwrap();
    swarm.start("db", 2, &format!("{MOUNT} {STANDBY}")).unwrap();
    swarm.start("load", 3, "").unwrap();
    fs::write(data_dir(&swarm, 2).join("rows"), vec![1; 2 << 20]).unwrap();
    // Host 1 has its reserve, but no room for two copies.
    let mount = |options| {
        let mut command = Command::new("mount");
        command.args(["-t", "tmpfs", "-o", options, "small"]);
        swarm_testkit::netns::run(command.arg(volumes_dir(&swarm, 1))).unwrap();
    };
    mount("size=130m");
    swarm
        .run("service update --detach --constraint-rm=node.hostname==host2 db")
        .unwrap();
    until_prints(swarm.manager(), "volume ls --all-nodes", "host3 (standby, ");
    mount("remount,size=200m");
    swarm.run("node update --availability=drain host3").unwrap();
    until_prints(swarm.manager(), "volume ls --all-nodes", "host1 (standby, ");
}

/// Deletes the file `rows` from host 1's slots in a state.
fn damage(swarm: &Swarm, state: &str) {
    for slot in ["0", "1"].map(|it| volumes_dir(swarm, 1).join(".standby/data").join(it)) {
        if fs::read_to_string(slot.join("slot.json"))
            .unwrap()
            .contains(state)
        {
            fs::remove_file(slot.join("_data/rows")).unwrap();
        }
    }
}

#[test]
fn a_damaged_copy_is_repaired_by_a_cycle_and_is_never_promoted() {
    let swarm = with_database(STANDBY);
    let sync = || swarm.run("volume sync data").unwrap();
    sync();
    sync();
    damage(&swarm, "Complete");
    damage(&swarm, "Superseded");
    sync();
    fs::write(data_dir(&swarm, 2).join("rows"), "2").unwrap();
    sync();
    damage(&swarm, "Complete");
    let copied_cycle = || {
        let volume = api::get(swarm.manager(), "/swarm.v1/volumes/data").unwrap();
        volume["Standby"]["CopiedCycle"].as_u64().unwrap()
    };
    let (damaged, promote) = (copied_cycle(), "volume adopt --force data host1");
    let refused = refusal(swarm.manager(), promote);
    assert!(refused.contains("is damaged"), "{refused}");
    wait::until_true("the older copy", CONVERGE_TIMEOUT, || {
        copied_cycle() < damaged
    })
    .unwrap();
    swarm.run(promote).unwrap();
    assert_eq!(rows_on(&swarm, 1), "1");
}

#[test]
fn the_image_of_a_standby_outlasts_a_prune_and_returns_with_the_next_cycle() {
    let swarm = with_database(STANDBY);
    let images_after = |line: &str| {
        swarm.run(line).unwrap();
        swarm.run("image ls --all --quiet").unwrap()
    };
    let image = images_after("volume sync data");
    assert_eq!(images_after("image prune --all --force"), image);
    assert_eq!(images_after(&format!("image rm --force {image}")), "");
    assert_eq!(images_after("volume sync data"), image);
    swarm.run("service rm db").unwrap();
    wait::until_true("the end of the image", CONVERGE_TIMEOUT, || {
        images_after("image prune --all --force").is_empty()
    })
    .unwrap();
}

#[test]
fn a_cycle_goes_on_after_a_restart_of_the_agent_of_its_target() {
    let mut swarm = with_database(STANDBY);
    swarm.run("volume sync data").unwrap();
    let standby = |swarm: &Swarm| {
        anyhow::Ok(api::get(swarm.manager(), "/swarm.v1/volumes/data")?["Standby"].take())
    };
    let before = standby(&swarm).unwrap()["EndedCycle"].take();
    fs::write(data_dir(&swarm, 2).join("table"), vec![1; 128 << 20]).unwrap();
    let mut sync = swarm.manager().swarm_command();
    let mut sync = sync.args(["volume", "sync", "data"]).spawn().unwrap();
    let slots = volumes_dir(&swarm, 1).join(".standby/data");
    let has_begun = || {
        ["0", "1"]
            .iter()
            .any(|it| slots.join(it).join("_data/table").exists())
    };
    wait::until_true("the first pass", CONVERGE_TIMEOUT, has_begun).unwrap();
    swarm.lab.host_mut(1).kill_agent().unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    let ended = wait::until("the end of the cycle", 2 * CONVERGE_TIMEOUT, || {
        let now = standby(&swarm)?;
        ensure!(now["EndedCycle"] != before, "{now}");
        Ok(now)
    });
    sync.wait().unwrap();
    let ended = ended.unwrap();
    assert_eq!(ended["CopiedCycle"], ended["EndedCycle"], "{ended}");
}

#[test]
fn the_advised_promotion_is_refused_while_the_home_is_back_and_a_sealed_copy_needs_force() {
    let swarm = add_database(Swarm::up_with_defaults(2, 1).unwrap(), STANDBY);
    let (manager, advised) = (swarm.manager(), "volume adopt data host1");
    let assert_refused = |kind: &str| {
        let refused = refusal(manager, advised);
        assert!(
            [kind, "s old", "add --force"]
                .iter()
                .all(|it| refused.contains(it)),
            "{refused}"
        );
    };
    let lose_home = || {
        swarm.lab.set_connected(2, false).unwrap();
        until_prints(manager, "service ps --no-trunc db", &format!("`{advised}`"));
    };
    swarm.run("volume sync data").unwrap();
    fs::write(data_dir(&swarm, 2).join("rows"), "2").unwrap();
    lose_home();
    swarm.lab.set_connected(2, true).unwrap();
    until_prints(
        manager,
        "node inspect --format={{.Status.State}} host2",
        "ready",
    );
    assert_refused("standby copy");
    assert_eq!(rows_on(&swarm, 2), "2");
    lose_home();
    swarm.run(advised).unwrap();
    swarm
        .run("service update --detach --label-rm=swarm.volume.standby db")
        .unwrap();
    swarm.lab.set_connected(2, true).unwrap();
    assert_eq!(rows_aside(&swarm, 2), ["2"]);
    swarm.run("volume move data host2").unwrap();
    fs::write(data_dir(&swarm, 2).join("rows"), "3").unwrap();
    assert_refused("sealed copy");
    swarm.run("volume adopt --force data host1").unwrap();
    assert_eq!(rows_on(&swarm, 1), "1");
}
