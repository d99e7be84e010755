//! The node's routing table decides how packets leave it, and routers report the path MTU.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Context as _, Result};
use swarm_abi::Addr;
use swarm_abi::allow_list::{AllowedKey, SUB_INTERFACES};
use swarm_abi::maps::{EndpointKey, EndpointValue, names};
use swarm_testkit::connection::{Connection, DEADLINE, at, listen};
use swarm_tests_bpf::cluster::{Cluster, attach};
use swarm_tests_bpf::netns::{Netns, veth};
use swarm_tests_bpf::server::{ask, serve, serve_at};
use swarm_tests_bpf::world::{
    CLIENT, FAR, NODE_A, NODE_B, PUBLISHED, TARGET, TWO, VIP, add_address, publish, table,
};

/// Node a and its neighbour on a second network.
const SECOND: [u8; 4] = [198, 51, 100, 1];
const OFFICE: [u8; 4] = [198, 51, 100, 9];
/// Behind the default route.
const INTERNET: [u8; 4] = [203, 0, 113, 9];
/// The port whose packets an operator routes differently.
const SPECIAL: u16 = 81;
/// Between the nodes.
const ROUTER: [u8; 4] = [192, 0, 2, 254];

fn dotted(addr: [u8; 4]) -> String {
    std::net::Ipv4Addr::from(addr).to_string()
}

fn ip(netns: &Netns, words: &str) {
    let words: Vec<_> = words.split(' ').collect();
    netns.ip(&words).unwrap();
}

/// Gives node a another network with a router on it, through which everything unknown is reached.
fn second_network(cluster: &mut Cluster) -> Netns {
    let office = Netns::new("ro").unwrap();
    veth(&cluster.a, "under1", &office, "eth0").unwrap();
    ip(
        &cluster.a,
        &format!("address add {}/24 dev under1", dotted(SECOND)),
    );
    ip(&cluster.a, "link set under1 up");
    ip(
        &office,
        &format!("address add {}/24 dev eth0", dotted(OFFICE)),
    );
    ip(&office, "link set eth0 up");
    ip(
        &cluster.a,
        &format!("route add default via {}", dotted(OFFICE)),
    );
    let ifindex = cluster.a.ifindex("under1").unwrap();
    let node = &mut cluster.node_a;
    add_address(node, SECOND, ifindex).unwrap();
    let attached = cluster
        .a
        .run(|| attach(node, "tc_underlay_ingress", ifindex));
    attached.unwrap();
    office
}

#[test]
fn tasks_leave_by_the_interface_that_the_nodes_routes_name() {
    let mut cluster = Cluster::new("r").unwrap();
    let office = second_network(&mut cluster);
    for (machine, name) in [(&office, "office"), (&cluster.client, "client")] {
        ip(
            machine,
            &format!("address add {}/32 dev lo", dotted(INTERNET)),
        );
        for port in [TARGET, SPECIAL] {
            serve(machine, port, name).unwrap();
        }
    }
    // A policy route: one port goes through another router.
    let special = format!("rule add ipproto tcp dport {SPECIAL} lookup 100");
    ip(&cluster.a, &special);
    let through = format!("route add default via {} table 100", dotted(CLIENT));
    ip(&cluster.a, &through);
    for (to, port, expected) in [
        (CLIENT, TARGET, "client 192.0.2.1"),
        (OFFICE, TARGET, "office 198.51.100.1"),
        (INTERNET, TARGET, "office 198.51.100.1"),
        (INTERNET, SPECIAL, "client 192.0.2.1"),
    ] {
        let seen = ask(&cluster.one, at(to, port).into()).unwrap();
        assert_eq!(seen, expected, "{to:?}:{port}");
    }
}

/// A sender that keeps its socket for days would else lose everything where the new router refuses
/// foreign sources.
#[test]
fn a_tasks_datagrams_get_the_address_of_the_new_route_when_the_route_changes() {
    let mut cluster = Cluster::new("n").unwrap();
    let office = second_network(&mut cluster);
    for machine in [&office, &cluster.client] {
        let addr = format!("address add {}/32 dev lo", dotted(INTERNET));
        ip(machine, &addr);
        serve_at(machine, at(INTERNET, TARGET).into(), "seen").unwrap();
    }
    let sender = cluster.one.run(|| Ok(UdpSocket::bind(at([0; 4], 0))?));
    let sender = sender.unwrap();
    sender.set_read_timeout(Some(DEADLINE)).unwrap();
    let through = |router| {
        let route = format!(
            "route replace {}/32 via {}",
            dotted(INTERNET),
            dotted(router)
        );
        ip(&cluster.a, &route);
        sender.send_to(b"?", at(INTERNET, TARGET)).unwrap();
        let mut reply = [0; 64];
        let length = sender.recv(&mut reply).unwrap();
        String::from_utf8_lossy(&reply[..length]).trim().to_owned()
    };
    for (router, expected) in [
        (CLIENT, "seen 192.0.2.1"),
        (OFFICE, "seen 198.51.100.1"),
        (CLIENT, "seen 192.0.2.1"),
    ] {
        assert_eq!(through(router), expected);
    }
}

