//! Ports in an import: who reaches the published ones, and the way to the swarm's usual ones.

use anyhow::ensure;
use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, until_page};

use super::{Both, OLD, assert_says};
use crate::refusal;

#[test]
fn the_swarm_takes_the_usual_ports_when_docker_has_freed_them() {
    let both = Both::up_after(&[OLD, OLD], |both| {
        // dockerd binds it after `swarm init` has returned, and only a node's first report of its
        // ports is made at once.
        let sockets = || both.host(1).exec("ss", &["-Hlun"]);
        let is_bound = || sockets().is_ok_and(|it| it.contains(":4789 "));
        wait::until_true("Docker's VXLAN port", CONVERGE_TIMEOUT, is_bound).unwrap();
    });
    let swarm = &both.swarm;
    both.ours("network create --driver overlay plain");
    both.ours("network create --driver overlay --opt encrypted sealed");
    let networks = &format!("--network plain --network sealed {}", swarm.lab.web_image());
    let client = swarm.start("client", 1, networks).unwrap();
    let server = swarm.start("server", 2, networks).unwrap();
    let is_connected = || {
        for prefix in ["10.0.0.", "10.0.1."] {
            until_page(&client.netns(), (server.address(prefix).unwrap(), 80)).unwrap();
        }
    };
    is_connected();
    let update = [
        "swarm",
        "update",
        "--data-path-port",
        "4789",
        "--tunnel-port",
        "7946",
    ];
    assert_says(
        &refusal(both.host(1), &update),
        &["port 4789/udp is in use on node"],
    );

    for number in [2, 1] {
        both.docker(number, "swarm leave --force");
    }
    let until = |what, probe: &dyn Fn() -> anyhow::Result<String>| {
        wait::until(what, CONVERGE_TIMEOUT, probe).unwrap()
    };
    until("the nodes to report the free port", &|| {
        both.host(1).swarm(&update)
    });
    for host in swarm.lab.hosts() {
        until("the new port", &|| {
            let sockets = host.exec("ss", &["-Hlun"])?;
            ensure!(
                sockets.contains(":4789 ") && !sockets.contains(":4792 "),
                "{sockets}"
            );
            host.swarm(&["info"])
        });
    }
    is_connected();

    let address = both.host(1).ip();
    let token = both.ours("swarm join-token --quiet worker");
    both.ours(&format!(
        "swarm init --force-new-cluster --advertise-addr {address}"
    ));
    let rejoin = [
        "swarm",
        "join",
        "--token",
        &token,
        &format!("{address}:2377"),
    ];
    until("the worker to rejoin", &|| both.host(2).swarm(&rejoin));
    assert_eq!(swarm.nodes().unwrap().matches("Ready").count(), 2);
    assert_eq!(swarm.tasks().unwrap().len(), 2);
    is_connected();
}

#[test]
fn a_port_that_docker_user_restricts_is_restricted_after_the_import() {
    let both = Both::up(&[OLD]);
    let (lab, host) = (&both.swarm.lab, both.host(1));
    for (name, port) in [("office", 5432), ("public", 8080)] {
        let flags =
            format!("--name {name} --stop-grace-period 0s -p mode=host,published={port},target=80");
        both.docker(
            1,
            &format!("service create --detach {flags} {}", lab.web_image()),
        );
    }
    both.until_docker_runs(&["office=1/1", "public=1/1"]);
    let insert = |matches: &str| {
        let rule = format!("-I DOCKER-USER -p tcp -m conntrack {matches} -j DROP");
        host.exec("iptables", &rule.split(' ').collect::<Vec<_>>())
            .unwrap();
    };
    insert("--ctorigdstport 5432 --ctdir ORIGINAL ! -s 192.0.2.0/24");
    insert("--ctorigdstport 8080 -s 192.0.2.9");

    assert_says(
        &both.refused("--all"),
        &["service public: its port 8080/tcp would lose rules of DOCKER-USER"],
    );
    both.docker(
        1,
        "service update --detach --label-add swarm.traffic.allow=0.0.0.0/0,::/0 public",
    );
    assert_says(
        &both.ours("import docker --dry-run"),
        &["swarm.traffic.allow.5432/tcp=192.0.2.0/24"],
    );
    both.ours("import docker --all");

    until_page(&lab.client(), (host.ip(), 8080)).unwrap();
    until_page(host.netns(), (host.ip(), 5432)).unwrap();
    let office = std::net::SocketAddr::from((host.ip(), 5432));
    let connect = || {
        Ok(std::net::TcpStream::connect_timeout(
            &office,
            std::time::Duration::from_secs(1),
        )?)
    };
    lab.client().run(connect).unwrap_err();
}
