//! Nodes whose runtime, disk or memory fails while their agent sends heartbeats.

use std::{fs, path::Path};

use anyhow::ensure;
use nix::{
    sys::{
        signal::{Signal, kill},
        statvfs::statvfs,
    },
    unistd::Pid,
};
use serde_json::Value;
use swarm_testkit::{
    lab::{Disk, Lab, Layer, Plan, Start, write_script},
    processes, wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, api};

use super::{Site, site::problems};

/// The host that gets the fault.
const SICK: usize = 2;

fn lab(hosts: usize) -> Lab {
    Lab::start(&Plan::from_environment(hosts).unwrap()).unwrap()
}

/// The sick host has a containerd of its own.
fn site(mut lab: Lab, managers: usize) -> Site {
    lab.host_mut(SICK).start_own_containerd().unwrap();
    Site::on(Swarm::with_managers(lab, managers).unwrap())
}

/// The same with a disk for the state of its agent.
fn site_with_disk(hosts: usize, managers: usize) -> (Site, Disk) {
    let lab = lab(hosts);
    let disk = Disk::at(&lab.host(SICK).state_dir(), 256).unwrap();
    (site(lab, managers), disk)
}

/// Starts the only task of a service on the sick host. Later ones may run anywhere.
fn start_unbound(swarm: &Swarm, name: &str, flags: &str) -> Task {
    let task = swarm
        .start(name, SICK, &format!("--restart-delay=1s {flags}"))
        .unwrap();
    let words = format!("service update --detach --constraint-rm=node.hostname==host{SICK} {name}");
    swarm.run(&words).unwrap();
    task
}

/// Creates a service with two replicas, and does not wait for it.
fn create(swarm: &Swarm, name: &str) {
    let image = swarm.lab.web_image();
    swarm
        .run(&format!(
            "service create --detach --replicas=2 --name={name} {image}"
        ))
        .unwrap();
}

fn end(task: &Task) {
    kill(Pid::from_raw(task.pid.cast_signed()), Signal::SIGKILL).unwrap();
}

fn is_alive(task: &Task) -> bool {
    Path::new(&format!("/proc/{}", task.pid)).exists()
}

/// Waits until the wanted tasks of a service run on these hosts.
fn until_on(swarm: &Swarm, service: &str, hosts: &[usize]) {
    let list = format!("service ps --filter=desired-state=running {service} --format=")
        + "{{.Node}}:{{.CurrentState}}";
    let expected: Vec<_> = hosts.iter().map(|it| format!("host{it}:Running")).collect();
    wait::until(&format!("{service} on {hosts:?}"), CONVERGE_TIMEOUT, || {
        let text = swarm.run(&list)?;
        let mut found: Vec<_> = text.lines().filter_map(|it| it.split(' ').next()).collect();
        found.sort_unstable();
        ensure!(
            found == expected,
            swarm.run(&format!("service ps --no-trunc {service}"))?
        );
        Ok(())
    })
    .unwrap();
}

/// A new service gets no task on the sick host, not even one that fails.
fn assert_avoided(swarm: &Swarm) {
    create(swarm, "during");
    until_on(swarm, "during", &[1, 1]);
    assert_eq!(
        swarm
            .run("service ps --quiet during")
            .unwrap()
            .lines()
            .count(),
        2
    );
}

/// Waits until the problems have ended, and the host of a site of two gets tasks again.
fn until_recovered(site: &Site) {
    site.until_healed();
    create(&site.swarm, "after");
    until_on(&site.swarm, "after", &[1, SICK]);
}

fn until_update(swarm: &Swarm, service: &str, state: &str) {
    wait::until(
        &format!("the update to be {state}"),
        CONVERGE_TIMEOUT,
        || {
            let status =
                &api::get(swarm.manager(), &format!("/services/{service}"))?["UpdateStatus"];
            let tasks = || swarm.run(&format!("service ps --no-trunc {service}"));
            ensure!(status["State"] == state, "{status}\n{}", tasks()?);
            Ok(())
        },
    )
    .unwrap();
}

#[test]
fn under_a_dead_containerd_a_dead_task_is_replaced_unless_it_has_data() {
    let mut site = site(lab(2), 1);
    let web = site.swarm.tasks().unwrap();
    let only = start_unbound(
        &site.swarm,
        "only",
        "--restart-condition=on-failure --publish=8081:80",
    );
    let db = start_unbound(&site.swarm, "db", "--mount=source=data,target=/data");
    site.swarm
        .lab
        .host_mut(SICK)
        .containerd()
        .unwrap()
        .kill()
        .unwrap();
    end(&only);
    end(&db);
    site.diagnose(1, "node-sick", &["host2", "cannot connect to containerd"]);
    site.diagnose(
        1,
        "missing-replicas",
        &["db", "0 of 1", "process has ended"],
    );
    until_on(&site.swarm, "only", &[1]);
    assert_avoided(&site.swarm);
    site.swarm
        .lab
        .host_mut(SICK)
        .containerd()
        .unwrap()
        .spawn()
        .unwrap();
    until_recovered(&site);
    // Two tasks each of `web`, `during` and `after`.
    site.swarm.until_tasks(8).unwrap();
    until_on(&site.swarm, "db", &[SICK]);
    assert!(web.iter().all(is_alive));
}

