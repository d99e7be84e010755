//! Images that only one node has reach the others without a registry.

use std::{collections::BTreeSet, fs, path::PathBuf, process::Command};

use anyhow::ensure;
use swarm_testkit::{
    lab::{Host, busybox},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

const QUICK: &str = "--detach --stop-grace-period 0s --restart-delay 0s --update-parallelism 0";

/// Gives a host an image whose file `/version` has this text.
fn build(swarm: &Swarm, host: usize, name: &str, version: &str) {
    let root = swarm.lab.directory().join(version);
    busybox(&root).unwrap();
    fs::write(root.join("version"), version).unwrap();
    let archive = root.with_extension("tar");
    let mut tar = Command::new("tar");
    run(tar.arg("-cf").arg(&archive).arg("-C").arg(&root).arg(".")).unwrap();
    let words = ["import", archive.to_str().unwrap(), name];
    swarm.lab.host(host).docker(&words).unwrap();
}

/// Runs Docker's client, which must not warn about the image.
fn docker(host: &Host, line: &str) {
    let output = host
        .docker_command()
        .args(line.split(' '))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    let is_pinned = !errors.contains("could not be accessed");
    assert!(output.status.success() && is_pinned, "{line}: {errors}");
}

fn ours(host: &Host, line: &str) -> String {
    host.swarm(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

/// Waits until exactly these hosts have a task, and all of this version.
fn until_version(swarm: &Swarm, hosts: &[usize], version: &str) {
    let wanted: Vec<_> = hosts.iter().map(|it| (*it, version.to_owned())).collect();
    let reached = wait::until(&format!("{wanted:?}"), CONVERGE_TIMEOUT, || {
        let mut seen = Vec::new();
        for task in swarm.tasks()? {
            seen.push((task.host, task.exec(&["cat", "/version"])?));
        }
        ensure!(seen == wanted, "{seen:?}");
        Ok(())
    });
    if let Err(error) = reached {
        panic!("{error:#}\n{}", ours(swarm.manager(), "node ps --no-trunc"));
    }
}

#[test]
fn a_name_means_the_same_image_on_every_node_through_updates_and_rollbacks() {
    const ALL: &[usize] = &[1, 2, 3];
    let swarm = Swarm::up(3).unwrap();
    let manager = swarm.manager();
    build(&swarm, 1, "app", "one");
    build(&swarm, 2, "app", "stale");
    let create = format!("service create {QUICK} --name app --mode global");
    docker(manager, &format!("{create} app sleep 1000"));
    until_version(&swarm, ALL, "one");
    let tags = swarm
        .lab
        .host(3)
        .docker(&["images", "--format", "{{.Tag}}"]);
    assert!(!tags.unwrap().contains("latest"), "a copy has no tag");

    build(&swarm, 1, "app", "two");
    docker(manager, "service update --detach --image app app");
    until_version(&swarm, ALL, "two");
    build(&swarm, 1, "app", "three");
    ours(manager, "service update --detach --force app");
    until_version(&swarm, ALL, "three");
    ours(manager, "service rollback --detach app");
    until_version(&swarm, ALL, "two");

    // A client that sends only the name gets the newest build, and the service stays pinned.
    ours(
        manager,
        "service update --detach --no-resolve-image --image app app",
    );
    until_version(&swarm, ALL, "three");
    let shown = "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} app";
    assert!(ours(manager, shown).starts_with("app:latest@sha256:"));

    // The registry goes before a node that has the same name.
    let name = swarm.lab.web_image();
    build(&swarm, 1, &name, "imitation");
    ours(
        manager,
        &format!("service update --detach --image {name} app"),
    );
    wait::until("the registry's image", CONVERGE_TIMEOUT, || {
        let tasks = swarm.tasks()?;
        ensure!(tasks.len() == ALL.len(), "{tasks:?}");
        let has_page = tasks.iter().map(|task| task.exec(&["ls", "/www"]));
        has_page.collect::<anyhow::Result<Vec<_>>>()
    })
    .unwrap();
}

/// The files of the layers in the lab's containerd, which all its hosts share.
fn layers(swarm: &Swarm) -> BTreeSet<PathBuf> {
    let store = "containerd/root/io.containerd.content.v1.content/blobs/sha256";
    let blobs = fs::read_dir(swarm.lab.directory().join(store));
    let blobs = blobs.into_iter().flatten().map(|it| it.unwrap().path());
    blobs
        .filter(|it| it.metadata().unwrap().len() > 100_000)
        .collect()
}

#[test]
fn a_workers_image_is_verified_and_outlives_that_worker() {
    let mut swarm = Swarm::up(3).unwrap();
    ours(swarm.lab.host(3), "swarm leave");
    build(&swarm, 2, "app", "one");
    let layer = layers(&swarm).pop_first().unwrap();
    let bytes = fs::read(&layer).unwrap();
    fs::write(&layer, vec![0; bytes.len()]).unwrap();

    let stack = swarm.lab.directory().join("stack.yml");
    let text = "version: '3.8'\nservices:\n  app:\n    image: app\n    command: sleep 1000\n    \
                stop_grace_period: 0s\n    deploy: {mode: global, restart_policy: {delay: 0s}}\n";
    fs::write(&stack, text).unwrap();
    docker(
        swarm.manager(),
        &format!("stack deploy -c {} s", stack.display()),
    );
    wait::until("the wrong bytes to be refused", CONVERGE_TIMEOUT, || {
        let tasks = ours(swarm.manager(), "service ps --no-trunc s_app");
        ensure!(tasks.contains("does not match its digest"), "{tasks}");
        Ok(())
    })
    .unwrap();
    until_version(&swarm, &[2], "one");
    fs::write(&layer, bytes).unwrap();
    until_version(&swarm, &[1, 2], "one");

    swarm.lab.host_mut(2).kill_agent().unwrap();
    let (token, addr) = (swarm.worker_token().unwrap(), swarm.manager_address());
    ours(
        swarm.lab.host(3),
        &format!("swarm join --token {token} {addr}"),
    );
    until_version(&swarm, &[1, 2, 3], "one");
}

#[test]
fn a_prune_spares_the_images_of_a_service_without_tasks_and_of_its_rollback() {
    let swarm = Swarm::up(1).unwrap();
    let manager = swarm.manager();
    let left_by_prune = || {
        ours(manager, "image prune --all --force");
        ours(manager, "images --all --quiet").lines().count()
    };
    build(&swarm, 1, "app", "one");
    ours(
        manager,
        "service create --detach --name app --replicas 0 app sh",
    );
    build(&swarm, 1, "app", "two");
    ours(manager, "service update --detach --image app app");
    build(&swarm, 1, "app", "three");
    assert_eq!(left_by_prune(), 2);
    ours(manager, "service rm app");
    assert_eq!(left_by_prune(), 0);
}

#[test]
fn a_prune_on_a_worker_spares_the_image_of_a_service_without_tasks() {
    let swarm = Swarm::up(2).unwrap();
    let (manager, worker) = (swarm.manager(), swarm.lab.host(2));
    let left_by_prune = || {
        ours(worker, "image prune --all --force");
        ours(worker, "images --all --quiet").lines().count()
    };
    build(&swarm, 2, "app", "one");
    ours(
        manager,
        "service create --detach --name app --replicas 0 app sh",
    );
    build(&swarm, 2, "app", "two");
    wait::until("the worker knows the service", CONVERGE_TIMEOUT, || {
        let assigned = fs::read_to_string(worker.state_dir().join("assignments.json"))?;
        ensure!(assigned.contains("local_images"));
        Ok(())
    })
    .unwrap();
    assert_eq!(left_by_prune(), 1);
    ours(manager, "service rm app");
    wait::until("the image is pruned", CONVERGE_TIMEOUT, || {
        ensure!(left_by_prune() == 0);
        Ok(())
    })
    .unwrap();
}

#[test]
fn no_node_copies_a_digest_that_is_of_another_repository() {
    let swarm = Swarm::up(2).unwrap();
    build(&swarm, 1, "private", "secret");
    let create = format!("service create {QUICK} --constraint node.role==worker");
    swarm
        .run(&format!(
            "{create} --name own --replicas 0 private sleep 1000"
        ))
        .unwrap();
    let format = "--format {{.Spec.TaskTemplate.ContainerSpec.Image}}";
    let pinned = swarm.run(&format!("service inspect {format} own")).unwrap();
    let (_, digest) = pinned.trim().split_once('@').unwrap();
    let other = format!("{}/app@{digest}", swarm.lab.registry());
    swarm
        .run(&format!("{create} --name other {other} sleep 1000"))
        .unwrap();
    wait::until("the rejection", CONVERGE_TIMEOUT, || {
        let tasks = swarm.run("service ps --no-trunc other")?;
        ensure!(tasks.contains("No such image"), "{tasks}");
        Ok(())
    })
    .unwrap();
    swarm.run("service scale --detach own=1").unwrap();
    until_version(&swarm, &[2], "secret");
}
