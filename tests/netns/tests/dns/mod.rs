//! Names and VIPs inside tasks: DNS at 127.0.0.11, balancing over a service's tasks for every
//! protocol, a task that connects to its own service, and connections to the outside.

mod dockerd_parity;
mod egress;
mod handover;
mod leaks;
mod peer_discovery;
mod resolv_conf;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
};

use swarm_testkit::{
    traffic::{Endpoint, UdpEcho, seen_source, udp_round_trip},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, page};

#[test]
fn a_service_name_resolves_to_a_vip_that_reaches_every_task() {
    let swarm = Swarm::up(3).unwrap();
    let tasks = swarm.create_web(3).unwrap();
    let vip = wait::until("the name web", CONVERGE_TIMEOUT, || {
        let addresses = tasks[0].resolve("web")?;
        anyhow::ensure!(addresses.len() == 1, "web is {addresses:?}");
        Ok(addresses[0])
    })
    .unwrap();
    let mut own: Vec<_> = tasks
        .iter()
        .map(|task| task.on_app().unwrap().address)
        .collect();
    own.sort_unstable();
    assert!(!own.contains(&vip), "{vip} is a task's own address");
    for task in &tasks {
        assert_eq!(task.resolve("web").unwrap(), [vip]);
        assert_eq!(task.resolve("WEB").unwrap(), [vip], "names have no case");
        assert_eq!(task.resolve("tasks.web").unwrap(), own);
        assert!(task.exec(&["nslookup", "nothing-of-that-name"]).is_err());
    }
    // A task can be a DNS server itself.
    let any = (Ipv4Addr::UNSPECIFIED, 53);
    let own_server = tasks[0]
        .netns()
        .run(|| Ok((UdpSocket::bind(any)?, TcpListener::bind(any)?)));
    own_server.unwrap();
    for task in &tasks {
        let server = SocketAddr::from((vip, 80));
        let responders: BTreeSet<String> = (0..60)
            .map(|_| task.netns().run(|| page(server)).unwrap().hostname)
            .collect();
        assert_eq!(
            responders.len(),
            3,
            "through {vip} only {responders:?}, the client among them"
        );
        task.exec(&["ping", "-c", "2", "-W", "2", "web"]).unwrap();
    }
    datagrams_through(vip, &tasks);
}

fn datagrams_through(vip: Ipv4Addr, tasks: &[Task]) {
    let echoes: Vec<_> = tasks
        .iter()
        .map(|task| UdpEcho::start(&task.on_app().unwrap(), 7000).unwrap())
        .collect();
    for task in tasks {
        for _ in 0..10 {
            udp_round_trip(&task.netns(), SocketAddr::from((vip, 7000))).unwrap();
        }
    }
    drop(echoes);
}

#[test]
fn connections_to_the_outside_come_from_the_hosts_address() {
    let swarm = Swarm::up(2).unwrap();
    let mut tasks = swarm.create_web(2).unwrap();
    // A task without an overlay network can connect to the outside too.
    tasks.extend(
        swarm
            .create("alone", 1, &[])
            .unwrap()
            .into_iter()
            .filter(|task| task.address(swarm_tests_netns::APP).is_err()),
    );
    assert_eq!(tasks.len(), 3);
    let outside = Endpoint {
        netns: swarm.lab.client(),
        address: swarm.lab.client_ip(),
    };
    let echo = UdpEcho::start(&outside, 0).unwrap();
    for task in &tasks {
        let host = swarm.lab.host(task.host);
        let source = wait::until("outbound traffic", CONVERGE_TIMEOUT, || {
            seen_source(&task.netns(), &outside)
        })
        .unwrap();
        assert_eq!(source.ip(), host.ip());
        udp_round_trip(&task.netns(), echo.address).unwrap();
        task.exec(&["ping", "-c", "2", "-W", "2", &outside.address.to_string()])
            .unwrap();
    }
}

#[test]
fn networks_with_the_same_subnet_are_apart_on_one_node() {
    let swarm = Swarm::up(1).unwrap();
    for colour in ["red", "blue"] {
        let network = ["network", "create", "--driver", "overlay"];
        let subnet = ["--subnet", "10.9.0.0/24", colour];
        let words = [&network[..], &subnet].concat();
        swarm.manager().swarm(&words).unwrap();
        let flags = ["--network", colour, "--hostname", colour];
        swarm.create(&format!("{colour}-web"), 2, &flags).unwrap();
    }
    let outside = Endpoint {
        netns: swarm.lab.client(),
        address: swarm.lab.client_ip(),
    };
    let echo = UdpEcho::start(&outside, 0).unwrap();
    let mut addresses = BTreeMap::<_, usize>::new();
    for task in swarm.tasks().unwrap() {
        *addresses
            .entry(task.address("10.9.0.").unwrap())
            .or_default() += 1;
        let own = SocketAddr::from(([127, 0, 0, 1], 80));
        let own = wait::until("the task's page", CONVERGE_TIMEOUT, || {
            task.netns().run(|| page(own))
        });
        let colour = own.unwrap().hostname;
        for server in [2, 3, 4].map(|last| SocketAddr::from(([10, 9, 0, last], 80))) {
            let page = task.netns().run(|| page(server)).unwrap();
            assert_eq!(page.hostname, colour, "{server}");
        }
        udp_round_trip(&task.netns(), echo.address).unwrap();
    }
    assert_eq!(addresses.into_values().collect::<Vec<_>>(), [2, 2]);
}

/// A query can carry anything to whoever answers for the name.
#[test]
fn a_task_that_cannot_reach_the_outside_cannot_query_its_dns_either() {
    let swarm = Swarm::up(1).unwrap();
    let address = swarm.lab.client_ip();
    let bind = || Ok(UdpSocket::bind((address, 53))?);
    let server = swarm.lab.client().run(bind).unwrap();
    server.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    let manager = swarm.manager();
    let closed = [
        "network",
        "create",
        "--driver=overlay",
        "--internal",
        "closed",
    ];
    manager.swarm(&closed).unwrap();
    let dns = format!("--dns={address}");
    let inside = swarm
        .create("inside", 1, &["--network=closed", &dns])
        .unwrap();
    assert!(inside[0].exec(&["nslookup", "secret.example"]).is_err());
    let both = swarm.create("outside", 1, &[&dns]).unwrap();
    let outside = both.iter().find(|task| !inside.contains(task)).unwrap();
    assert!(outside.exec(&["nslookup", "open.example"]).is_err());
    let mut query = [0; 512];
    let (length, _) = server.recv_from(&mut query).unwrap();
    let first = query[..length].windows(4).any(|part| part == b"open");
    assert!(first, "{:?}", String::from_utf8_lossy(&query[..length]));
}
