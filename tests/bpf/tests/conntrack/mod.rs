//! Conntrack: translated connections live as long as their two ends want, whatever else passes.

mod client_quotas;
mod floods;
mod stale_flows;

use std::io::Read as _;
use std::net::{TcpListener, TcpStream};

use anyhow::{Context as _, Result};
use swarm_testkit::connection::{Connection, at, connect_from, echo, flood, listen};
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::world::{CLIENT, FAR, NODE_A, NODE_B, PUBLISHED, TARGET, VIP, publish, table};

/// Number of the service behind [`VIP`], and of its backend on node b.
const VIRTUAL: (u32, u32) = (7, 2);
/// Number of the published service, and of its backends on the nodes a and b.
const OPEN: (u32, [u32; 2]) = (9, [3, 4]);
/// Flows that come after an idle connection.
const OTHERS: u16 = 33_000;

/// Every service has one backend only, which runs on node b.
fn with_one_backend(label: &str) -> Cluster {
    let mut cluster = Cluster::new(label).unwrap();
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        table(node, VIRTUAL.0, &[VIRTUAL.1]).unwrap();
        publish(node, OPEN.0, &[OPEN.1[1]]).unwrap();
    }
    cluster
}

#[test]
fn idle_connections_outlive_a_flood_of_other_flows() {
    let cluster = with_one_backend("i");
    let (one, far, client) = (&cluster.one, &cluster.far, &cluster.client);
    let backend = listen(far, TARGET).unwrap();
    let outside = listen(client, TARGET).unwrap();
    let mut idle = [
        ("virtual", one, at(VIP, TARGET), &backend),
        ("published", client, at(NODE_A, PUBLISHED), &backend),
        ("masqueraded", one, at(CLIENT, TARGET), &outside),
    ]
    .map(|(name, from, to, listener)| {
        let opened = Connection::open(from, 0, to, listener);
        (name, opened.with_context(|| name).unwrap())
    });
    echo(far, TARGET).unwrap();
    flood(one, at(VIP, TARGET), OTHERS).unwrap();
    flood(client, at(NODE_A, PUBLISHED), OTHERS).unwrap();
    for (name, connection) in &mut idle {
        connection.check(7).with_context(|| *name).unwrap();
    }
}

#[test]
fn a_client_uses_one_port_towards_two_nodes_at_once() {
    const SPORT: u16 = 40_000;
    let mut cluster = Cluster::new("t").unwrap();
    let listeners = [&cluster.two, &cluster.far].map(|task| listen(task, TARGET).unwrap());
    for (sport, backend, listener) in [
        (SPORT, OPEN.1[0], &listeners[0]),
        (SPORT + 1, OPEN.1[1], &listeners[1]),
    ] {
        for node in [&mut cluster.node_a, &mut cluster.node_b] {
            publish(node, OPEN.0, &[backend]).unwrap();
        }
        let mut both = [NODE_A, NODE_B].map(|node| {
            let to = at(node, PUBLISHED);
            Connection::open(&cluster.client, sport, to, listener).unwrap()
        });
        for round in 0..3 {
            for (number, connection) in (0..).zip(&mut both) {
                connection.check(2 * round + number).unwrap();
            }
        }
    }
}

#[test]
fn a_port_used_through_a_vip_reaches_the_backend_directly_afterwards() {
    let cluster = with_one_backend("d");
    use_ports_virtually_then_directly(&cluster, 20_000..45_000, |mut server| {
        assert_eq!(server.read(&mut [0]).unwrap(), 0, "the client closes");
    });
    // Both close at once, and both remember the connection for a minute.
    use_ports_virtually_then_directly(&cluster, 45_000..50_000, drop);
}

fn use_ports_virtually_then_directly(
    cluster: &Cluster,
    ports: std::ops::Range<u16>,
    serve: impl Fn(TcpStream) + Sync,
) {
    let backend = listen(&cluster.far, TARGET).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in ports.clone() {
                serve(backend.accept().unwrap().0);
            }
        });
        let opened = cluster.one.run(|| {
            for sport in ports.clone() {
                drop(connect_from(sport, at(VIP, TARGET))?);
            }
            Ok(())
        });
        opened.unwrap();
    });
    for sport in ports.step_by(400) {
        let direct = Connection::open(&cluster.one, sport, at(FAR, TARGET), &backend);
        direct.unwrap().check(1).unwrap();
    }
}

/// Linux gives one port to connections with different addresses, although both may lead to one
/// backend.
#[test]
fn one_port_leads_to_a_backend_directly_and_through_a_vip_at_once() {
    let cluster = with_one_backend("b");
    let backend = listen(&cluster.far, TARGET).unwrap();
    let open = |sport, to| Connection::open(&cluster.one, sport, to, &backend).unwrap();
    for (sport, targets) in [
        (40_000, [at(VIP, TARGET), at(FAR, TARGET)]),
        (40_001, [at(FAR, TARGET), at(VIP, TARGET)]),
    ] {
        let mut both = targets.map(|to| open(sport, to));
        for word in 0..3 {
            for connection in &mut both {
                connection.check(word).unwrap();
            }
        }
    }
}

/// Each SNAT port is used several times within the minute for which the server remembers its last
/// connection.
#[test]
fn a_task_opens_thousands_of_connections_to_one_address() {
    const CLIENTS: u32 = 8;
    const CONNECTIONS: u32 = 1_500;
    let cluster = Cluster::new("k").unwrap();
    let server = listen(&cluster.client, TARGET).unwrap();
    std::thread::spawn(move || close_all(&server));
    let opened: Result<()> = cluster.one.run(|| {
        std::thread::scope(|scope| {
            let clients = [(); CLIENTS as usize].map(|()| scope.spawn(|| open_many(CONNECTIONS)));
            clients
                .map(|client| client.join().unwrap())
                .into_iter()
                .collect()
        })
    });
    let drops = cluster.node_a.drops().unwrap();
    let dropped: Vec<_> = drops.iter().filter(|(_, packets)| *packets > 0).collect();
    opened.unwrap_or_else(|error| panic!("{error:#}: {dropped:?}"));
    let lost = cluster.one.run(repeated_syns).unwrap();
    // A busy machine may lose a packet now and then.
    assert!(lost < CONNECTIONS / 100, "{lost} lost, {dropped:?}");
}

/// Opens connections one after the other, each of which the server closes.
fn open_many(connections: u32) -> Result<()> {
    for number in 0..connections {
        let connected = connect_from(0, at(CLIENT, TARGET));
        let mut stream = connected.with_context(|| format!("connection {number}"))?;
        assert_eq!(stream.read(&mut [0])?, 0);
    }
    Ok(())
}

/// The SYNs that this thread's network namespace has retransmitted.
fn repeated_syns() -> Result<u32> {
    let table = std::fs::read_to_string("/proc/thread-self/net/netstat")?;
    let (names, values) = table.split_once('\n').context("no TcpExt")?;
    let mut counters = names.split(' ').zip(values.split_whitespace());
    let found = counters.find(|(name, _)| *name == "TCPSynRetrans");
    Ok(found.context("no TCPSynRetrans")?.1.parse()?)
}

/// Closes each connection first, so that the client may use its port again at once.
fn close_all(listener: &TcpListener) {
    while let Ok((stream, _)) = listener.accept() {
        drop(stream);
    }
}