/// Networks of containers are often in use elsewhere as well: 172.17.0.0/16 is that of every Docker
/// host's containers.
#[test]
fn a_client_with_an_address_of_a_tasks_network_reaches_published_ports() {
    const LIKE_A_NEIGHBOUR: [u8; 4] = [10, 0, 1, 200];
    let mut cluster = Cluster::new("l").unwrap();
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        let endpoints = node
            .map::<EndpointKey, EndpointValue>(names::ENDPOINTS)
            .unwrap();
        let veths: Vec<_> = endpoints
            .iter()
            .map(|entry| entry.unwrap().1.ifindex)
            .collect();
        for ifindex in veths {
            node.has_task_in(ifindex, [10, 0, 1, 0], 24).unwrap();
        }
    }
    for (machine, name) in [
        (&cluster.one, "one"),
        (&cluster.two, "two"),
        (&cluster.far, "far"),
    ] {
        serve(machine, TARGET, name).unwrap();
    }
    for addr in [LIKE_A_NEIGHBOUR, TWO] {
        let addr = dotted(addr);
        ip(&cluster.client, &format!("address add {addr}/32 dev lo"));
        let (to, route) = (dotted(NODE_A), "dev under0 src");
        ip(
            &cluster.client,
            &format!("route replace {to}/32 {route} {addr}"),
        );
        for node in [&cluster.a, &cluster.b] {
            ip(node, &format!("route add {addr}/32 dev under0"));
        }
        // The task sees a gateway. It would look for the client itself beside it. One has only this
        // network, the others have it beside that of the mesh.
        for (backend, expected) in [
            (5, "one 10.0.1.1"),
            (3, "two 10.0.0.1"),
            (4, "far 10.0.0.1"),
        ] {
            for node in [&mut cluster.node_a, &mut cluster.node_b] {
                publish(node, 9, &[backend]).unwrap();
            }
            let seen = ask(&cluster.client, at(NODE_A, PUBLISHED).into()).unwrap();
            assert_eq!(seen, expected, "{addr}");
        }
    }
}

#[test]
fn a_published_port_replies_on_every_interface() {
    let mut cluster = Cluster::new("i").unwrap();
    let office = second_network(&mut cluster);
    serve(&cluster.two, TARGET, "two").unwrap();
    serve(&cluster.far, TARGET, "far").unwrap();
    let seen: BTreeSet<_> = (0..16)
        .map(|_| ask(&office, at(SECOND, PUBLISHED).into()).unwrap())
        .collect();
    let expected = ["far 198.51.100.9", "two 198.51.100.9"];
    assert!(seen.iter().eq(expected), "{seen:?}");
}

/// A rule for arriving packets stands for ipvlan, which takes them without a route of the node.
#[test]
fn a_published_port_does_not_hide_that_of_a_container_with_the_nodes_mac_address() {
    let mut cluster = Cluster::new("v").unwrap();
    let container = second_network(&mut cluster);
    let (own, link, node) = (dotted(INTERNET), dotted(OFFICE), dotted(NODE_A));
    let forwards = cluster.a.run(|| {
        for name in ["all", "under1"] {
            fs::write(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"), "0")?;
        }
        Ok(fs::write("/proc/sys/net/ipv4/ip_forward", "1")?)
    });
    forwards.unwrap();
    for (netns, words) in [
        (&container, format!("address add {own}/32 dev eth0")),
        (
            &container,
            format!("route add default via {}", dotted(SECOND)),
        ),
        (&cluster.client, format!("route add {own} via {node}")),
        (&cluster.a, "route del default".to_owned()),
        (&cluster.a, format!("route add {own} via {link} table 7")),
        (&cluster.a, format!("rule add iif under0 to {own} table 7")),
    ] {
        ip(netns, &words);
    }
    serve(&container, PUBLISHED, "container").unwrap();
    serve(&cluster.two, TARGET, "task").unwrap();
    serve(&cluster.far, TARGET, "task").unwrap();
    let to = at(INTERNET, PUBLISHED).into();
    let unlisted = ask(&cluster.client, to).unwrap();
    assert_eq!(unlisted, format!("task {}", dotted(CLIENT)));
    let listed = AllowedKey::subnet(SUB_INTERFACES, Addr::v4(INTERNET), 32);
    cluster.node_a.add_to_list(listed).unwrap();
    let seen = ask(&cluster.client, to).unwrap();
    assert_eq!(seen, format!("container {}", dotted(CLIENT)));
}

#[test]
fn a_task_reaches_processes_of_its_own_node() {
    let cluster = Cluster::new("o").unwrap();
    serve(&cluster.a, TARGET, "node").unwrap();
    let seen = ask(&cluster.one, at(NODE_A, TARGET).into()).unwrap();
    assert_eq!(seen, "node 10.0.0.1");
}

/// Sends all traffic between the nodes through a router whose links carry 1,400 bytes.
fn narrow_path(cluster: &Cluster, label: &str) -> Netns {
    let router = cluster.machine(label, ROUTER).unwrap();
    let settings = router.run(|| {
        let net = "/proc/sys/net/ipv4";
        fs::write(format!("{net}/ip_forward"), "1")?;
        for interface in ["all", "under0"] {
            fs::write(format!("{net}/conf/{interface}/send_redirects"), "0")?;
        }
        Ok(())
    });
    settings.unwrap();
    for (node, other) in [(&cluster.a, NODE_B), (&cluster.b, NODE_A)] {
        let (other, hop) = (dotted(other), dotted(ROUTER));
        ip(node, &format!("route add {other}/32 via {hop}"));
        ip(
            &router,
            &format!("route add {other}/32 dev under0 mtu lock 1400"),
        );
    }
    router
}

/// Sends much more than fits the buffers of both ends.
fn transfer(mut from: TcpStream, mut to: TcpStream) -> Result<()> {
    const BYTES: usize = 16 << 20;
    std::thread::scope(|scope| {
        let sending = scope.spawn(move || from.write_all(&vec![0x5a; BYTES]));
        let mut received = vec![0; BYTES];
        to.read_exact(&mut received).context("receiving")?;
        sending.join().expect("no panic").context("sending")
    })
}

#[test]
fn connections_adapt_to_a_narrow_path_between_nodes() {
    let mut cluster = Cluster::new("m").unwrap();
    let _router = narrow_path(&cluster, "nm");
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        table(node, 7, &[2]).unwrap();
        publish(node, 9, &[4]).unwrap();
    }
    let listener = listen(&cluster.far, TARGET).unwrap();
    for (name, from, to) in [
        ("direct", &cluster.one, at(FAR, TARGET)),
        ("virtual", &cluster.one, at(VIP, TARGET)),
        ("published", &cluster.client, at(NODE_A, PUBLISHED)),
    ] {
        for is_upload in [true, false] {
            let Connection { client, server } = Connection::open(from, 0, to, &listener)
                .context(name)
                .unwrap();
            let done = if is_upload {
                transfer(client, server)
            } else {
                transfer(server, client)
            };
            done.with_context(|| format!("{name}, upload {is_upload}"))
                .unwrap();
        }
    }
}

