//! Conntrack and SNAT under load: connections outlive floods and port collisions, and none gets
//! another's packets.

use std::{
    net::{SocketAddrV4, TcpListener, UdpSocket},
    thread,
};

use anyhow::Context as _;
use swarm_testkit::{
    connection::{Connection, DEADLINE, at, connect_from, echo, flood, listen},
    netns::Netns,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

/// The published port and the one behind it, on which the test listens in the task's place.
const PORTS: (u16, u16) = (8081, 81);
/// The flows of one flood to one port.
const FLOOD_FLOWS: u16 = 33_000;
/// Source ports that a client uses one after the other. The kernel gives none of them to others in
/// the task.
const SOURCES: std::ops::Range<u16> = 5_000..30_000;
/// Connections of one task to one address outside.
const OUTSIDE: u32 = 6_000;

/// Two hosts, a task on each that is only a client, and one task that is the server.
struct Scene {
    swarm: Swarm,
    asking: Vec<Task>,
    server_task: Task,
    /// The VIP of the server task.
    service: SocketAddrV4,
    listener: TcpListener,
}

fn scene() -> Scene {
    let swarm = Swarm::up(2).unwrap();
    let asking = swarm.create_web(2).unwrap();
    let (port, target) = PORTS;
    let publish = ["tcp", "udp"].map(|kind| format!("{port}:{target}/{kind}"));
    // The port opens only when the test listens there.
    let flags = ["--detach", "--network", "app"];
    let ports = ["--publish", &publish[0], "--publish", &publish[1]];
    // These tests are about conntrack.
    let per_packet = ["--label=swarm.traffic.translate=packet"];
    let flags = [&flags[..], &ports, &per_packet].concat();
    let mut tasks = swarm.create("answering", 1, &flags).unwrap();
    tasks.retain(|task| !asking.contains(task));
    let server_task = tasks.remove(0);
    let listener = listen(&server_task.netns(), target).unwrap();
    echo(&server_task.netns(), target).unwrap();
    let vip = wait::until("the service's name", CONVERGE_TIMEOUT, || {
        let found = asking[0].resolve("answering")?;
        found.first().copied().context("no address")
    })
    .unwrap();
    let scene = Scene {
        service: at(vip.octets(), target),
        swarm,
        asking,
        server_task,
        listener,
    };
    for (from, to) in [
        (scene.swarm.lab.client(), scene.published(1)),
        (scene.swarm.lab.client(), scene.published(2)),
        (scene.elsewhere().netns(), scene.service),
    ] {
        wait::until("the service to be reached", CONVERGE_TIMEOUT, || {
            Connection::open(&from, 0, to, &scene.listener)
        })
        .unwrap();
    }
    scene
}

impl Scene {
    fn published(&self, host: usize) -> SocketAddrV4 {
        at(self.swarm.lab.host(host).ip().octets(), PORTS.0)
    }

    /// A task on the other host than the server task.
    fn elsewhere(&self) -> &Task {
        let mut asking = self.asking.iter();
        asking
            .find(|task| task.host != self.server_task.host)
            .unwrap()
    }

    fn open(&self, from: &Netns, source: u16, to: SocketAddrV4) -> Connection {
        Connection::open(from, source, to, &self.listener).unwrap()
    }
}

#[test]
fn idle_connections_outlive_a_flood_and_its_source_ports_can_be_used_again() {
    let scene = scene();
    let (client, task) = (scene.swarm.lab.client(), scene.elsewhere().netns());
    let mut idle = [
        scene.open(&client, 0, scene.published(1)),
        scene.open(&task, 0, scene.service),
    ];
    flood(&client, scene.published(1), FLOOD_FLOWS).unwrap();
    flood(&task, scene.service, FLOOD_FLOWS).unwrap();
    one_datagram_each(&scene, &task);
    for (connection, word) in idle.iter_mut().zip(1..) {
        connection.check(word).unwrap();
    }
    directly_after_virtually(&scene, &task);
    long_datagrams(&scene, &client, &task);
    services_change_beside_the_flows(&scene);
}

/// `cargo xtask bench conntrack` measures the CPU time of this.
fn services_change_beside_the_flows(scene: &Scene) {
    scene.swarm.run("service rm answering").unwrap();
    scene.swarm.until_tasks(scene.asking.len()).unwrap();
    scene.swarm.create("later", 1, &[]).unwrap();
}

/// Flows that get no reply displace each other, and the operator sees how many.
fn one_datagram_each(scene: &Scene, task: &Netns) {
    let service = scene.service.ip().octets();
    let sent = task.run(|| {
        for source in 5_000..5_000 + FLOOD_FLOWS {
            let socket = UdpSocket::bind(at([0; 4], source))?;
            // More flows than the table of the largest host has room for.
            for closed in PORTS.1 + 1..=PORTS.1 + 13 {
                socket.send_to(b"crowd", at(service, closed))?;
            }
        }
        Ok(())
    });
    sent.unwrap();
    let host = scene.swarm.lab.host(scene.elsewhere().host);
    let counters = host.datapath(&["counters"]).unwrap();
    let mut lines = counters.lines();
    let line = lines.find(|line| line.starts_with("vip_opening"));
    let evicted = line.and_then(|line| line.split_whitespace().last());
    let evicted: u64 = evicted.unwrap().parse().unwrap();
    assert!(evicted > 0, "{counters}");
}

/// A client's port that was used through the VIP reaches the task directly, too.
fn directly_after_virtually(scene: &Scene, task: &Netns) {
    let backend = scene.server_task.on_app().unwrap().address;
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in SOURCES {
                scene.listener.accept().unwrap();
            }
        });
        let opened = task.run(|| {
            for source in SOURCES {
                drop(connect_from(source, scene.service)?);
            }
            Ok(())
        });
        opened.unwrap();
    });
    let direct = at(backend.octets(), PORTS.1);
    for source in SOURCES.step_by(400) {
        scene.open(task, source, direct).check(1).unwrap();
    }
}

