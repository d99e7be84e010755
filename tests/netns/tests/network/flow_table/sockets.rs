//! Real sockets of a quiet container, beside a busy one that has the same server.

use std::{
    io::Write as _,
    net::{SocketAddr, SocketAddrV4, TcpListener, UdpSocket},
    thread,
    time::Duration,
};

use anyhow::Result;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use socket2::SockRef;
use swarm_testkit::{
    connection::{Connection, DEADLINE, connect_from, listen},
    lab::Plan,
    netns::Netns,
};
use swarm_tests_netns::Swarm;

use super::small_hosts;

/// The silence of an idle connection, and the delay of a slow server.
const SILENCE: Duration = Duration::from_secs(3);

struct Scene {
    swarm: Swarm,
    quiet: Netns,
    busy: Netns,
    server: SocketAddrV4,
    listener: TcpListener,
}

impl Scene {
    fn new() -> Self {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
        let swarm = Swarm::on(small_hosts(&Plan::from_environment(1).unwrap())).unwrap();
        let [quiet, busy] = ["quiet", "busy"].map(|it| swarm.start(it, 1, "").unwrap().netns());
        let server = SocketAddrV4::new(swarm.lab.client_ip(), 9_000);
        let listener = listen(&swarm.lab.client(), server.port()).unwrap();
        Self {
            swarm,
            quiet,
            busy,
            server,
            listener,
        }
    }

    fn connect(&self) -> Result<Connection> {
        Ok(Connection {
            client: connect_from(0, self.server)?,
            server: self.listener.accept()?.0,
        })
    }

    fn assert_pool_outlives_short_connections(&self, size: usize) {
        let pool = repeat(&self.quiet, size, || self.connect());
        thread::park_timeout(SILENCE);
        // More than the SNAT range has ports. The server closes first.
        repeat(&self.busy, 30_000, || {
            self.connect().map(|it| drop(it.server))
        });
        for (mut connection, word) in pool.into_iter().zip((0..=u8::MAX).cycle()) {
            connection.check(word).unwrap();
        }
    }
}

fn repeat<T: Send>(netns: &Netns, times: usize, action: impl Fn() -> Result<T> + Sync) -> Vec<T> {
    netns
        .run(|| (0..times).map(|_| action()).collect())
        .unwrap()
}

#[test]
fn six_thousand_idle_connections_outlive_another_containers_short_ones() {
    Scene::new().assert_pool_outlives_short_connections(6_000);
}

#[test]
fn aborted_connections_take_no_room_from_later_ones() {
    let scene = Scene::new();
    repeat(&scene.quiet, 6_700, || {
        let Connection { mut client, server } = scene.connect()?;
        // The reset then follows data that is not yet acknowledged.
        SockRef::from(&server).set_tcp_quickack(false)?;
        SockRef::from(&client).set_linger(Some(Duration::ZERO))?;
        client.write_all(b"?")?;
        drop(client);
        Ok(())
    });
    scene.assert_pool_outlives_short_connections(50);
}

#[test]
fn a_slow_udp_reply_reaches_the_socket_that_has_asked() {
    let scene = Scene::new();
    let bind = |port| -> Result<UdpSocket> {
        let socket = UdpSocket::bind(("0.0.0.0", port))?;
        socket.set_read_timeout(Some(DEADLINE))?;
        Ok(socket)
    };
    let outside = scene.swarm.lab.client();
    let server = outside.run(|| bind(scene.server.port())).unwrap();
    let ask = || -> Result<(UdpSocket, SocketAddr)> {
        let socket = bind(0)?;
        socket.send_to(b"?", scene.server)?;
        Ok((socket, server.recv_from(&mut [0])?.1))
    };
    let mut waiting = repeat(&scene.quiet, 500, ask);
    thread::park_timeout(SILENCE);
    waiting.extend(repeat(&scene.busy, 10_000, ask));
    for ((socket, address), number) in waiting.iter().zip(0_u32..) {
        let mut reply = [0; 4];
        server.send_to(&number.to_be_bytes(), address).unwrap();
        socket.recv(&mut reply).unwrap();
        assert_eq!(u32::from_be_bytes(reply), number);
    }
}
