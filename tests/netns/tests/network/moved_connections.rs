//! Which connections failover moves, and what becomes of them later.

use std::{
    io::ErrorKind,
    net::{IpAddr, Ipv6Addr, TcpListener, TcpStream},
    os::fd::AsRawFd as _,
};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::{
        signal::{Signal, kill},
        socket::{
            AddressFamily, Backlog, SockFlag, SockType, SockaddrIn, bind, listen, setsockopt,
            socket, sockopt::BindToDevice,
        },
    },
    unistd::Pid,
};
use swarm_testkit::{
    connection::{Connection, DEADLINE},
    netns::run,
    wait,
};
use swarm_tests_netns::{APP, CONVERGE_TIMEOUT, Swarm};

use super::failover::task_on;

/// The socket still names its first backend. The client's neighbour entry for that address expires,
/// here at once, after the task is gone.
#[test]
fn a_connection_that_was_moved_outlasts_its_first_backend() -> Result<()> {
    let swarm = Swarm::up(2)?;
    swarm.run("network create --driver overlay --ipv6 app")?;
    let client = swarm.start("client", 1, "--network=app")?;
    let image = swarm.lab.web_image();
    swarm.run(&format!("service create --quiet --update-monitor=100ms --name=feed --mode=global --restart-condition=none --network=app {image}"))?;
    let (deaf, healthy) = (task_on(&swarm, 1, "feed")?, task_on(&swarm, 2, "feed")?);
    let listener = healthy
        .netns()
        .run(|| Ok(TcpListener::bind((Ipv6Addr::UNSPECIFIED, 81))?))?;
    let vips = wait::until("the name", CONVERGE_TIMEOUT, || {
        let v4 = *client.resolve("feed")?.first().context("no VIP")?;
        Ok([IpAddr::from(v4), client.resolve_ipv6("feed")?.into()])
    })?;
    let open = |vip: &IpAddr| {
        let client = client
            .netns()
            .run(|| Ok(TcpStream::connect_timeout(&(*vip, 81).into(), DEADLINE)?))?;
        let (server, _) = listener.accept()?;
        for end in [&client, &server] {
            end.set_read_timeout(Some(DEADLINE))?;
        }
        Ok(Connection { client, server })
    };
    // Each VIP's connections go to the task without a listener first, until that is ejected.
    let mut all = (vips.iter().cycle().take(40).map(open)).collect::<Result<Vec<_>>>()?;
    let first = deaf.address(APP)?.to_string();
    let ip = |words: &str| run(client.netns().command("ip").args(words.split(' ')));
    ensure!(
        ip("neigh")?.contains(&format!("{first} ")),
        "no connection was moved"
    );

    kill(Pid::from_raw(deaf.pid.cast_signed()), Signal::SIGKILL)?;
    wait::until("the endpoint to go", CONVERGE_TIMEOUT, || {
        let dump = swarm.manager().datapath(&["show"])?;
        let section = dump.lines().skip_while(|it| !it.starts_with("endpoints"));
        let mut endpoints = section.skip(1).take_while(|it| it.starts_with(' '));
        ensure!(
            !endpoints.any(|it| it.split(' ').any(|word| word == first)),
            "{dump}"
        );
        Ok(())
    })?;
    ip("neigh flush all")?;
    all.iter_mut().try_for_each(|it| it.check(1))?;
    let unused = client.netns().run(|| {
        Ok(TcpStream::connect_timeout(
            &format!("{first}:81").parse()?,
            DEADLINE,
        ))
    })?;
    assert_eq!(unused.unwrap_err().kind(), ErrorKind::HostUnreachable);
    Ok(())
}

/// Such a listener is found only by a lookup with its own interface.
#[test]
fn tasks_that_listen_on_one_device_are_not_ejected() -> Result<()> {
    let swarm = Swarm::up(2)?;
    swarm.run("network create --driver overlay app")?;
    let client = swarm.start("client", 1, "--network=app")?;
    let image = swarm.lab.web_image();
    swarm.run(&format!("service create --quiet --update-monitor=100ms --name=bound --mode=global --network=app {image}"))?;
    let listener = |host| {
        task_on(&swarm, host, "bound")?.netns().run(|| {
            let socket = socket(
                AddressFamily::Inet,
                SockType::Stream,
                SockFlag::SOCK_NONBLOCK,
                None,
            )?;
            // A task is ejected only if another one is found to listen.
            if host == 1 {
                setsockopt(&socket, BindToDevice, &"eth0".into())?;
            }
            bind(socket.as_raw_fd(), &SockaddrIn::new(0, 0, 0, 0, 81))?;
            listen(&socket, Backlog::MAXCONN)?;
            Ok(TcpListener::from(socket))
        })
    };
    let listeners = [listener(1)?, listener(2)?];
    let vip = wait::until("the name", CONVERGE_TIMEOUT, || {
        client.resolve("bound")?.first().copied().context("no VIP")
    })?;
    for _ in 0..40 {
        client
            .netns()
            .run(|| Ok(TcpStream::connect_timeout(&(vip, 81).into(), DEADLINE)?))?;
    }
    let accepted = listeners.map(|it| it.incoming().map_while(Result::ok).count());
    ensure!(accepted.iter().all(|count| *count > 0), "{accepted:?}");
    Ok(())
}
