//! Hosts in the networks that providers hand out.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
};

use swarm_testkit::{
    lab::{Lab, Plan, Shape},
    traffic::{Endpoint, bulk, seen_source},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task, api, until_page};

use crate::network::underlay::ip;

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

fn carries_all_traffic(shape: Shape) {
    let lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let internet = lab.reshape(shape).unwrap();
    lab.shorten_frames().unwrap();
    let swarm = Swarm::on(lab).unwrap();
    swarm.run("network create --driver=overlay app").unwrap();
    let flags = format!(
        "--network=app --publish={PUBLISHED}:80 --publish=8081:81 --health-cmd=true --health-interval=1s"
    );
    let web = swarm.start("web", 1, &flags).unwrap();
    let db = swarm.start("db", 2, "--network=app").unwrap();
    until_page(&web.netns(), (web.resolve("db").unwrap()[0], 80)).unwrap();
    bulk(&db.netns(), &web.on_app().unwrap(), BYTES as u64).unwrap();
    for (host, task) in swarm.lab.hosts().iter().zip([&web, &db]) {
        let (public, source) = (shape.public_address(host), shape.source_address(host));
        let page = until_page(&internet.netns, (public, PUBLISHED)).unwrap();
        assert_eq!(page.client, internet.address.to_string());
        echo(&internet, public, &web);
        assert_eq!(seen_source(&task.netns(), &internet).unwrap().ip(), source);
        bulk(&task.netns(), &internet, BYTES as u64).unwrap();
    }
    swarm.run("network test").unwrap();
}

#[test]
fn hosts_with_a_single_address_and_an_on_link_gateway_carry_all_traffic() {
    carries_all_traffic(Shape::SingleAddress);
}

#[test]
fn hosts_with_a_public_and_a_narrower_private_nic_carry_all_traffic() {
    carries_all_traffic(Shape::TwoNics);
}

#[test]
fn hosts_with_a_lower_second_address_carry_all_traffic() {
    carries_all_traffic(Shape::LowerAddress);
}

#[test]
fn hosts_with_a_floating_address_carry_all_traffic() {
    carries_all_traffic(Shape::FloatingAddress);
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