/// Longer than a packet: requests and replies come in fragments.
fn long_datagrams(scene: &Scene, client: &Netns, task: &Netns) {
    for (from, to) in [
        (client, scene.published(1)),
        (client, scene.published(2)),
        (task, scene.service),
    ] {
        let asked = from.run(|| {
            let socket = UdpSocket::bind(at([0; 4], 0))?;
            socket.set_read_timeout(Some(DEADLINE))?;
            socket.connect(to)?;
            let (request, mut reply) = ([7; 4_000], [0; 5_000]);
            socket.send(&request)?;
            let length = socket.recv(&mut reply)?;
            anyhow::ensure!(reply[..length] == request, "{length} bytes");
            Ok(())
        });
        if let Err(error) = asked {
            let hosts = scene.swarm.lab.hosts().iter();
            let counters = hosts.map(|host| host.datapath(&["counters"]).unwrap());
            let counters: Vec<String> = counters.collect();
            panic!("{to}: {error:#}\n{}", counters.join("\n"));
        }
    }
}

#[test]
fn clients_nodes_and_tasks_share_ports_without_losing_connections() {
    let scene = scene();
    let client = scene.swarm.lab.client();
    one_source_port_to_two_nodes(&scene, &client);
    a_nodes_process_takes_a_published_port(&scene, &client);
    many_to_one_address(&scene, &client);
}

fn one_source_port_to_two_nodes(scene: &Scene, client: &Netns) {
    for source in 40_000..40_020 {
        let mut both = [1, 2].map(|host| scene.open(client, source, scene.published(host)));
        for (connection, word) in both.iter_mut().zip(1..) {
            connection.check(word).unwrap();
        }
    }
}

/// As the SSH server of a node would with `--publish 22:80`.
fn a_nodes_process_takes_a_published_port(scene: &Scene, client: &Netns) {
    let node = scene.swarm.lab.host(1).netns();
    let to = scene.published(1);
    let mut earlier = scene.open(client, 0, to);
    let own = listen(node, PORTS.0).unwrap();
    let mut later = Connection::open(client, 0, to, &own).unwrap();
    later.check(1).unwrap();
    earlier.check(2).unwrap();
    drop(own);
    scene.open(client, 0, to).check(3).unwrap();
    // The node can still connect from that port.
    let outside = listen(client, PORTS.1).unwrap();
    let address = scene.swarm.lab.client_ip().octets();
    let from_there = Connection::open(node, PORTS.0, at(address, PORTS.1), &outside);
    from_there.unwrap().check(4).unwrap();
}

/// Each connection uses one of the node's ports, and the server remembers it for a minute.
fn many_to_one_address(scene: &Scene, client: &Netns) {
    let server = listen(client, PORTS.1).unwrap();
    let to = at(scene.swarm.lab.client_ip().octets(), PORTS.1);
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..OUTSIDE {
                server.accept().unwrap();
            }
        });
        let opened = scene.elsewhere().netns().run(|| {
            for number in 0..OUTSIDE {
                connect_from(0, to).with_context(|| format!("connection {number}"))?;
            }
            Ok(())
        });
        opened.unwrap();
    });
}
