//! Ipvlan networks as far as they go on any kernel. Their packets are tested in `tests/machines`.

use std::fs;

use anyhow::ensure;
use swarm_testkit::{netns, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::overlay::{assert_refused, docker};

const NO_MODULE: &str =
    "cannot create an ipvlan interface on eth0: the kernel has no module ipvlan";

#[test]
fn an_ipvlan_container_starts_or_names_the_missing_kernel_module() {
    let swarm = Swarm::up(1).unwrap();
    let (host, image) = (swarm.manager(), swarm.lab.web_image());
    let ip = |words: &str| netns::run(host.netns().command("ip").args(words.split(' ')));
    let has_module = ip("link add probe link eth0 type ipvlan").is_ok();
    if has_module {
        ip("link del probe").unwrap();
    }
    let drivers = docker(host, "info --format {{.Plugins.Network}}").unwrap();
    assert!(drivers.contains("ipvlan"), "{drivers}");

    let create = "network create -o parent=eth0";
    docker(
        host,
        &format!("{create} -d ipvlan --subnet 192.0.2.0/24 lan"),
    )
    .unwrap();
    for (flags, part) in [
        ("-d ipvlan -o ipvlan_mode=l4", "requested ipvlan mode 'l4'"),
        ("-d ipvlan -o ipvlan_mode=l3", "lan is already using parent"),
        ("-d macvlan", "lan is already using parent"),
        ("-d ipvlan --label swarm.policy.isolate=none", "overlays"),
    ] {
        assert_refused(host, &format!("{create} {flags} bad"), part);
    }
    let run = "run --rm --network lan --entrypoint hostname";
    let with_mac = format!("{run} --mac-address 02:00:00:00:00:99 {image}");
    assert_refused(host, &with_mac, "do not support custom mac address");
    if has_module {
        docker(host, &format!("{run} {image}")).unwrap();
    } else {
        assert_refused(host, &format!("{run} {image}"), NO_MODULE);
    }
    docker(host, "network rm lan").unwrap();

    let file = swarm.lab.directory().join("stack.yml");
    let stack = format!(
        "services:
  web: {{image: {image}, networks: [lan]}}
networks:
  lan:
    driver: ipvlan
    driver_opts: {{parent: eth0}}
    ipam: {{config: [{{subnet: 192.0.2.0/24}}]}}
"
    );
    fs::write(&file, stack).unwrap();
    let deploy = [
        "stack",
        "deploy",
        "--detach",
        "-c",
        file.to_str().unwrap(),
        "s",
    ];
    host.swarm(&deploy).unwrap();
    let expected = if has_module { "Running" } else { NO_MODULE };
    wait::until("the task's outcome", CONVERGE_TIMEOUT, || {
        let list = "service ps --no-trunc --format {{.CurrentState}}{{.Error}} s_web";
        let tasks = docker(host, list)?;
        ensure!(tasks.contains(expected), "{tasks}");
        Ok(())
    })
    .unwrap();
}
