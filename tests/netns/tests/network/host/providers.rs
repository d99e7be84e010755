//! Hosts in the networks that providers hand out.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
};

use swarm_testkit::{
    lab::{Lab, Plan, Provider},
    traffic::{Endpoint, bulk, seen_source},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task, api, until_page};

use crate::{cli::walkthrough::walk_through, network::underlay::ip};

const BYTES: usize = 1 << 20;

/// Sends a megabyte to port 81 of a task through a node, and back.
fn echo(client: &Endpoint, node: Ipv4Addr, task: &Task) {
    let listener = task
        .netns()
        .run(|| Ok(TcpListener::bind("0.0.0.0:81")?))
        .unwrap();
    let connect = || {
        Ok(TcpStream::connect_timeout(
            &(node, 8081).into(),
            CONVERGE_TIMEOUT,
        )?)
    };
    let ends = [
        client.netns.run(connect).unwrap(),
        listener.accept().unwrap().0,
    ];
    for (mut from, mut to) in [(&ends[0], &ends[1]), (&ends[1], &ends[0])] {
        from.set_write_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
        to.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(move || from.write_all(&vec![1; BYTES]).unwrap());
            to.read_exact(&mut vec![0; BYTES]).unwrap();
        });
    }
}

fn carries_all_traffic(provider: Provider) {
    let lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let internet = lab.move_to(provider, &[PUBLISHED, 8081]).unwrap();
    lab.shorten_frames().unwrap();
    let swarm = Swarm::on(lab).unwrap();
    swarm.run("network create --driver=overlay app").unwrap();
    swarm
        .run("network create --driver=overlay --opt=encrypted private")
        .unwrap();
    let flags = format!(
        "--network=app --publish={PUBLISHED}:80 --publish=8081:81 --health-cmd=true --health-interval=1s"
    );
    let web = swarm.start("web", 1, &flags).unwrap();
    let db = swarm.start("db", 2, "--network=app").unwrap();
    until_page(&web.netns(), (web.resolve("db").unwrap()[0], 80)).unwrap();
    bulk(&db.netns(), &web.on_app().unwrap(), BYTES as u64).unwrap();

    for (host, task) in swarm.lab.hosts().iter().zip([&web, &db]) {
        for public in provider.public_addresses(host) {
            let page = until_page(&internet.netns, (public, PUBLISHED)).unwrap();
            assert_eq!(page.client, internet.address.to_string());
            echo(&internet, public, &web);
            // A stack calls its own public name.
            until_page(&db.netns(), (public, PUBLISHED)).unwrap();
        }
        let source = seen_source(&task.netns(), &internet).unwrap().ip();
        assert_eq!(source, Provider::public_address(host));
        bulk(&task.netns(), &internet, BYTES as u64).unwrap();
    }

    let client = swarm.start("client", 1, "--network=private").unwrap();
    let vault = swarm.start("vault", 2, "--network=private").unwrap();
    until_page(&client.netns(), (client.resolve("vault").unwrap()[0], 80)).unwrap();
    let vault = Endpoint {
        netns: vault.netns(),
        address: client.resolve("tasks.vault").unwrap()[0],
    };
    bulk(&client.netns(), &vault, BYTES as u64).unwrap();

    swarm.run("network test").unwrap();
    let status = swarm.run("status").unwrap();
    assert!(status.contains("No problems"), "{status}");
}

#[test]
fn hosts_at_aws_carry_all_traffic() {
    carries_all_traffic(Provider::AWS);
}

#[test]
fn hosts_at_azure_carry_all_traffic() {
    carries_all_traffic(Provider::AZURE);
}

#[test]
fn hosts_at_gcp_carry_all_traffic() {
    carries_all_traffic(Provider::GCP);
}

#[test]
fn hosts_at_hetzner_carry_all_traffic() {
    carries_all_traffic(Provider::HETZNER);
}

#[test]
fn hosts_at_digitalocean_carry_all_traffic() {
    carries_all_traffic(Provider::DIGITALOCEAN);
}

#[test]
fn the_walkthrough_passes_at_aws() -> anyhow::Result<()> {
    walk_through(Some(Provider::AWS))
}

#[test]
fn the_walkthrough_passes_at_azure() -> anyhow::Result<()> {
    walk_through(Some(Provider::AZURE))
}

#[test]
fn the_walkthrough_passes_at_gcp() -> anyhow::Result<()> {
    walk_through(Some(Provider::GCP))
}

#[test]
fn the_walkthrough_passes_at_hetzner() -> anyhow::Result<()> {
    walk_through(Some(Provider::HETZNER))
}

#[test]
fn the_walkthrough_passes_at_digitalocean() -> anyhow::Result<()> {
    walk_through(Some(Provider::DIGITALOCEAN))
}

#[test]
fn a_network_leaves_the_hosts_subnet_alone_and_one_that_takes_it_is_named() {
    let lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    let database = Endpoint {
        netns: lab.client(),
        address: Ipv4Addr::new(10, 0, 1, 200),
    };
    ip(&database.netns, "addr add 10.0.1.200/23 dev eth0");
    ip(lab.host(1).netns(), "addr add 10.0.0.11/23 dev eth0");
    ip(lab.host(1).netns(), "route add 10.0.0.0/8 via 10.0.0.1");
    ip(
        lab.host(1).netns(),
        "route add 10.0.2.0/24 dev eth0 table 52",
    );
    let swarm = Swarm::on(lab).unwrap();
    let task = swarm.create_web(1).unwrap().remove(0);
    task.address("10.1.0.").unwrap();
    seen_source(&task.netns(), &database).unwrap();
    let problems = || {
        api::get(swarm.manager(), "/swarm.v1/problems")
            .unwrap()
            .to_string()
    };
    assert!(!problems().contains("subnet-overlap"));
    let words = "network create --driver=overlay --subnet=10.0.1.0/24 back".split(' ');
    let created = swarm
        .manager()
        .swarm_command()
        .args(words)
        .output()
        .unwrap();
    let (said, expected) = (
        String::from_utf8_lossy(&created.stderr),
        "10.0.1.0/24 overlaps 10.0.0.0/23 of host1",
    );
    assert!(
        created.status.success() && said.contains(expected),
        "{said}"
    );
    wait::until_true("the problem", CONVERGE_TIMEOUT, || {
        problems().contains(expected)
    })
    .unwrap();
}
