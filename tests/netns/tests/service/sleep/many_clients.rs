//! Connections by every way, at moments around falling asleep and waking.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    thread,
};

use swarm_testkit::lab::{find_binary, ipv6_of};

use super::*;

const PROXY: u16 = 8000;
/// The connections of a round, and the time between two.
const BURST: u32 = 25;
const GAP: Duration = Duration::from_millis(50);

/// When a round begins.
#[derive(Clone, Copy)]
enum Moment {
    /// So long after the last connection. The nodes report once a second.
    AfterUse(u64),
    /// So long after the service has left the state `awake`.
    AfterClosing(u64),
}

const ROUNDS: [Moment; 5] = [
    Moment::AfterClosing(0),
    Moment::AfterUse(10_000),
    Moment::AfterClosing(100),
    Moment::AfterUse(10_700),
    Moment::AfterClosing(1500),
];

/// A service, and how its clients reach it.
struct Way {
    service: String,
    from: Netns,
    to: SocketAddr,
}

/// Returns the errors of its connections.
fn run_rounds(swarm: &Swarm, way: &Way) -> Result<Vec<String>> {
    let mut errors = Vec::new();
    for moment in ROUNDS {
        let (Moment::AfterUse(delay) | Moment::AfterClosing(delay)) = moment;
        if let Moment::AfterClosing(_) = moment {
            wait::until("the service to close", CONVERGE_TIMEOUT, || {
                ensure!(state(swarm, &way.service)? != "awake");
                Ok(())
            })?;
        }
        thread::park_timeout(Duration::from_millis(delay));
        thread::scope(|scope| {
            let request = || get(connect(&way.from, way.to)?, &way.service, "/");
            let clients = (0..BURST).map(|number| {
                scope.spawn(move || {
                    thread::park_timeout(GAP * number);
                    request()
                })
            });
            let clients: Vec<_> = clients.collect();
            let failed = clients
                .into_iter()
                .filter_map(|it| it.join().unwrap().err());
            errors.extend(failed.map(|it| format!("{} to {}: {it:#}", way.service, way.to)));
        });
    }
    Ok(errors)
}

fn start_traefik(swarm: &Swarm) -> Result<()> {
    let (program, socket) = (find_binary("traefik")?, swarm.manager().read_only_socket());
    let mounts = [
        (program.as_path(), "/traefik"),
        (socket.as_path(), "/swarm.sock"),
        ("/lib".as_ref(), "/lib"),
        ("/lib64".as_ref(), "/lib64"),
    ];
    let mounts =
        mounts.map(|(from, to)| format!("--mount=type=bind,src={},dst={to}", from.display()));
    let command = "/traefik --providers.swarm.endpoint=unix:///swarm.sock --providers.swarm.exposedbydefault=false \
        --providers.swarm.network=app --providers.swarm.refreshseconds=1 --entrypoints.web.address=:80";
    let (mounts, image) = (mounts.join(" "), swarm.lab.web_image());
    let words = format!("--network=app --publish={PROXY}:80 {mounts} {image} {command}");
    swarm.start("proxy", 1, &words).map(drop)
}

#[test]
fn none_of_1000_connections_around_sleep_and_wake_fails() -> Result<()> {
    let swarm = Swarm::up(2)?;
    swarm.lab.add_ipv6()?;
    swarm.run("network create -d overlay --ipv6 app")?;
    let task = swarm.start("client", 1, "--network=app")?;
    start_traefik(&swarm)?;
    let (node, image) = (swarm.manager().ip(), swarm.lab.web_image());
    let mut ways = Vec::new();
    for number in 0..8 {
        let (service, port, is_v6) = (format!("s{number}"), 8100 + number, number % 2 == 1);
        let routes = format!(
            "--label=traefik.enable=true --label=traefik.swarm.lbswarm=true --label=traefik.http.routers.{service}.rule=Host(`{service}`) \
            --label=traefik.http.services.{service}.loadbalancer.server.port=80"
        );
        // Without `--init` the server ignores SIGTERM, and a wake waits for its grace period.
        let init = if number % 3 == 0 { "" } else { "--init" };
        let flags = format!("{SLEEPS} {init} {routes} --network=app --publish={port}:80");
        let host = if number % 4 == 3 { 1 } else { 2 };
        swarm.start(
            &service,
            host,
            &format!("{flags} {image} httpd -f -p 80 -h /www"),
        )?;
        let of_node: IpAddr = if is_v6 {
            ipv6_of(node).into()
        } else {
            node.into()
        };
        let own = Netns::of_process(swarm.manager().agent_pid().unwrap());
        let (from, to) = match number {
            0 => (task.netns(), (task.resolve(&service)?[0], 80).into()),
            1 => (task.netns(), (task.resolve_ipv6(&service)?, 80).into()),
            2 | 3 => (swarm.lab.client(), (of_node, port).into()),
            4 => (own, (Ipv4Addr::LOCALHOST, port).into()),
            5 => (own, (Ipv6Addr::LOCALHOST, port).into()),
            _ => (swarm.lab.client(), (of_node, PROXY).into()),
        };
        wait::until("its first page", CONVERGE_TIMEOUT, || {
            get(connect(&from, to)?, &service, "/")
        })?;
        ways.push(Way { service, from, to });
    }
    let errors = thread::scope(|scope| {
        let runs = ways
            .iter()
            .map(|way| scope.spawn(|| run_rounds(&swarm, way)));
        let runs: Vec<_> = runs.collect();
        runs.into_iter()
            .map(|it| it.join().unwrap())
            .collect::<Result<Vec<_>>>()
    })?;
    assert_eq!(errors.concat(), [""; 0]);
    for way in &ways {
        assert!(
            swarm
                .run(&format!("service inspect {}", way.service))?
                .contains("WokenBy")
        );
    }
    Ok(())
}