/// A node's kernel learns a smaller path MTU as a client of another node's published port, where
/// its packets must fit into the tunnel. An off-path sender can also give it one, with a spoofed
/// ICMP error about an echo reply.
#[test]
fn the_tunnel_does_not_shrink_when_the_kernel_believes_in_a_narrow_path() {
    let mut cluster = Cluster::new("z").unwrap();
    for (node, other) in [(&cluster.a, NODE_B), (&cluster.b, NODE_A)] {
        let other = dotted(other);
        ip(
            node,
            &format!("route add {other}/32 dev under0 mtu lock 700"),
        );
    }
    table(&mut cluster.node_a, 7, &[2]).unwrap();
    let listener = listen(&cluster.far, TARGET).unwrap();
    for to in [at(FAR, TARGET), at(VIP, TARGET)] {
        let opened = Connection::open(&cluster.one, 0, to, &listener);
        let Connection { client, server } = opened.unwrap();
        transfer(client, server).unwrap();
        let route = ["route", "get", &to.ip().to_string()].map(str::to_owned);
        let seen = cluster.one.command("ip").args(route).output().unwrap();
        let seen = String::from_utf8(seen.stdout).unwrap();
        assert!(seen.contains("dev") && !seen.contains("mtu"), "{seen}");
    }
}

#[test]
fn long_datagrams_arrive_over_a_narrow_path() {
    const LONG: usize = 4000;
    let mut cluster = Cluster::new("d").unwrap();
    let _router = narrow_path(&cluster, "nd");
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        table(node, 7, &[2]).unwrap();
        publish(node, 9, &[4]).unwrap();
    }
    let bind = |netns: &Netns, port| {
        let socket = netns.run(move || Ok(UdpSocket::bind(at([0; 4], port))?));
        let socket = socket.unwrap();
        let timeout = Some(Duration::from_millis(200));
        socket.set_read_timeout(timeout).unwrap();
        socket
    };
    let server = bind(&cluster.far, TARGET);
    std::thread::spawn(move || {
        let mut buffer = [0; LONG + 1];
        loop {
            if let Ok((length, from)) = server.recv_from(&mut buffer) {
                server.send_to(&buffer[..length], from).unwrap();
            }
        }
    });
    let clients = [
        ("direct", &cluster.one, at(FAR, TARGET)),
        ("virtual", &cluster.one, at(VIP, TARGET)),
        ("published", &cluster.client, at(NODE_A, PUBLISHED)),
    ];
    for (name, from, to) in clients {
        let client = bind(from, 0);
        client.connect(SocketAddr::from(to)).unwrap();
        // The first ones in each direction teach the nodes and the tasks the path MTU, and are
        // lost.
        let replied = swarm_testkit::wait::until_true(name, 2 * DEADLINE, || {
            // The kernel reports a new limit as the error of a send.
            client.send(&[1; LONG]).is_ok() && matches!(client.recv(&mut [0; LONG + 1]), Ok(LONG))
        });
        replied.unwrap();
    }
}
