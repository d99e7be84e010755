//! Connections outlive the migration to another flow table: at an upgrade, and for another capacity.

use std::{
    net::{SocketAddrV4, TcpListener},
    sync::mpsc,
    time::Duration,
};

use anyhow::ensure;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use swarm_testkit::{
    connection::{Connection, at, listen},
    lab::{Lab, Plan},
    netns::Netns,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

/// A client's way to a server that the test plays.
struct Route {
    from: Netns,
    to: SocketAddrV4,
    listener: TcpListener,
}

impl Route {
    fn open(&self) -> anyhow::Result<Connection> {
        Connection::open(&self.from, 0, self.to, &self.listener)
    }
}

/// The routes of a task on the first host: its port there and on the last host, and to the outside.
fn routes(swarm: &Swarm) -> [Route; 3] {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
    let task = swarm.start("server", 1, "--detach --publish=8081:81 --publish=8082:82");
    let (task, lab) = (task.unwrap().netns(), &swarm.lab);
    let route = |from: &Netns, to, server: &Netns, port| {
        let listener = listen(server, port).unwrap();
        Route {
            from: from.clone(),
            to,
            listener,
        }
    };
    let [first, last] = [1, lab.hosts().len()].map(|it| lab.host(it).ip().octets());
    let routes = [
        route(&lab.client(), at(first, 8081), &task, 81),
        route(&lab.client(), at(last, 8082), &task, 82),
        route(&task, at(lab.client_ip().octets(), 83), &lab.client(), 83),
    ];
    for route in &routes {
        wait::until("the route to work", CONVERGE_TIMEOUT, || route.open()).unwrap();
    }
    routes
}

/// Starts agents of this release with a capacity, and waits until they use a table with `expected`.
fn restart(swarm: &mut Swarm, capacity: u32, expected: u32) {
    for host in swarm.lab.hosts_mut() {
        host.kill_agent().unwrap();
        host.install(&Plan::from_environment(1).unwrap());
        host.set_variable("SWARM_CONNTRACK_MAX", &capacity.to_string());
        host.spawn_agent().unwrap();
        wait::until("the first plan", CONVERGE_TIMEOUT, || {
            host.datapath(&["verify"])
        })
        .unwrap();
        let shown = host.datapath(&["show"]).unwrap();
        assert!(
            shown.contains(&format!(" of {expected}\n  nat_flows")),
            "{shown}"
        );
    }
}

/// Waits until the output of `status` passes a check. That command fails while it lists problems.
fn until_status(swarm: &Swarm, is_expected: impl Fn(&str) -> bool) {
    wait::until("the problems", 2 * CONVERGE_TIMEOUT, || {
        let output = swarm.manager().swarm_command().arg("status").output()?;
        let status = String::from_utf8(output.stdout)?;
        ensure!(is_expected(&status), "{status}");
        Ok(())
    })
    .unwrap();
}

/// The server sends first, so no packet of the client repairs a lost flow.
fn check(connections: &mut [Connection]) {
    for it in connections {
        it.check(1)
            .unwrap_or_else(|error| panic!("{it:?}: {error:#}"));
    }
}

#[test]
fn idle_and_new_connections_outlive_an_upgrade_and_each_change_of_the_capacity() {
    const PAUSE: Duration = Duration::from_millis(20);
    let lab = Lab::start(&Plan::of_previous_release(2).unwrap()).unwrap();
    let mut swarm = Swarm::with_defaults(lab, 1).unwrap();
    let routes = routes(&swarm);
    let open_on_each = || routes.each_ref().map(|route| route.open().unwrap());
    let mut idle: Vec<_> = (0..1_100).flat_map(|_| open_on_each()).collect();
    for (capacity, expected) in [
        (32_768, 32_768),
        (131_072, 131_072),
        (16_384, 16_384),
        (1_024, 16_384),
    ] {
        std::thread::scope(|scope| {
            let (stop, stopped) = mpsc::channel::<()>();
            let opening = scope.spawn(move || {
                let mut opened = Vec::new();
                while stopped.recv_timeout(PAUSE) == Err(mpsc::RecvTimeoutError::Timeout) {
                    opened.extend(open_on_each());
                    check(&mut opened[..3]);
                    // The first three stay busy. The others idle for some seconds, and are closed.
                    if opened.len() > 600 {
                        check(&mut opened.drain(3..6).collect::<Vec<_>>());
                    }
                }
                check(&mut opened);
            });
            restart(&mut swarm, capacity, expected);
            drop(stop);
            opening.join().unwrap();
        });
    }
    until_status(&swarm, |it| {
        it.contains("holds 16384 connections, not the 1024")
    });
    check(&mut idle);

    // The previous release adopts the table.
    let worker = swarm.lab.host_mut(2);
    worker.kill_agent().unwrap();
    worker.install(&Plan::of_previous_release(1).unwrap());
    worker.spawn_agent().unwrap();
    let verify = || worker.datapath(&["verify"]);
    wait::until("the rollback", CONVERGE_TIMEOUT, verify).unwrap();
    check(&mut open_on_each());
    check(&mut idle);
}

#[test]
fn a_full_table_is_a_problem_whose_remedy_keeps_the_open_connections() {
    let mut swarm = Swarm::up(1).unwrap();
    restart(&mut swarm, 1_024, 1_024);
    let [.., outbound] = routes(&swarm);
    let mut open: Vec<_> = (0..2_048).map_while(|_| outbound.open().ok()).collect();
    assert!((1_024..2_048).contains(&open.len()), "{}", open.len());
    until_status(&swarm, |it| {
        it.contains("refuses new connections") && it.contains("SWARM_CONNTRACK_MAX")
    });
    let drops = swarm.manager().datapath(&["drops"]).unwrap();
    assert!(drops.contains("SWARM_CONNTRACK_MAX"), "{drops}");

    restart(&mut swarm, 4_096, 4_096);
    open.push(outbound.open().unwrap());
    check(&mut open);
    until_status(&swarm, |it| it.contains("No problems"));
}