#[test]
fn a_node_with_a_frozen_disk_gives_up_its_waiting_tasks_and_keeps_those_that_serve() {
    let (site, disk) = site_with_disk(2, 1);
    let web = site.swarm.tasks().unwrap();
    let only = start_unbound(&site.swarm, "only", "--publish=8081:80");
    disk.set_frozen(true).unwrap();
    create(&site.swarm, "late");
    end(&only);
    site.diagnose(
        1,
        "node-sick",
        &["host2", "cannot write to", "does not respond"],
    );
    until_on(&site.swarm, "late", &[1, 1]);
    until_on(&site.swarm, "only", &[1]);
    // The node's data path still follows the swarm.
    let lab = &site.swarm.lab;
    swarm_tests_netns::until_page(&lab.client(), (lab.host(SICK).ip(), 8081)).unwrap();
    disk.set_frozen(false).unwrap();
    until_recovered(&site);
    assert!(web.iter().all(is_alive));
}

#[test]
fn a_broken_runc_on_one_node_pauses_neither_an_update_nor_a_rollback() {
    let site = site(lab(3), 1);
    let (swarm, lab) = (&site.swarm, &site.swarm.lab);
    let containerd = lab.containerd_of(lab.host(SICK));
    for (command, state) in [
        ("service update --detach --env-add=V=2 web", "completed"),
        ("service rollback --detach web", "rollback_completed"),
    ] {
        containerd.break_runc().unwrap();
        swarm.run(command).unwrap();
        until_update(swarm, "web", state);
        site.diagnose(1, "node-sick", &["host2", "input/output error"]);
        assert!(
            swarm
                .until_tasks(3)
                .unwrap()
                .iter()
                .all(|it| it.host != SICK)
        );
        containerd.repair_runc().unwrap();
        site.until_healed();
    }
}

#[test]
fn a_runc_that_cannot_even_stop_a_task_is_named_before_any_start_fails() {
    let site = site(lab(2), 1);
    let (swarm, lab) = (&site.swarm, &site.swarm.lab);
    swarm.start("old", SICK, "").unwrap();
    let containerd = lab.containerd_of(lab.host(SICK));
    let directory = containerd.socket().parent().unwrap();
    write_script(directory, "bin/runc", "#!/bin/sh\nexit 127\n").unwrap();
    swarm.run("service scale --detach old=0").unwrap();
    site.diagnose(1, "node-sick", &["host2", "exit status 127"]);
    containerd.repair_runc().unwrap();
    until_recovered(&site);
}

#[test]
fn a_bad_image_pauses_its_update_and_makes_no_node_sick() {
    let site = site(lab(2), 1);
    let swarm = &site.swarm;
    let image = swarm.lab.web_image();
    for (name, words, cause) in [
        ("absent", format!("{image}-absent"), "No such image"),
        ("broken", format!("{image} /absent"), "no such file"),
    ] {
        swarm
            .run(&format!(
                "service create --detach --replicas=4 --name={name} {words}"
            ))
            .unwrap();
        site.diagnose(1, "missing-replicas", &[name, cause]);
    }
    swarm
        .run("service update --detach --entrypoint=/absent web")
        .unwrap();
    site.diagnose(1, "update-paused", &["web", "no such file"]);
    // The advice has rolled the update back.
    until_update(swarm, "web", "rollback_completed");
    let all = problems(swarm.manager()).unwrap();
    assert!(
        all.iter().all(|it: &Value| it["Object"] == "service"),
        "{all:#?}"
    );
    swarm.run("service rm absent broken").unwrap();
    until_recovered(&site);
}

/// Creates a service on the sick host whose first process holds so much memory.
fn hold_memory(swarm: &Swarm, name: &str, flags: &str, mebibytes: u32) {
    let image = swarm.lab.web_image();
    let words = format!(
        "service create --detach --name={name} --constraint=node.hostname==host{SICK} --restart-condition=none {flags} {image} sh -c"
    );
    let script =
        format!("busybox mkfifo /tmp/f; exec busybox dd if=/dev/zero bs={mebibytes}M 1<>/tmp/f");
    let words: Vec<_> = words.split(' ').chain([script.as_str()]).collect();
    swarm.manager().swarm(&words).unwrap();
}

