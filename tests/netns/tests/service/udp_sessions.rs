//! UDP sessions during an update, on every path to a task. The test has the tasks' sockets.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    lab::{Lab, Plan, ipv6_of},
    netns::{Netns, offload},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

const PORT: u16 = 4433;

/// A socket with a fixed port, what it sends to, and whether it reads the sender of a reply.
#[derive(Debug)]
struct Client(UdpSocket, SocketAddr, bool);

impl Client {
    fn open(netns: &Netns, to: IpAddr, is_connected: bool) -> Self {
        let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = netns.run(|| Ok(UdpSocket::bind(any)?)).unwrap();
        socket.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
        if is_connected {
            socket.connect((to, PORT)).unwrap();
        }
        Self(socket, (to, PORT).into(), true)
    }

    /// Sends one datagram, which one of the servers must get and reply to. Returns the source that
    /// it has seen.
    #[track_caller]
    fn ask(&self, servers: &[&UdpSocket]) -> SocketAddr {
        let Self(socket, to, reads_sender) = self;
        if socket.peer_addr().is_ok() {
            socket.send(b"?").unwrap();
        } else {
            socket.send_to(b"?", to).unwrap();
        }
        let reply = |server: &&UdpSocket| {
            let (_, seen) = server.recv_from(&mut [0]).ok()?;
            server.send_to(b"!", seen).ok().map(|_| seen)
        };
        let replied = || servers.iter().find_map(reply).context("none");
        let seen = wait::until(
            &format!("a datagram of {self:?}"),
            CONVERGE_TIMEOUT,
            replied,
        )
        .unwrap();
        if *reads_sender {
            assert_eq!(socket.recv_from(&mut [0]).ok(), Some((1, *to)), "{self:?}");
        } else {
            assert_eq!(socket.recv(&mut [0]).ok(), Some(1), "{self:?}");
        }
        seen
    }
}

fn serve(task: &Task) -> UdpSocket {
    let bind = || Ok(UdpSocket::bind((Ipv6Addr::UNSPECIFIED, PORT))?);
    let socket = task.netns().run(bind).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket
}

/// Starts a task that ignores its stop signal on the second host, and clients of every kind on both.
fn start(swarm: &Swarm, flags: &str) -> (UdpSocket, Vec<Client>) {
    swarm
        .run("network create --driver=overlay --ipv6 app")
        .unwrap();
    let tasks = [1, 2].map(|host| {
        swarm
            .start(&format!("client{host}"), host, "--network=app")
            .unwrap()
    });
    // A task need not listen on every port of a long range.
    let ports = format!("--publish=80 --publish={PORT}-4449:{PORT}-4449/udp");
    let stop = "--update-order=start-first --stop-signal=SIGCONT --stop-grace-period=5m";
    let server = swarm
        .start("game", 2, &format!("--network=app {ports} {stop} {flags}"))
        .unwrap();
    let mut clients = Vec::new();
    for (task, host) in tasks.iter().zip(swarm.lab.hosts()) {
        let vips: [IpAddr; 2] = [
            task.resolve_ipv6("game").unwrap().into(),
            task.resolve("game").unwrap()[0].into(),
        ];
        let own: [IpAddr; 2] = [ipv6_of(host.ip()).into(), host.ip().into()];
        for is_connected in [false, true] {
            clients.extend(vips.map(|to| Client::open(&task.netns(), to, is_connected)));
            clients.push(Client::open(
                host.netns(),
                Ipv4Addr::LOCALHOST.into(),
                is_connected,
            ));
        }
        for Client(socket, to, _) in vips.map(|to| Client::open(&task.netns(), to, false)) {
            clients.push(Client(socket, to, false));
        }
        for netns in [task.netns(), swarm.lab.client()] {
            clients.extend(own.map(|to| Client::open(&netns, to, false)));
        }
    }
    (serve(&server), clients)
}

/// Returns the new task's socket once every node knows that the old task is stopping.
fn update(swarm: &Swarm) -> UdpSocket {
    let before = swarm.tasks().unwrap();
    swarm.run("service update --detach --force game").unwrap();
    wait::until("the stop signal", CONVERGE_TIMEOUT, || {
        let stopping = swarm.run("service ps --quiet --filter=desired-state=shutdown game")?;
        ensure!(!stopping.trim().is_empty(), "no task is stopping");
        Ok(())
    })
    .unwrap();
    serve(
        swarm
            .tasks()
            .unwrap()
            .iter()
            .find(|task| !before.contains(task))
            .unwrap(),
    )
}

#[track_caller]
fn ask_all(clients: &[Client], servers: &[&UdpSocket]) -> Vec<SocketAddr> {
    let mut seen = Vec::new();
    for client in clients {
        seen.push(client.ask(servers));
    }
    seen
}

#[test]
fn udp_sessions_stay_with_a_stopping_task_until_it_closes_its_socket() {
    for (has_xdp, flags) in [
        (false, ""),
        (true, ""),
        (true, "--label=swarm.traffic.return=direct"),
    ] {
        let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
        lab.add_ipv6().unwrap();
        if has_xdp {
            lab.shorten_frames().unwrap();
            for end in [&lab.client(), lab.host(1).netns(), lab.host(2).netns()] {
                offload(end, "eth0", "tx off").unwrap();
            }
            lab.host_mut(1).add_option("--ingress-hook=xdp");
        }
        let swarm = Swarm::on(lab).unwrap();
        let (old, clients) = start(&swarm, flags);
        let sources = ask_all(&clients, &[&old]);
        let new = update(&swarm);
        for _ in 0..3 {
            assert_eq!(ask_all(&clients, &[&old]), sources);
        }
        drop(old);
        let sources = ask_all(&clients, &[&new]);
        assert_eq!(ask_all(&clients, &[&new]), sources);
    }
}

#[test]
fn an_update_loses_no_datagram_beside_a_node_of_the_previous_release() {
    for upgraded in [1, 2] {
        let mut lab = Lab::start(&Plan::of_previous_release(2).unwrap()).unwrap();
        lab.add_ipv6().unwrap();
        lab.host_mut(upgraded)
            .install(&Plan::from_environment(2).unwrap());
        let swarm = Swarm::on(lab).unwrap();
        let (old, clients) = start(&swarm, "");
        let sources = ask_all(&clients, &[&old]);
        let new = update(&swarm);
        assert_eq!(ask_all(&clients, &[&old]), sources);
        drop(old);
        ask_all(&clients, &[&new]);
    }
}
