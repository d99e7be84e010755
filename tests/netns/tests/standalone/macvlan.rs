//! Standalone containers and services on macvlan networks, on the NIC that carries the overlay.

use std::{fs, net::Ipv4Addr};

use anyhow::ensure;
use swarm_testkit::{lab::Lab, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Page, Swarm, page};

use super::overlay::{address, assert_refused, docker, ping};

/// An address of the hosts' own segment.
fn on_lan(lab: &Lab, last: u8) -> Ipv4Addr {
    let [a, b, c, _] = lab.client_ip().octets();
    Ipv4Addr::new(a, b, c, last)
}

/// The flags for that segment, with the eight addresses from `first` on as the range.
fn lan(lab: &Lab, first: u8) -> String {
    let [subnet, range] = [0, first].map(|last| on_lan(lab, last));
    let gateway = lab.client_ip();
    format!("-o parent=eth0 --subnet {subnet}/24 --ip-range {range}/29 --gateway {gateway}")
}

/// Requests the page from another machine of the segment.
fn page_from_lan(lab: &Lab, last: u8) -> Page {
    let request = || lab.client().run(|| page((on_lan(lab, last), 80).into()));
    let seen = wait::until("the page", CONVERGE_TIMEOUT, request).unwrap();
    assert_eq!(seen.client, lab.client_ip().to_string());
    seen
}

#[test]
fn containers_have_addresses_of_their_own_on_the_hosts_segment() {
    let mut swarm = Swarm::up(1).unwrap();
    let (lab, host, image) = (&swarm.lab, swarm.manager(), swarm.lab.web_image());
    swarm
        .create("mesh", 1, &[&format!("-p{PUBLISHED}:80")])
        .unwrap();
    let (flags, reserved) = (lan(lab, 64), on_lan(lab, 64));
    let create = format!("network create -d macvlan {flags} --aux-address nas={reserved} lan");
    docker(host, &create).unwrap();
    let start = |flags: &str| docker(host, &format!("run -d {flags} {image}")).unwrap();
    start(&format!(
        "--name one --hostname one --network lan -e PORT={PUBLISHED}"
    ));
    let (fixed, mac) = (on_lan(lab, 99), "02:00:00:00:00:99");
    start(&format!(
        "--name two --hostname two --network lan --ip {fixed} --mac-address {mac}"
    ));
    assert_eq!(page_from_lan(lab, 99).hostname, "two");
    let published = || {
        lab.client()
            .run(|| page((on_lan(lab, 65), PUBLISHED).into()))
    };
    let seen = wait::until("the page", CONVERGE_TIMEOUT, published).unwrap();
    assert_eq!(seen.hostname, "one", "the routing mesh has taken the port");
    let link = docker(host, "exec two ip link show eth0").unwrap();
    assert!(link.contains(mac) && link.contains("mtu 1500"), "{link}");
    ping(host, "one", "two").unwrap();
    ping(host, "one", &lab.client_ip().to_string()).unwrap();

    start("--name three --hostname three -p 8081:80");
    docker(host, "network connect lan three").unwrap();
    let published = || lab.client().run(|| page((host.ip(), 8081).into()));
    let seen = wait::until("a reply past the macvlan", CONVERGE_TIMEOUT, published).unwrap();
    assert_eq!(seen.hostname, "three");
    ping(host, "two", "three").unwrap();
    docker(host, "network disconnect lan three").unwrap();
    assert!(!docker(host, "exec three ip link").unwrap().contains("eth1"));
    for (flags, part) in [
        ("-o parent=nonesuch", "nonesuch does not exist"),
        ("-o parent=eth0.5000", "between 1-4094"),
        (
            "-o parent=eth0 -o macvlan_mode=passthru",
            "already using parent",
        ),
        ("--config-from lan", "\"lan\" does not exist"),
    ] {
        assert_refused(
            host,
            &format!("network create -d macvlan {flags} bad"),
            part,
        );
    }
    assert_refused(host, "network rm lan", "active endpoints");

    swarm.lab.host_mut(1).kill_agent().unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    let host = swarm.manager();
    ping(host, "one", "two").unwrap();
    docker(host, "network connect lan three").unwrap();
    assert_eq!(
        address(host, "three", "lan"),
        on_lan(&swarm.lab, 66).to_string()
    );
    docker(host, "rm -f one two three").unwrap();
    docker(host, "network rm lan").unwrap();
}

#[test]
fn each_node_gives_its_tasks_addresses_from_its_config_only_network() {
    let mut swarm = Swarm::up(2).unwrap();
    let (lab, image) = (&swarm.lab, swarm.lab.web_image());
    let (manager, worker) = (swarm.manager(), lab.host(2));
    let configure = |host, first| {
        let flags = lan(lab, first);
        docker(
            host,
            &format!("network create --config-only {flags} config"),
        )
        .unwrap();
    };
    configure(manager, 64);
    let create = "network create -d macvlan --scope swarm --attachable --config-from config lan";
    docker(manager, create).unwrap();
    let flags = "--detach --name web --mode global --restart-delay 1s --network lan";
    docker(manager, &format!("service create {flags} {image}")).unwrap();
    page_from_lan(lab, 64);
    wait::until("the worker's task to fail", CONVERGE_TIMEOUT, || {
        let errors = docker(manager, "service ps --no-trunc --format {{.Error}} web")?;
        let expected = "configuration network \"config\" does not exist";
        ensure!(errors.replace('\\', "").contains(expected), "{errors}");
        Ok(())
    })
    .unwrap();
    configure(worker, 96);
    page_from_lan(lab, 96);
    assert_refused(worker, "network rm config", "is in use");
    assert_refused(
        worker,
        &format!("run --rm --network config {image}"),
        "configuration-only",
    );

    swarm.lab.host_mut(2).kill_agent().unwrap();
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    let (lab, worker) = (&swarm.lab, swarm.lab.host(2));
    let start = || docker(worker, &format!("run -d --rm --network lan {image}"));
    let id = wait::until("a session", CONVERGE_TIMEOUT, start).unwrap();
    assert_eq!(page_from_lan(lab, 97).hostname, id[..12]);
    ping(worker, &id, &on_lan(lab, 64).to_string()).unwrap();
    deploys_a_stack(&swarm);
}

/// The managers allocate the addresses of a network that has its own subnet.
fn deploys_a_stack(swarm: &Swarm) {
    let (lab, image) = (&swarm.lab, swarm.lab.web_image());
    let [subnet, range] = [0, 128].map(|last| on_lan(lab, last));
    let (file, gateway) = (lab.directory().join("stack.yml"), lab.client_ip());
    let stack = format!(
        "services:
  own: {{image: {image}, networks: [own, app], deploy: {{mode: global}}}}
  external: {{image: {image}, networks: [lan]}}
networks:
  app: {{attachable: true}}
  lan: {{external: true}}
  own:
    driver: macvlan
    driver_opts: {{parent: eth0}}
    attachable: true
    ipam: {{config: [{{subnet: {subnet}/24, ip_range: {range}/29, gateway: {gateway}}}]}}
"
    );
    fs::write(&file, stack).unwrap();
    let deploy = [
        "stack",
        "deploy",
        "--detach=false",
        "-c",
        file.to_str().unwrap(),
        "s",
    ];
    swarm.manager().swarm(&deploy).unwrap();
    assert_ne!(page_from_lan(lab, 128), page_from_lan(lab, 129));
    for network in ["s_own", "s_app"] {
        let client = format!("run --rm --network {network} --entrypoint wget {image} -qO- own");
        docker(lab.host(2), &client).unwrap();
    }
}
