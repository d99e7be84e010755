//! Nodes with public addresses encrypt everything between them, without any option.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, UdpSocket},
    thread,
};

use swarm_testkit::{
    connection::{Connection, at, listen},
    http,
    lab::{Lab, Plan},
    netns::{Netns, run},
    traffic::bulk,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task};

use super::encryption::{Capture, change_keys, tunnels};
use crate::observability::status::until_problems;

/// A second published port and the one behind it, on which the test listens in the task's place.
const RAW: (u16, u16) = (8081, 81);

fn public_lab(hosts: usize) -> Lab {
    Lab::start(&Plan::from_environment(hosts).unwrap().public()).unwrap()
}

/// A client on host 1, and a published server on host 2.
pub(crate) fn client_and_server(swarm: &Swarm) -> [Task; 2] {
    swarm.run("network create --driver overlay app").unwrap();
    let ports = format!("--publish={PUBLISHED}:80 --publish={}:{}", RAW.0, RAW.1);
    let server = swarm.start("web", 2, &format!("--network=app {ports}"));
    let client = swarm.start("client", 1, "--network=app");
    [client.unwrap(), server.unwrap()]
}

/// The paths from host 1 whose requests or replies can be read on the wire to host 2.
pub(crate) fn readable(swarm: &Swarm, [client, server]: &[Task; 2]) -> Vec<&'static str> {
    let [one, two] = [1, 2].map(|number| swarm.lab.host(number));
    let capture = Capture::start(two, swarm.lab.directory());
    let paths: [(&str, Netns, SocketAddr); 3] = [
        (
            "overlay",
            client.netns(),
            (server.on_app().unwrap().address, 80).into(),
        ),
        ("mesh", swarm.lab.client(), (one.ip(), PUBLISHED).into()),
        (
            "loopback",
            one.netns().clone(),
            ([127, 0, 0, 1], PUBLISHED).into(),
        ),
    ];
    for (name, from, to) in &paths {
        let request = || from.run(|| http::get(*to, &format!("/?planted-{name}")));
        wait::until(name, CONVERGE_TIMEOUT, request).unwrap();
    }

    // tcpdump gets packets late. With this one, it has all that came before.
    let socket = swarm.lab.client().run(|| Ok(UdpSocket::bind("0.0.0.0:0")?));
    socket.unwrap().send_to(b"the end", (two.ip(), 9)).unwrap();
    let has_all = || capture.has_seen(b"the end");
    wait::until_true("the capture", CONVERGE_TIMEOUT, has_all).unwrap();

    let planted = paths.map(|(name, ..)| (name, format!("planted-{name}")));
    let all = planted.into_iter().chain([("reply", "saw client".into())]);
    let seen = all.filter(|(_, words)| capture.has_seen(words.as_bytes()));
    seen.map(|(name, _)| name).collect()
}

/// Drops the UDP between two hosts that a firewall for Docker does not admit.
pub(crate) fn admit_only_dockers_ports(lab: &Lab) {
    for (from, to) in [(1, 2), (2, 1)] {
        let others = "udp dport != { 4789, 7946 }";
        lab.drop_matching(from, to, others).unwrap();
    }
}

/// An upload and a download from outside, through host 1.
pub(crate) fn through_the_mesh(swarm: &Swarm, server: &Task) {
    let listener = listen(&server.netns(), RAW.1).unwrap();
    let entry = at(swarm.manager().ip().octets(), RAW.0);
    let Connection { client, server } =
        Connection::open(&swarm.lab.client(), 0, entry, &listener).unwrap();

    let sent: Vec<u8> = (0..=250).cycle().take(5_000_000).collect();
    for (mut from, mut to) in [(&client, &server), (&server, &client)] {
        let mut received = vec![0; sent.len()];
        thread::scope(|scope| {
            scope.spawn(|| from.write_all(&sent).unwrap());
            to.read_exact(&mut received).unwrap();
        });
        assert!(received == sent, "other bytes have arrived");
    }
}

fn mtu(task: &Task) -> String {
    let link = run(task.netns().command("ip").args(["link", "show", "eth0"])).unwrap();
    let mut words = link.split(' ').skip_while(|word| *word != "mtu");
    words.nth(1).unwrap().into()
}

