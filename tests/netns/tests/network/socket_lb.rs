//! Socket-level load balancing: VIPs that are translated at `connect`.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket},
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use swarm_testkit::{
    connection::{Connection, at, listen},
    netns::run,
    traffic::{UdpEcho, udp_round_trip},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, page};

use crate::network::underlay::ip;

const PER_PACKET: &str = "--label=swarm.traffic.translate=packet";
const PORT: u16 = 7000;

/// How many entries the first host has for flows to VIPs.
fn conntrack_entries(swarm: &Swarm) -> u64 {
    let table = swarm.manager().datapath(&["counters"]).unwrap();
    let rows = table.lines().filter(|row| row.starts_with("vip_"));
    let entries: Vec<u64> = rows
        .map(|row| row.split_whitespace().nth(1).unwrap().parse().unwrap())
        .collect();
    assert_eq!(entries.len(), 2, "{table}");
    entries.iter().sum()
}

/// A swarm of one host with a client, and the tasks and the VIP of the service `web`.
fn client_and_web(replicas: usize, flags: &[&str]) -> (Swarm, Task, Vec<Task>, Ipv4Addr) {
    let swarm = Swarm::up(1).unwrap();
    let create = ["network", "create", "--driver=overlay", "app"];
    swarm.manager().swarm(&create).unwrap();
    let client = swarm.create("client", 1, &["--network=app"]).unwrap();
    let flags = [&["--network=app"], flags].concat();
    let mut servers = swarm.create("web", replicas, &flags).unwrap();
    servers.retain(|task| !client.contains(task));
    let client = client.into_iter().next().unwrap();
    let vip = client.resolve("web").unwrap()[0];
    (swarm, client, servers, vip)
}

#[test]
fn the_label_selects_the_packet_path_and_open_sockets_keep_their_backend() {
    let (swarm, client, servers, vip) = client_and_web(1, &[]);
    let listener = listen(&servers[0].netns(), PORT).unwrap();
    let open = || Connection::open(&client.netns(), 0, at(vip.octets(), PORT), &listener).unwrap();
    let mut before = open();
    assert_eq!(conntrack_entries(&swarm), 0);
    let label = "--label-add=swarm.traffic.translate=packet";
    let update = ["service", "update", "--detach", label, "web"];
    swarm.manager().swarm(&update).unwrap();
    wait::until_true("a flow", CONVERGE_TIMEOUT, || {
        open().check(1).unwrap();
        conntrack_entries(&swarm) > 0
    })
    .unwrap();
    before.check(1).unwrap();
}

#[test]
fn a_task_is_not_stopped_before_a_lost_syn_is_repeated() {
    /// The client's node waits for four seconds. An attempt that takes longer shows nothing.
    const IN_TIME: Duration = Duration::from_millis(2500);
    let (swarm, client, _, vip) = client_and_web(1, &[]);
    let manager = swarm.manager();
    let nft = |task: &Task, rules: &str| run(task.netns().command("nft").arg(rules));
    let attempt = || {
        manager.swarm(&["service", "scale", "web=2"]).unwrap();
        let mut servers = swarm.tasks().unwrap();
        servers.retain(|task| *task != client);
        let lose = "add table ip lose; \
            add chain ip lose in { type filter hook input priority 0; policy drop; }";
        for task in &servers {
            nft(task, lose).unwrap();
        }
        let start = Instant::now();
        thread::scope(|scope| {
            let get = || client.netns().run(|| page((vip, 80).into()));
            // The SYNs are repeated at the same moment. More of them would overflow the server's
            // backlog of 9, and its kernel would answer with SYN cookies.
            let requests = [(); 8].map(|()| scope.spawn(get));
            let shows = |what, text, count| {
                let shown = || manager.datapath(&[what]).unwrap().matches(text).count() >= count;
                wait::until_true(text, CONVERGE_TIMEOUT, shown).unwrap();
            };
            shows("flows", "opening", requests.len());
            let scale = ["service", "scale", "--detach", "web=1"];
            manager.swarm(&scale).unwrap();
            shows("show", "draining", 1);
            for task in &servers {
                let _stopped_meanwhile = nft(task, "delete table ip lose");
            }
            let is_in_time = start.elapsed() < IN_TIME;
            let pages: Vec<_> = requests.map(|request| request.join().unwrap()).into();
            assert!(!is_in_time || pages.iter().all(Result::is_ok), "{pages:?}");
            is_in_time
        })
    };
    wait::until_true("an attempt in time", 4 * CONVERGE_TIMEOUT, attempt).unwrap();
}

