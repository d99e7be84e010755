//! Planned changes lose no request: the server needs half a second before it listens, while clients
//! send requests all the time.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::Path,
};

use anyhow::bail;
use swarm_testkit::{lab::ipv6_of, netns::Netns, wait};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm,
    load::{Connections, Load, SERVER, push_server},
};

/// Clients and requests per second of each kind.
const RATE: (u32, u32) = (8, 200);

/// A client, and what it asks.
type Frontend = (Netns, SocketAddr);

/// Three replicas of the slow server, and a task on the first host that is a client of its VIP.
fn serve(swarm: &Swarm) -> ([Load; 6], [Frontend; 2]) {
    swarm.lab.add_ipv6().unwrap();
    push_server(
        &swarm.lab,
        Path::new(env!("CARGO_BIN_EXE_swarm-test-server")),
    )
    .unwrap();
    let manager = swarm.manager();
    let network = ["network", "create", "--driver", "overlay", "app"];
    manager.swarm(&network).unwrap();
    let flags = ["--network=app", "--constraint=node.hostname==host1"];
    let client = swarm.create("client", 1, &flags).unwrap()[0].clone();
    let publish = format!("--publish={PUBLISHED}:80");
    let words = [
        "service",
        "create",
        "--quiet",
        "--name=web",
        "--replicas=3",
        "--network=app",
        "--env=DELAY_MS=500",
        &publish,
        SERVER,
    ];
    manager.swarm(&words).unwrap();
    let virtual_ip = client.resolve("web").unwrap()[0];
    let outside = SocketAddr::from((manager.ip(), PUBLISHED));
    let inside = SocketAddr::from((virtual_ip, 80));
    let load = |name, from, to, kind| Load::start(name, from, to, kind, RATE);
    let (machine, task) = (swarm.lab.client(), client.netns());
    let ipv6 = SocketAddr::from((ipv6_of(manager.ip()), PUBLISHED));
    drop(connect(&(machine.clone(), ipv6)));
    let loads = [
        load("mesh over IPv6, new", &machine, ipv6, Connections::New),
        load("mesh over IPv6, kept", &machine, ipv6, Connections::Kept),
        load("mesh, new", &machine, outside, Connections::New),
        load("mesh, kept", &machine, outside, Connections::Kept),
        load("VIP, new", &task, inside, Connections::New),
        load("VIP, kept", &task, inside, Connections::Kept),
    ];
    (loads, [(machine, outside), (task, inside)])
}

fn check(loads: &[Load], phase: &str) {
    let mut lost = Vec::new();
    for load in loads {
        wait::until_true("requests", CONVERGE_TIMEOUT, || load.sent() >= 100).unwrap();
        let tally = load.take();
        if tally.failed > 0 {
            lost.push(format!("{phase}, {}: {tally}", load.name()));
        }
    }
    assert!(lost.is_empty(), "{}", lost.join("\n"));
}

/// The gate's part of the next test.
#[test]
fn a_slow_server_is_updated_without_a_lost_request() {
    let swarm = Swarm::up(3).unwrap();
    let (loads, _) = serve(&swarm);
    check(&loads, "at rest");

    swarm.run("service update --quiet --force web").unwrap();
    check(&loads, "update");
}

#[test]
fn a_slow_server_is_updated_scaled_and_drained_without_a_lost_request() {
    let swarm = Swarm::up(3).unwrap();
    let (loads, frontends) = serve(&swarm);
    check(&loads, "at rest");
    let manager = swarm.manager();
    for (phase, words) in [
        (
            "update",
            &["service", "update", "--quiet", "--force", "web"][..],
        ),
        ("scale up", &["service", "scale", "web=6"]),
        ("scale down", &["service", "scale", "web=3"]),
        (
            "drain",
            &["node", "update", "--availability=drain", "host3"],
        ),
    ] {
        manager.swarm(words).unwrap();
        wait::until(phase, CONVERGE_TIMEOUT, || {
            let tasks = swarm.tasks()?;
            let left = tasks.iter().any(|task| task.host == 3) && phase == "drain";
            if left || (phase == "scale down" && tasks.len() > 4) {
                bail!("running are {tasks:?}");
            }
            Ok(())
        })
        .unwrap();
        check(&loads, phase);
    }
    for load in loads {
        load.stop().unwrap();
    }
    let [outside, _] = &frontends;
    connections_outlive_their_port(&swarm, outside);
    connections_outlive_their_service(
        &swarm,
        &[(outside.0.clone(), moved(outside.1)), frontends[1].clone()],
    );
}

/// The same node's next port.
fn moved(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port() + 1)
}

fn connect((from, to): &Frontend) -> TcpStream {
    let connect = || Ok(TcpStream::connect_timeout(to, CONVERGE_TIMEOUT)?);
    let connect = || from.run(connect);
    wait::until("a connection", CONVERGE_TIMEOUT, connect).unwrap()
}

fn round_trip(mut stream: &TcpStream) {
    stream.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    let request = b"GET / HTTP/1.1\r\nHost: web\r\n\r\n";
    stream.write_all(request).unwrap();
    let mut response = [0; 12];
    stream.read_exact(&mut response).unwrap();
    assert_eq!(&response, b"HTTP/1.1 200");
}

/// The tasks of before are replaced later, and one after the other.
fn connections_outlive_their_port(swarm: &Swarm, frontend: &Frontend) {
    let streams = [connect(frontend), connect(frontend), connect(frontend)];
    let publish = format!("--publish-add={}:80", moved(frontend.1).port());
    let change = [
        "service",
        "update",
        "--detach",
        "--publish-rm=80",
        &publish,
        "web",
    ];
    swarm.manager().swarm(&change).unwrap();
    drop(connect(&(frontend.0.clone(), moved(frontend.1))));
    wait::until_true("the former port to refuse", CONVERGE_TIMEOUT, || {
        let to = frontend.1;
        let opened = frontend
            .0
            .run(move || Ok(TcpStream::connect_timeout(&to, CONVERGE_TIMEOUT)?));
        opened.is_err()
    })
    .unwrap();
    streams.iter().for_each(round_trip);
    swarm
        .manager()
        .swarm(&["service", "update", "--quiet", "web"])
        .unwrap();
}

/// Its tasks are asked to end, and finish what they have begun.
fn connections_outlive_their_service(swarm: &Swarm, frontends: &[Frontend]) {
    let streams: Vec<TcpStream> = frontends.iter().map(connect).collect();
    swarm.manager().swarm(&["service", "rm", "web"]).unwrap();
    let client = swarm.tasks().unwrap();
    let client = client.iter().find(|task| task.host == 1).unwrap();
    wait::until_true("the name to be gone", CONVERGE_TIMEOUT, || {
        client.resolve("web").is_err()
    })
    .unwrap();
    streams.iter().for_each(round_trip);
}