#[test]
fn a_reservation_protects_its_task_and_a_kill_names_the_limit_or_the_node() {
    let site = site(lab(2), 1);
    let swarm = &site.swarm;
    let web = swarm.tasks().unwrap();
    let has_dockers_scores = || {
        for task in &web {
            let score = fs::read_to_string(format!("/proc/{}/oom_score_adj", task.pid))?;
            ensure!(score == "0\n", score);
        }
        Ok(())
    };
    has_dockers_scores().unwrap();
    // The parent cgroup of the host's containers stands for its memory.
    let cgroup = swarm.lab.host(SICK).containerd_namespace();
    let set = |v1: &str, v2: &str, value: &str| {
        fs::write(format!("/sys/fs/cgroup/memory/{cgroup}/memory.{v1}"), value)
            .or_else(|_| fs::write(format!("/sys/fs/cgroup/{cgroup}/memory.{v2}"), value))
    };
    set("limit_in_bytes", "max", "300M").unwrap();
    drop(set("swappiness", "swap.max", "0")); // a kernel without swap has no such file
    hold_memory(
        swarm,
        "db",
        "--reserve-memory=220M --limit-memory=220M",
        180,
    );
    let db = wait::until("the database to have its memory", CONVERGE_TIMEOUT, || {
        let is_large = |it: &Task| {
            processes::resident_kib(it.pid.cast_signed()).is_ok_and(|kib| kib >= 179 << 10)
        };
        let found = swarm.tasks()?.into_iter().find(is_large);
        found.ok_or_else(|| anyhow::anyhow!("no task has it"))
    })
    .unwrap();
    for (name, flag, cause) in [
        (
            "neighbour",
            "--limit-memory=200M",
            "out of memory: the node has no more",
        ),
        (
            "small",
            "--limit-memory=32M",
            "out of memory: the limit is 32 MiB",
        ),
    ] {
        hold_memory(swarm, name, flag, 150);
        site.diagnose(1, "missing-replicas", &[name, cause]);
        swarm.run(&format!("service rm {name}")).unwrap();
    }
    site.until_healed();
    assert!(is_alive(&db));
    swarm.run("service rm db").unwrap();
    wait::until("the default scores", CONVERGE_TIMEOUT, has_dockers_scores).unwrap();
}

#[test]
fn a_node_without_inodes_is_avoided_and_names_the_volume_that_has_them() {
    let (site, disk) = site_with_disk(2, 1);
    let files = disk.path().join("containers/volumes/ledger/_data/files");
    fs::create_dir(&files).unwrap();
    assert!((0..3000).any(|number| fs::write(files.join(number.to_string()), "").is_err()));
    site.diagnose(
        1,
        "node-sick",
        &["host2", "100 % of its inodes", "volume ledger"],
    );
    assert_avoided(&site.swarm);
    fs::remove_dir_all(files).unwrap();
    until_recovered(&site);
}

#[test]
fn a_node_whose_pulls_have_filled_containerds_disk_is_avoided() {
    let lab = lab(2);
    let disk = Disk::at(&lab.host(SICK).containerd_root(), 64).unwrap();
    let site = site(lab, 1);
    let lab = &site.swarm.lab;
    let root = lab.directory().join("ballast");
    fs::create_dir(&root).unwrap();
    // An image takes twice its size, so each one leaves a third of the free blocks.
    let images = [1, 2, 3, 4].map(|number| {
        let free = statvfs(disk.path()).unwrap().blocks_available() * 4096;
        fs::write(
            root.join("data"),
            vec![number; usize::try_from(free / 3).unwrap()],
        )
        .unwrap();
        let name = format!("ballast:{number}");
        lab.push_to_hub_mirror(&name, &Layer::of(&root).unwrap(), &Start::default())
            .unwrap();
        lab.host(SICK).swarm(&["image", "pull", &name]).unwrap();
        name
    });
    site.diagnose(
        1,
        "node-sick",
        &["host2", "containerd/root", "% full", "images"],
    );
    assert_avoided(&site.swarm);
    for name in images {
        lab.host(SICK).swarm(&["image", "rm", &name]).unwrap();
    }
    until_recovered(&site);
}

#[test]
fn a_manager_with_a_read_only_disk_is_named_with_that_cause() {
    let (mut site, disk) = site_with_disk(3, 3);
    // The error aborts the journal, which would lose the ledger that the site has just written.
    nix::unistd::syncfs(fs::File::open(disk.path()).unwrap()).unwrap();
    disk.make_read_only().unwrap();
    site.swarm
        .run("node update --label-add=written=1 host1")
        .unwrap();
    for kind in ["node-sick", "quorum"] {
        site.diagnose(1, kind, &["host2", "Read-only file system"]);
    }
    // Only a new mount makes ext4 writable again.
    let host = site.swarm.lab.host_mut(SICK);
    host.cut_power().unwrap();
    disk.mount().unwrap();
    host.containerd().unwrap().spawn().unwrap();
    host.spawn_agent().unwrap();
    site.until_healed();
}
