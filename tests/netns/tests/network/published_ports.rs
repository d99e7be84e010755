//! Published ports as operators meet them: port conflicts with a host's processes, ports of a
//! single node, and ports with an allow-list.

use std::{
    collections::BTreeSet,
    io::Read as _,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    time::Duration,
};

use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task, page};

use crate::network::egress::{exchange, udp};

/// A port that no service publishes yet.
const LATER: u16 = 8081;
/// How long a connection is tried that must not open.
const REFUSED_AFTER: Duration = Duration::from_millis(500);

fn listen(host: &Host, port: u16) -> TcpListener {
    let any = (Ipv4Addr::UNSPECIFIED, port);
    host.netns()
        .run(move || Ok(TcpListener::bind(any)?))
        .unwrap()
}

/// Both command lines show the same about the port that a process of host 2 has.
fn until_reported(swarm: &Swarm, is_held: bool) {
    let manager = swarm.manager();
    let error = "port 8080/tcp in use on node host2";
    // Docker begins the message with a capital letter.
    let message = "process of this node has published port 8080/tcp of service web";
    let tasks = ["service", "ps", "--no-trunc", "web"];
    let node = ["node", "inspect", "--pretty", "host2"];
    wait::until("what is said of the port", CONVERGE_TIMEOUT, || {
        for (words, expected) in [(&tasks[..], error), (&node, message)] {
            for said in [manager.swarm(words)?, manager.docker(words)?] {
                anyhow::ensure!(said.contains(expected) == is_held, "{said}");
            }
        }
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_port_conflict_with_a_process_of_a_host_is_reported() {
    let swarm = Swarm::up(2).unwrap();
    swarm.create_web(1).unwrap();
    swarm.until_served().unwrap();
    let own = [PUBLISHED, LATER].map(|port| listen(swarm.lab.host(2), port));
    until_reported(&swarm, true);
    // The port stays with the process there, and leads to the service on the other host.
    let at = |number| SocketAddr::from((swarm.lab.host(number).ip(), PUBLISHED));
    let connected = swarm.lab.client().run(|| Ok(TcpStream::connect(at(2))?));
    let (mut accepted, _) = own[0].accept().unwrap();
    drop(connected.unwrap());
    assert_eq!(accepted.read(&mut [0]).unwrap(), 0);
    swarm.page_from_outside(1).unwrap();

    let publish = format!("{LATER}:80");
    let image = swarm.lab.web_image();
    let create = [
        "service",
        "create",
        "--detach",
        "--publish",
        &publish,
        &image,
    ];
    let created = swarm.manager().docker_command().args(create).output();
    let created = String::from_utf8(created.unwrap().stderr).unwrap();
    let warning = "WARNING: port 8081/tcp is in use by a process on node host2: ";
    assert!(created.contains(warning), "{created}");

    drop(own);
    until_reported(&swarm, false);
    swarm.until_served().unwrap();
}

/// The numbers that `service ps` shows for the tasks of a service, with their hosts.
fn chosen_ports(swarm: &Swarm, service: &str) -> BTreeSet<(String, u16)> {
    let format = "{{.Node}} {{.Ports}}";
    wait::until("ports of the tasks", CONVERGE_TIMEOUT, || {
        let words = ["service", "ps", "--format", format, service];
        let listed = swarm.manager().docker(&words)?;
        assert_eq!(listed, swarm.manager().swarm(&words)?);
        let port = |line: &str| {
            let (node, port) = line.split_once(" *:")?;
            let number = port.strip_suffix("->80/tcp")?.parse().ok()?;
            Some((node.to_owned(), number))
        };
        let ports: Option<BTreeSet<_>> = listed.lines().map(port).collect();
        ports.ok_or_else(|| anyhow::anyhow!("{listed}"))
    })
    .unwrap()
}

#[test]
fn a_port_of_one_node_gets_a_number_and_is_reached_from_everywhere() {
    let swarm = Swarm::up(2).unwrap();
    let flags = ["--publish", "mode=host,target=80"];
    swarm.create("one", 2, &flags).unwrap();
    swarm.create("other", 2, &flags).unwrap();
    let mut all = chosen_ports(&swarm, "one");
    all.append(&mut chosen_ports(&swarm, "other"));
    assert_eq!(all.len(), 4, "two tasks share a port: {all:?}");
    for (node, port) in &all {
        assert!((30_000..=32_767).contains(port), "{all:?}");
        let mut hosts = swarm.lab.hosts().iter();
        let host = hosts.find(|host| host.name() == node).unwrap();
        let outside = SocketAddr::from((host.ip(), *port));
        let seen = swarm.lab.client().run(|| page(outside)).unwrap();
        assert_eq!(seen.client, swarm.lab.client_ip().to_string());
        for address in [Ipv4Addr::LOCALHOST, host.ip()] {
            let own = SocketAddr::from((address, *port));
            host.netns().run(|| page(own)).unwrap();
        }
    }
}

#[test]
fn only_the_clients_that_a_label_names_reach_a_published_port() {
    let swarm = Swarm::up(3).unwrap();
    let label = |source: Ipv4Addr| format!("swarm.traffic.allow={source}");
    let (client, other) = (swarm.lab.client_ip(), swarm.lab.host(3).ip());
    let publish = format!("{PUBLISHED}:80");
    let flags = ["--publish", &publish, "--label", &label(client)];
    swarm.create("web", 1, &flags).unwrap();
    swarm.until_served().unwrap();
    // From host 3, another client than the one outside, through each of the other two. One of them
    // forwards, or host 3 has the task.
    let reached = |number: usize| {
        let server = SocketAddr::from((swarm.lab.host(number).ip(), PUBLISHED));
        let from = swarm.lab.host(3).netns();
        from.run(|| Ok(TcpStream::connect_timeout(&server, REFUSED_AFTER).is_ok()))
            .unwrap()
    };
    assert!(!reached(1) && !reached(2));
    let update = [
        "service",
        "update",
        "--detach",
        "--label-add",
        &label(other),
        "web",
    ];
    swarm.manager().swarm(&update).unwrap();
    wait::until_true("the other client", CONVERGE_TIMEOUT, || {
        reached(1) && reached(2)
    })
    .unwrap();
    assert!(swarm.page_from_outside(1).is_err());

    let wrong = ["--label-add", "swarm.traffic.allow.9090=10.0.0.1", "web"];
    let words = [&["service", "update", "--detach"][..], &wrong].concat();
    let refused = crate::refusal(swarm.manager(), &words);
    let reason = "names a port that the service does not publish";
    assert!(refused.contains(reason), "{refused}");
}

#[test]
fn a_turn_servers_ranges_work_beside_other_services() {
    let swarm = Swarm::up(2).unwrap();
    let client = swarm.lab.client();
    let allow = format!(
        "swarm.traffic.allow=10.1.0.0/16,10.2.0.0/16,10.3.0.0/16,10.4.0.0/16,{}",
        swarm.lab.client_ip()
    );
    let ranges = [
        "-p",
        "49152-65535:49152-65535/udp",
        "-p",
        "65000-65535:65000-65535/tcp",
    ];
    let flags = [&ranges[..], &["--detach", "--label", &allow]].concat();
    let turn = swarm.create("turn", 2, &flags).unwrap();
    swarm.create_web(1).unwrap();
    swarm.until_served().unwrap();
    for port in [49_152, 65_535] {
        for task in &turn {
            // Each task opens a relay port and sends first, so that its peer's replies reach it.
            let peer = udp(&client, swarm.lab.client_ip(), 0);
            let relay = udp(&task.netns(), Ipv4Addr::UNSPECIFIED, port);
            let seen = exchange(&relay, peer.local_addr().unwrap(), &peer);
            assert_eq!(seen, (swarm.lab.host(task.host).ip(), port).into());
        }
    }
    let last = u16::MAX;
    let listen = |task: &Task| {
        task.netns()
            .run(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, last))?))
            .unwrap()
    };
    let _listeners: Vec<_> = turn.iter().map(listen).collect();
    for host in swarm.lab.hosts() {
        let to = SocketAddr::from((host.ip(), last));
        wait::until("the last port to be served", CONVERGE_TIMEOUT, || {
            client.run(|| Ok(TcpStream::connect_timeout(&to, REFUSED_AFTER)?))
        })
        .unwrap();
    }
}