#[test]
fn a_socket_gets_its_backend_without_a_flow_and_learns_when_it_is_lost() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    swarm
        .manager()
        .swarm(&["network", "create", "--driver=overlay", "app"])
        .unwrap();
    swarm
        .create(
            "web",
            1,
            &["--network=app", "--constraint=node.hostname==host2"],
        )
        .unwrap();
    let tasks = swarm
        .create(
            "client",
            1,
            &["--network=app", "--constraint=node.hostname==host1"],
        )
        .unwrap();
    let (asker, vip) = (tasks[0].netns(), tasks[0].resolve("web").unwrap()[0]);
    let _listener = listen(&tasks[1].netns(), PORT).unwrap();
    let connect = |to| asker.run(|| Ok(TcpStream::connect(to)?));
    let asked = [IpAddr::V4(vip), vip.to_ipv6_mapped().into()].map(|ip| SocketAddr::new(ip, PORT));
    let waiting = asked.map(|to| connect(to).unwrap());
    asker.run(|| page((vip, 80).into())).unwrap();
    let flows = swarm.manager().datapath(&["flows"]).unwrap();
    let is_listed = |line: &&str| {
        ["client.1", "web.1", "open"]
            .iter()
            .all(|it| line.contains(it))
    };
    assert_eq!(flows.lines().filter(is_listed).count(), 2, "{flows}");
    // The background probes between the two hosts have one entry, once they have begun.
    assert!(conntrack_entries(&swarm) <= 1, "{flows}");
    let _echo = UdpEcho::start(&tasks[1].on_app().unwrap(), PORT).unwrap();
    udp_round_trip(&asker, asked[0]).unwrap();

    swarm.lab.host_mut(1).kill_agent().unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    assert_eq!(
        waiting.each_ref().map(|stream| stream.peer_addr().unwrap()),
        asked
    );
    ip(swarm.lab.host(2).netns(), "link set eth0 down");
    for mut stream in waiting {
        stream.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
        assert_eq!(
            stream.read(&mut [0]).unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
    }
    let refused = connect(asked[0]).unwrap_err();
    assert!(format!("{refused:#}").contains("refused"), "{refused:#}");
}

#[test]
fn after_a_backend_has_ended_its_last_bytes_are_read_and_writing_fails() {
    let swarm = Swarm::up(1).unwrap();
    swarm
        .manager()
        .swarm(&["network", "create", "--driver=overlay", "app"])
        .unwrap();
    let server = swarm
        .create("web", 1, &["--network=app"])
        .unwrap()
        .remove(0);
    let tasks = swarm.create("client", 1, &["--network=app"]).unwrap();
    let asker = tasks.iter().find(|task| **task != server).unwrap();
    let (listener, vip) = (
        listen(&server.netns(), PORT).unwrap(),
        asker.resolve("web").unwrap()[0],
    );
    let mut stream = asker
        .netns()
        .run(|| Ok(TcpStream::connect((vip, PORT))?))
        .unwrap();
    listener.accept().unwrap().0.write_all(b"bye").unwrap();
    swarm
        .manager()
        .swarm(&["service", "scale", "--detach", "web=0"])
        .unwrap();
    wait::until_true("the backend to be gone", CONVERGE_TIMEOUT, || {
        swarm.tasks().unwrap().len() == 1
    })
    .unwrap();
    wait::until_true("the socket to be reset", CONVERGE_TIMEOUT, || {
        stream.write(b"lost").is_err()
    })
    .unwrap();
    assert_eq!(std::io::read_to_string(&stream).unwrap(), "bye");
}

