//! Processes of the hosts themselves as clients of published ports.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    connection::{connect_as, echo, listen},
    netns::Netns,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

/// The published port and the one behind it, on which the test listens in the tasks' place.
const PORTS: (u16, u16) = (8081, 81);
/// How long a response is waited for before the next datagram is sent.
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);
/// More sockets than would all get the same one of two backends.
const SOCKETS: usize = 12;

fn tasks(swarm: &Swarm) -> (Vec<Task>, Vec<TcpListener>) {
    let (port, target) = PORTS;
    let ports = ["tcp", "udp"].map(|kind| format!("{port}:{target}/{kind}"));
    let flags = ["--detach", "--publish", &ports[0], "--publish", &ports[1]];
    let tasks = swarm.create("echo", 2, &flags).unwrap();
    let listeners = tasks.iter().map(|task| {
        echo(&task.netns(), target).unwrap();
        listen(&task.netns(), target).unwrap()
    });
    let listeners = listeners.collect();
    (tasks, listeners)
}

fn exchange(socket: &UdpSocket) -> anyhow::Result<()> {
    let mut heard = [0; 8];
    socket.send(b"datagram")?;
    let length = socket.recv(&mut heard)?;
    ensure!(&heard[..length] == b"datagram", "heard {heard:?}");
    Ok(())
}

/// A connected socket that sends from an address to the published port of its own host.
fn connected(host: &Netns, from: Ipv4Addr, to: Ipv4Addr) -> UdpSocket {
    let socket = host.run(|| {
        let socket = UdpSocket::bind((from, 0))?;
        socket.connect((to, PORTS.0))?;
        Ok(socket)
    });
    let socket = socket.unwrap();
    socket.set_read_timeout(Some(REPLY_TIMEOUT)).unwrap();
    socket
}

/// Over TCP, and over datagram sockets. All name the server by the address that was asked.
fn connect_over_ipv6(server: SocketAddr) -> anyhow::Result<()> {
    let stream = TcpStream::connect_timeout(&server, CONVERGE_TIMEOUT)
        .with_context(|| format!("connecting to {server}"))?;
    ensure!(stream.peer_addr()? == server, "the peer's name");
    let open = || UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0));
    let socket = open()?;
    socket.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
    socket.connect(server)?;
    exchange(&socket)?;
    if server.ip() == Ipv6Addr::LOCALHOST {
        return Ok(()); // the kernel lets only connected sockets through
    }
    let socket = open()?;
    socket.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
    socket.send_to(b"datagram", server)?;
    let (_, from) = socket.recv_from(&mut [0; 8])?;
    ensure!(from == server, "{server} replies as {from}");
    Ok(())
}

#[test]
fn a_process_may_choose_its_address_and_keeps_its_socket_when_a_task_ends() {
    let swarm = Swarm::up(2).unwrap();
    let (_tasks, _listeners) = tasks(&swarm);
    let mut sockets = Vec::new();
    for host in swarm.lab.hosts() {
        for own in [Ipv4Addr::LOCALHOST, host.ip()] {
            let server = SocketAddrV4::new(own, PORTS.0);
            let what = format!("{} to reach {server} from {own}", host.name());
            wait::until(&what, CONVERGE_TIMEOUT, || {
                let stream = host
                    .netns()
                    .run(|| connect_as(SocketAddrV4::new(own, 0), server))?;
                ensure!(
                    stream.peer_addr()? == SocketAddr::from(server),
                    "the peer's name"
                );
                exchange(&connected(host.netns(), own, own))
            })
            .unwrap();
        }
        // `localhost`, and how runtimes with IPv6 sockets use IPv4.
        for address in [
            Ipv6Addr::LOCALHOST,
            Ipv4Addr::LOCALHOST.to_ipv6_mapped(),
            host.ip().to_ipv6_mapped(),
        ] {
            let server = SocketAddr::from((address, PORTS.0));
            host.netns().run(|| connect_over_ipv6(server)).unwrap();
        }
        let open = || connected(host.netns(), Ipv4Addr::UNSPECIFIED, host.ip());
        sockets.extend((0..SOCKETS).map(|_| open()));
    }
    let all_reply = || sockets.iter().try_for_each(exchange);
    wait::until("all sockets to get replies", CONVERGE_TIMEOUT, all_reply).unwrap();
    swarm
        .manager()
        .swarm(&["service", "scale", "--detach", "echo=1"])
        .unwrap();
    swarm.until_tasks(1).unwrap();
    wait::until(
        "the sockets to use the other task",
        CONVERGE_TIMEOUT,
        all_reply,
    )
    .unwrap();
}
