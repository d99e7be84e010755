//! Devices and `privileged` for services. `/dev/fuse` stands for every device: no container may
//! open it by default, and opening it has no effect.

use std::fs;

use anyhow::ensure;
use swarm_testkit::{
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

const GPU: &str = "
cdiVersion: 0.6.0
kind: example.com/gpu
devices:
  - name: first
    containerEdits:
      env: [CARD=first]
      deviceNodes:
        - {path: /dev/card, hostPath: /dev/fuse}
";
const ALLOW_PRIVILEGED: &str = "SWARM_ALLOW_PRIVILEGED";
const LABEL: &str = "--container-label=swarm.container";

fn until_shown(swarm: &Swarm, words: &str, expected: &str) {
    wait::until(&format!("{expected} in {words}"), CONVERGE_TIMEOUT, || {
        let shown = swarm.run(words)?;
        ensure!(shown.contains(expected), "{shown}");
        Ok(())
    })
    .unwrap();
}

fn create(swarm: &Swarm, name: &str, flags: &str) {
    let image = swarm.lab.web_image();
    let words = format!("service create --detach --name={name} {flags} {image}");
    swarm.run(&words).unwrap();
}

/// The one container of a service that runs on the first host, once that is not `former`.
fn container(swarm: &Swarm, service: &str, former: &str) -> String {
    let words = format!("ps -q --filter=label=com.docker.swarm.service.name={service}");
    wait::until(&format!("a task of {service}"), CONVERGE_TIMEOUT, || {
        let running = swarm.run(&words)?.trim().to_owned();
        assert!(running.lines().count() < 2, "{service} runs twice");
        ensure!(!running.is_empty() && running != former, "{running}");
        Ok(running)
    })
    .unwrap()
}

/// `r` and `w` for the ways in which a container opens a device, and the value of `$CARD`.
fn access(swarm: &Swarm, container: &str, path: &str) -> String {
    let script = format!(
        "test -c {path} || exit 0; (: <{path}) 2>/dev/null && echo -n r; \
         (: >{path}) 2>/dev/null && echo -n w; echo \" $CARD\""
    );
    let shown = (swarm.manager()).swarm(&["exec", container, "sh", "-c", &script]);
    shown.unwrap().trim().to_owned()
}

fn host_config(swarm: &Swarm, container: &str, member: &str) -> String {
    let words = format!("container inspect --format={{{{.HostConfig.{member}}}}} {container}");
    swarm.run(&words).unwrap().trim().to_owned()
}

/// Only the first host has opted in.
#[test]
fn tasks_get_the_devices_and_privileges_that_their_node_allows() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let cdi = lab.directory().join("cdi");
    fs::create_dir(&cdi).unwrap();
    for option in [
        &format!("--cdi-spec-dir={}", cdi.display()),
        "--allow-device=/dev/fuse,/dev/unplugged",
        "--node-generic-resource=GPU=example.com/gpu=first",
    ] {
        lab.host_mut(1).add_option(option);
    }
    lab.host_mut(1).set_variable(ALLOW_PRIVILEGED, "true");
    let mut swarm = Swarm::on(lab).unwrap();
    let offer = "Devices:\n Privileged:\t\tAllowed\n Shared:\t\t/dev/fuse, /dev/unplugged\n \
                 Exclusive:\t\tGPU=example.com/gpu=first\n \
                 Missing:\t\t/dev/unplugged, example.com/gpu=first\n";
    until_shown(&swarm, "node inspect --pretty host1", offer);

    let with_gpu = "--generic-resource=GPU=1 --update-order=start-first";
    create(&swarm, "train", with_gpu);
    let why = "(insufficient resources on 1 node; missing device on 1 node)";
    until_shown(&swarm, "service ps --no-trunc train", why);
    fs::write(cdi.join("gpu.yaml"), GPU).unwrap();
    labels_give_shared_devices_and_privileges(&swarm);
    let first = container(&swarm, "train", "");
    assert_eq!(access(&swarm, &first, "/dev/card"), "rw first");
    assert_eq!(access(&swarm, &first, "/dev/fuse"), "");
    swarm.run("service update --detach --force train").unwrap();
    let second = container(&swarm, "train", &first);
    the_labels_of_an_image_give_nothing(&swarm);

    // The next agent keeps the device's task, and no longer allows privileged ones.
    create(&swarm, "next", with_gpu);
    let host = swarm.lab.host_mut(1);
    host.kill_agent().unwrap();
    host.set_variable(ALLOW_PRIVILEGED, "false");
    host.spawn_agent().unwrap();
    until_shown(&swarm, "node inspect --pretty host1", "Devices:\n Shared:");
    create(&swarm, "late", &format!("{LABEL}.privileged=true"));
    let why = "(privileged tasks not allowed on 2 nodes)";
    until_shown(&swarm, "service ps --no-trunc late", why);
    let why = "(insufficient resources on 2 nodes)";
    until_shown(&swarm, "service ps --no-trunc next", why);
    assert_eq!(container(&swarm, "train", ""), second);
    swarm.run("service rm train").unwrap();
    let next = container(&swarm, "next", "");
    assert_eq!(access(&swarm, &next, "/dev/card"), "rw first");
}

fn labels_give_shared_devices_and_privileges(swarm: &Swarm) {
    let read_only = format!("--mode=global {LABEL}.devices=/dev/fuse:/dev/other:r");
    create(swarm, "reader", &read_only);
    create(swarm, "root", &format!("{LABEL}.privileged=true"));
    create(swarm, "usb", &format!("{LABEL}.devices=/dev/unplugged"));

    let why = "(device not allowed on 1 node; missing device on 1 node)";
    until_shown(swarm, "service ps --no-trunc usb", why);
    let skips = "skips host2 (device not allowed)";
    until_shown(swarm, "service inspect reader", skips);
    let reader = container(swarm, "reader", "");
    assert_eq!(access(swarm, &reader, "/dev/other"), "r");
    let nodes = swarm.run("service ps --format={{.Node}} reader").unwrap();
    assert_eq!(nodes.trim(), "host1");
    assert!(host_config(swarm, &reader, "Devices").contains("/dev/other"));

    let root = container(swarm, "root", "");
    assert_eq!(access(swarm, &root, "/dev/fuse"), "rw");
    assert_eq!(host_config(swarm, &root, "Privileged"), "true");
    let configure = |task: &str| swarm.run(&format!("exec {task} ip link set lo mtu 1500"));
    configure(&root).unwrap();
    configure(&reader).unwrap_err();
}

fn the_labels_of_an_image_give_nothing(swarm: &Swarm) {
    let (web, registry) = (swarm.lab.web_image(), swarm.lab.registry());
    let image = format!("{registry}/labelled:1");
    swarm.run(&format!("create --name=base {web}")).unwrap();
    let labels = "LABEL swarm.container.privileged=true swarm.container.devices=/dev/fuse";
    let commit = ["commit", "-c", labels, "base", &image];
    swarm.manager().docker(&commit).unwrap();
    let create = "service create --detach --name=image --constraint=node.hostname==host1";
    swarm.run(&format!("{create} {image}")).unwrap();
    let task = container(swarm, "image", "");
    let shown = swarm.run(&format!("container inspect {task}")).unwrap();
    assert!(shown.contains("swarm.container.privileged"), "{shown}");
    assert_eq!(access(swarm, &task, "/dev/fuse"), "");
    assert_eq!(host_config(swarm, &task, "Privileged"), "false");
}