#[test]
fn sockets_are_spread_over_all_backends_and_other_tasks_get_no_socket_lb() {
    let swarm = Swarm::up(1).unwrap();
    swarm
        .manager()
        .swarm(&["network", "create", "--driver=overlay", "app"])
        .unwrap();
    let tasks = swarm
        .create(
            "web",
            3,
            &["--network=app", "--label=swarm.traffic.translate=connect"],
        )
        .unwrap();
    swarm.create("stranger", 1, &[]).unwrap();
    let maps = swarm.manager().datapath(&["show"]).unwrap();
    assert!(maps.contains("shortcuts (3)"), "{maps}");
    let server = SocketAddr::from((tasks[0].resolve("web").unwrap()[0], 80));
    let mut reached = std::collections::BTreeSet::new();
    let all = || {
        reached.insert(tasks[0].netns().run(|| page(server)).unwrap().hostname);
        reached.len() == 3
    };
    wait::until_true("every backend to respond", CONVERGE_TIMEOUT, all).unwrap();
    let refused = swarm.create("alone", 1, &[PER_PACKET]).unwrap_err();
    assert!(
        format!("{refused:#}").contains("needs a network"),
        "{refused:#}"
    );
}

/// Sends a datagram, has its receiver reply, and returns which of the servers that was.
fn round_trip(client: &UdpSocket, to: SocketAddr, servers: &[UdpSocket]) -> usize {
    client.send_to(b"x", to).unwrap();
    let reply = |server: &UdpSocket| {
        let asked = server.recv_from(&mut [0]);
        asked.is_ok_and(|(_, from)| server.send_to(b"x", from).is_ok())
    };
    let responder = || servers.iter().position(reply).context("no datagram");
    let server = wait::until("a server", CONVERGE_TIMEOUT, responder).unwrap();
    client.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    assert_eq!(client.recv_from(&mut [0]).unwrap().1, to);
    server
}

fn bind(task: &Task, port: u16) -> UdpSocket {
    let socket = task
        .netns()
        .run(|| Ok(UdpSocket::bind(("0.0.0.0", port))?))
        .unwrap();
    socket.set_nonblocking(port != 0).unwrap();
    socket
}

#[test]
fn datagrams_need_no_flow_and_keep_their_backend_until_it_goes() {
    let swarm = Swarm::up(1).unwrap();
    let manager = swarm.manager();
    manager
        .swarm(&["network", "create", "--driver=overlay", "app"])
        .unwrap();
    let asker = swarm
        .create("client", 1, &["--network=app"])
        .unwrap()
        .remove(0);
    let mut known = vec![asker.on_app().unwrap().address];
    let mut servers = Vec::new();
    let mut serve = |servers: &mut Vec<UdpSocket>| {
        for task in swarm.tasks().unwrap() {
            let address = task.on_app().unwrap().address;
            if !known.contains(&address) {
                known.push(address);
                servers.push(bind(&task, PORT));
            }
        }
    };
    swarm.create("web", 1, &["--network=app"]).unwrap();
    serve(&mut servers);
    let vip = SocketAddr::from((asker.resolve("web").unwrap()[0], PORT));
    let clients = [(); 20].map(|()| bind(&asker, 0));
    let ask_all = |servers: &[_]| {
        clients
            .each_ref()
            .map(|client| round_trip(client, vip, servers))
    };
    assert_eq!(ask_all(&servers), [0; 20]);
    manager.swarm(&["service", "scale", "web=3"]).unwrap();
    serve(&mut servers);
    assert_eq!(ask_all(&servers), [0; 20]);
    manager
        .swarm(&[
            "service",
            "update",
            "--force",
            "--update-parallelism=0",
            "web",
        ])
        .unwrap();
    serve(&mut servers);
    let now = ask_all(&servers);
    assert!(
        now.iter().all(|server| *server >= 3) && now != [now[0]; 20],
        "{now:?}"
    );
    let flows = manager.datapath(&["flows"]).unwrap();
    assert_eq!(flows.matches("udp").count(), clients.len(), "{flows}");
    assert_eq!(conntrack_entries(&swarm), 0);
    // `round_trip` checks from where each response seems to come.
    round_trip(&clients[0], (known[now[0] + 1], PORT).into(), &servers);
    round_trip(&clients[0], vip, &servers);
}
