//! What tasks send to the outside and to their own host: source ports, the TTL of replies, and
//! 172.17.0.1.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
};

use swarm_testkit::{
    connection::DEADLINE,
    lab::{Lab, Plan},
    netns::Netns,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task, page};

const HOST_GATEWAY: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 1);
const ANY: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

pub(crate) fn udp(netns: &Netns, address: Ipv4Addr, port: u16) -> UdpSocket {
    let socket = netns.run(|| Ok(UdpSocket::bind((address, port))?)).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket
}

/// Sends a datagram to a server, and one back. Returns the client as the server sees it.
pub(crate) fn exchange(
    client: &UdpSocket,
    to: impl Into<SocketAddr>,
    server: &UdpSocket,
) -> SocketAddr {
    let to = to.into();
    client.send_to(b"?", to).unwrap();
    let (_, seen) = server.recv_from(&mut [0]).unwrap();
    server.send_to(b"!", seen).unwrap();
    assert_eq!(client.recv_from(&mut [0]).unwrap().1, to);
    seen
}

/// Opens a connection to a new server on 0.0.0.0. Returns the ends of client and server.
fn connect(client: &Netns, address: Ipv4Addr, server: &Netns) -> (TcpStream, TcpStream) {
    let listener = server.run(|| Ok(TcpListener::bind((ANY, 0))?)).unwrap();
    let to = SocketAddr::from((address, listener.local_addr().unwrap().port()));
    let stream = client
        .run(|| Ok(TcpStream::connect_timeout(&to, DEADLINE)?))
        .unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    (stream, listener.accept().unwrap().0)
}

/// Creates a service with one task.
fn task(swarm: &Swarm, name: &str, flags: &[&str]) -> Task {
    let before = swarm.tasks().unwrap();
    let mut all = swarm.create(name, 1, flags).unwrap().into_iter();
    all.find(|task| !before.contains(task)).unwrap()
}

#[test]
fn source_ports_and_the_ttl_of_replies_are_as_behind_dockers_bridge() {
    let swarm = Swarm::up(1).unwrap();
    let flags = "-p 8080:80 -p 3478:3478/udp -p mode=host,published=5060,target=5060,protocol=udp";
    let sip = task(&swarm, "sip", &flags.split(' ').collect::<Vec<_>>()).netns();
    let other = task(&swarm, "other", &[]).netns();
    let (outside, address) = (swarm.lab.client(), swarm.lab.client_ip());
    let peer = udp(&outside, address, 9_000);
    let port_of = |socket: &UdpSocket| exchange(socket, (address, 9_000), &peer).port();
    assert!(port_of(&udp(&other, ANY, 5_060)) >= 32_768);
    for port in [5_060, 3_478, 5_062] {
        assert_eq!(port_of(&udp(&sip, ANY, port)), port);
    }
    assert!(port_of(&udp(&other, ANY, 5_062)) >= 32_768);
    let (_client, server) = connect(&other, address, &outside);
    assert!(server.peer_addr().unwrap().port() >= 32_768);

    // A server whose replies must not pass a router, like a cloud's with the instance's
    // credentials.
    let client = udp(&other, ANY, 0);
    let seen = exchange(&client, (address, 9_000), &peer);
    for ttl in [1, 2] {
        peer.set_ttl(ttl.into()).unwrap();
        peer.send_to(&[ttl], seen).unwrap();
    }
    let mut first = [0];
    client.recv(&mut first).unwrap();
    assert_eq!(first, [2]);
    let drops = swarm.manager().datapath(&["drops"]).unwrap();
    assert!(drops.contains("time to live expired"), "{drops}");
}

#[test]
fn tasks_use_the_snat_ports_that_the_operator_names() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).add_option("--snat-port-range=40000-41999");
    let swarm = Swarm::on(lab).unwrap();
    let task = task(&swarm, "client", &[]).netns();
    let (outside, address) = (swarm.lab.client(), swarm.lab.client_ip());
    let (_client, server) = connect(&task, address, &outside);
    let datagram = exchange(
        &udp(&task, ANY, 5_062),
        (address, 9_000),
        &udp(&outside, ANY, 9_000),
    );
    for seen in [server.peer_addr().unwrap(), datagram] {
        assert!((40_000..42_000).contains(&seen.port()), "{seen}");
    }
    let reserved = swarm
        .manager()
        .exec("sysctl", &["-n", "net.ipv4.ip_local_reserved_ports"]);
    assert_eq!(reserved.unwrap().trim(), "40000-41999");
}

#[test]
fn tasks_reach_their_host_at_172_17_0_1_with_and_without_docker0() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    let mut tasks = swarm.create_web(1).unwrap();
    swarm.until_served().unwrap();
    tasks.push(task(&swarm, "on-overlay", &["--network", "app"]));
    tasks.push(task(&swarm, "alone", &[]));
    let reach_host = || {
        for task in &tasks {
            let (mut client, mut server) = connect(&task.netns(), HOST_GATEWAY, host.netns());
            server.write_all(b"!").unwrap();
            client.read_exact(&mut [0]).unwrap();
            let server = udp(host.netns(), ANY, 9_000);
            exchange(&udp(&task.netns(), ANY, 0), (HOST_GATEWAY, 9_000), &server);
            task.netns()
                .run(|| page((HOST_GATEWAY, PUBLISHED).into()))
                .unwrap();
            task.exec(&["ping", "-c", "1", "-W", "10", "172.17.0.1"])
                .unwrap();
        }
    };
    reach_host();

    for words in [
        "link add docker0 type bridge",
        "addr add 172.17.0.1/16 dev docker0",
        "link set docker0 up",
    ] {
        host.exec("ip", &words.split(' ').collect::<Vec<_>>())
            .unwrap();
    }
    wait::until("the agent to know the bridge", CONVERGE_TIMEOUT, || {
        let maps = host.datapath(&["show"])?;
        let (_, addresses) = maps.split_once("local addresses").unwrap();
        anyhow::ensure!(addresses.contains("172.17.0.1"), "{maps}");
        Ok(())
    })
    .unwrap();
    reach_host();
    let on_bridge = udp(host.netns(), HOST_GATEWAY, 9_001);
    for task in &tasks {
        exchange(
            &udp(&task.netns(), ANY, 0),
            (HOST_GATEWAY, 9_001),
            &on_bridge,
        );
    }
}