#[test]
fn nothing_is_readable_between_public_nodes_behind_a_firewall_for_docker() {
    let lab = public_lab(2);
    admit_only_dockers_ports(&lab);
    let mut swarm = Swarm::on(lab).unwrap();
    let tasks = client_and_server(&swarm);
    let [client, server] = &tasks;
    assert_eq!(readable(&swarm, &tasks), [""; 0]);
    assert_eq!(mtu(server), "1370");
    swarm.run("network test").unwrap();

    let (on_app, entry) = (server.on_app().unwrap(), swarm.manager().ip());
    bulk(&client.netns(), &on_app, 20_000_000).unwrap();
    through_the_mesh(&swarm, server);

    let listener = listen(&server.netns(), RAW.1).unwrap();
    let outside = swarm.lab.client();
    let mut connection =
        Connection::open(&outside, 0, at(entry.octets(), RAW.0), &listener).unwrap();
    change_keys(&swarm);
    assert_eq!(readable(&swarm, &tasks), [""; 0]);
    connection.check(1).unwrap();

    for number in [1, 2] {
        swarm.lab.host_mut(number).kill_agent().unwrap();
        swarm.lab.host_mut(number).spawn_agent().unwrap();
        assert_eq!(readable(&swarm, &tasks), [""; 0]);
        connection.check(2).unwrap();
        assert_eq!(tasks.each_ref().map(mtu), ["1370"; 2]);
    }
}

#[test]
fn a_blocked_tunnel_is_named_and_leads_to_no_clear_text_until_the_subnet_is_trusted() {
    let mut lab = public_lab(2);
    for (from, to) in [(1, 2), (2, 1)] {
        lab.drop_matching(from, to, "udp dport 7946").unwrap();
    }
    let capture = Capture::start(lab.host(2), lab.directory());
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    let swarm = Swarm { lab };
    let own = swarm.manager().ip();
    swarm
        .run(&format!("swarm init --advertise-addr={own}"))
        .unwrap();

    let (token, address) = (swarm.worker_token().unwrap(), swarm.manager_address());
    let mut join = swarm.lab.host(2).swarm_command();
    let joined = join.args(["swarm", "join", "--token", &token, &address]);
    let said = String::from_utf8(joined.output().unwrap().stderr).unwrap();
    assert!(said.contains("Open UDP port 7946 in both"), "{said}");
    let broken = "path host1: the overlay path to host2 is broken: WireGuard gets no reply: a firewall may block UDP port 7946";
    until_problems(swarm.manager(), &[broken]);
    // The length, the checksum and the flags of VXLAN follow its port.
    let mut vxlan =
        (0..1500_u16).map(|length| [[0x12, 0xb5], length.to_be_bytes(), [0, 0], [8, 0]]);
    assert!(!vxlan.any(|header| capture.has_seen(header.as_flattened())));
    drop(capture);

    let trusted = format!("swarm update --trusted-subnets={own}/24");
    swarm.run(&trusted).unwrap();
    for host in swarm.lab.hosts() {
        let has_none = || tunnels(host).is_ok_and(|all| all.is_empty());
        wait::until_true("no tunnel", CONVERGE_TIMEOUT, has_none).unwrap();
    }
    let tasks = client_and_server(&swarm);
    assert_eq!(mtu(&tasks[1]), "1450");
    let all = ["overlay", "mesh", "loopback", "reply"];
    assert_eq!(readable(&swarm, &tasks), all);

    swarm.run("swarm update --tunnel-port=7000").unwrap();
    swarm.run("swarm update --trusted-subnets=none").unwrap();
    for host in swarm.lab.hosts() {
        let has_one = || tunnels(host).is_ok_and(|all| !all.is_empty());
        wait::until_true("a tunnel", CONVERGE_TIMEOUT, has_one).unwrap();
    }
    assert_eq!(readable(&swarm, &tasks), [""; 0]);
    bulk(&tasks[0].netns(), &tasks[1].on_app().unwrap(), 5_000_000).unwrap();

    // The tunnels' own port does not count as taken, so the way back is open at once.
    for port in [7001, 7000] {
        swarm
            .run(&format!("swarm update --tunnel-port={port}"))
            .unwrap();
    }
    assert_eq!(readable(&swarm, &tasks), [""; 0]);
}
