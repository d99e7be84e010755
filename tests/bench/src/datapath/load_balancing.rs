//! What it costs to reach a task by a VIP and by a published port. Every round measures all routes
//! in turn; the table shows medians.
//!
//! A VIP is compared with the task's own one, a published port with the kernel's NAT: on the task's
//! host, and over VXLAN on another one.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Lab, Underlay},
    netns::Netns,
    traffic::{Endpoint, Frontend, Rounds, connect_often, exchange_at_once, exchange_tcp_through},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

use crate::{
    datapath::{
        open_connections, overlay,
        peers::{self, Route},
    },
    table::{Median, Peer, Row, Wanted},
};

/// Exchanges per turn, a tenth of a second.
const EXCHANGES: usize = 5_000;
/// Connections per turn. All turns of a minute together have to leave the client some ports.
const CONNECTIONS: usize = 400;
/// Connections that are busy at once, and the exchanges of each per turn.
const AT_ONCE: (u32, u32) = (32, 150);
/// How often each route is measured in a round.
const TURNS: u32 = 4;
/// The port that the measured tasks listen on.
const PORT: u16 = 7000;

/// A route to a task, and all its samples.
#[derive(Debug)]
pub(crate) struct Measured {
    name: &'static str,
    route: Route,
    exchange_us: Vec<f64>,
    /// Connections of one client, one after the other.
    per_second: Vec<f64>,
    /// Requests per second of all connections of [`AT_ONCE`].
    at_once: Vec<f64>,
}

/// A route, its peer, and the ratios to reach: the time of a request at most, and connections per
/// second at least.
type Compared = (&'static str, &'static str, [Option<f64>; 2]);

const COMPARED: [Compared; 5] = [
    ("VIP", "task's address", [Some(1.01), None]),
    ("VIP, per packet", "task's address", [None; 2]),
    (
        "port, task here",
        "nftables, here",
        [Some(0.95), Some(1.15)],
    ),
    (
        "port, elsewhere",
        "nftables, VXLAN",
        [Some(0.8), Some(1.25)],
    ),
    ("port, DSR", "nftables, VXLAN", [Some(1.0); 2]),
];

/// The rows of [`AT_ONCE`]: name, route and peer.
const COMPARED_AT_ONCE: [[&str; 3]; 3] = [
    ["32: VIP", "VIP", "task's address"],
    ["32: port, task here", "port, task here", "nftables, here"],
    ["32: port, elsewhere", "port, elsewhere", "nftables, VXLAN"],
];

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = overlay::plan(Underlay::Switch, agent, manager);
    let swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
    let mut all = ours(&swarm)?;
    let [here, elsewhere] = peers::translated(&swarm.lab)?;
    all.push(Measured::new("nftables, here", here));
    all.push(Measured::new("nftables, VXLAN", elsewhere));
    for one in &all {
        let what = format!("the route `{}` to respond", one.name);
        wait::until(&what, CONVERGE_TIMEOUT, || one.exchange(100))?;
    }
    repeat(&mut all, rounds)?;
    let mut rows = rows(&all)?;
    rows.extend(at_once(&mut all, rounds)?);
    let route = |name| find(&all, name).map(|it| &it.route);
    for (name, ours, peer) in [
        ("idle: port, task here", "port, task here", "nftables, here"),
        (
            "idle: port, elsewhere",
            "port, elsewhere",
            "nftables, VXLAN",
        ),
    ] {
        rows.push(open_connections::idle_request(
            name,
            route(ours)?,
            (peer, route(peer)?),
            rounds,
        )?);
    }
    swarm.lab.shorten_frames()?;
    rows.push(open_connections::download(
        route("port, elsewhere")?,
        rounds,
    )?);
    Ok(rows)
}

fn at_once(all: &mut [Measured], rounds: u32) -> anyhow::Result<Vec<Row>> {
    println!("the same with {} connections at once", AT_ONCE.0);
    let names = COMPARED_AT_ONCE.as_flattened();
    for _ in 0..rounds * TURNS {
        let mut compared = all.iter_mut().filter(|one| names.contains(&one.name));
        compared.try_for_each(Measured::measure_at_once)?;
    }
    let row = |[name, ours, peer]: [&'static str; 3]| {
        Ok(Row {
            name,
            unit: "req/s",
            ours: Median::of(&find(all, ours)?.at_once),
            peers: vec![Peer {
                name: peer,
                value: Median::of(&find(all, peer)?.at_once),
                target: None,
            }],
        })
    };
    COMPARED_AT_ONCE.into_iter().map(row).collect()
}

fn repeat(all: &mut [Measured], rounds: u32) -> anyhow::Result<()> {
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        for _ in 0..TURNS {
            all.iter_mut().try_for_each(Measured::measure)?;
        }
    }
    Ok(())
}

impl Measured {
    pub(crate) fn new(name: &'static str, route: Route) -> Self {
        Self {
            name,
            route,
            exchange_us: Vec::new(),
            per_second: Vec::new(),
            at_once: Vec::new(),
        }
    }

    pub(crate) fn exchange(&self, count: usize) -> anyhow::Result<Rounds> {
        let Route { from, frontend, to } = &self.route;
        exchange_tcp_through(from, *frontend, to, count).context(self.name)
    }

    pub(crate) fn connect(&self) -> anyhow::Result<Rounds> {
        let Route { from, frontend, to } = &self.route;
        connect_often(from, *frontend, to, CONNECTIONS).context(self.name)
    }

    fn measure(&mut self) -> anyhow::Result<()> {
        let exchanged = self.exchange(EXCHANGES)?;
        self.exchange_us.push(middle(&exchanged));
        let connected = self.connect()?;
        self.per_second.push(1e6 / middle(&connected));
        Ok(())
    }

    fn measure_at_once(&mut self) -> anyhow::Result<()> {
        let Route { from, frontend, to } = &self.route;
        let (connections, count) = AT_ONCE;
        let took = exchange_at_once(from, *frontend, to, connections, count).context(self.name)?;
        self.at_once
            .push(f64::from(connections * count) / took.as_secs_f64());
        Ok(())
    }
}

pub(crate) fn middle(rounds: &Rounds) -> f64 {
    let time: Duration = rounds.percentile(50);
    time.as_secs_f64() * 1e6
}

fn find<'a>(all: &'a [Measured], name: &str) -> anyhow::Result<&'a Measured> {
    let found = all.iter().find(|one| one.name == name);
    found.with_context(|| format!("no route is called `{name}`"))
}

fn rows(all: &[Measured]) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (ours, peer, [time, rate]) in COMPARED {
        let (one, other) = (find(all, ours)?, find(all, peer)?);
        let row = |unit, pick: fn(&Measured) -> &Vec<f64>, target| Row {
            name: ours,
            unit,
            ours: Median::of(pick(one)),
            peers: vec![Peer {
                name: peer,
                value: Median::of(pick(other)),
                target,
            }],
        };
        let at_most = time.map(|time| (Wanted::AtMost, time));
        let at_least = rate.map(|rate| (Wanted::AtLeast, rate));
        rows.push(row("us/req", |one| &one.exchange_us, at_most));
        rows.push(row("con/s", |one| &one.per_second, at_least));
    }
    Ok(rows)
}

/// All routes to tasks on host 2.
fn ours(swarm: &Swarm) -> anyhow::Result<Vec<Measured>> {
    let manager = swarm.manager();
    manager.swarm(&["network", "create", "--driver", "overlay", "app"])?;
    let mut all = from_task(swarm)?;
    // Each port has a task of its own: connections of one client through two nodes to one task get
    // in each other's way.
    for (name, host, port, flags) in [
        ("port, task here", 2, 9001, &[][..]),
        ("port, elsewhere", 1, 9002, &[]),
        (
            "port, DSR",
            1,
            9003,
            &["--label=swarm.traffic.return=direct"],
        ),
    ] {
        let publish = format!("--publish={port}:{PORT}");
        let task = on_host(
            swarm,
            &format!("port{port}"),
            2,
            &[flags, &[&publish]].concat(),
        )?;
        all.push(Measured::new(
            name,
            route(swarm.lab.client(), (swarm.lab.host(host).ip(), port), &task),
        ));
    }
    Ok(all)
}

/// The routes of a task on host 1.
fn from_task(swarm: &Swarm) -> anyhow::Result<Vec<Measured>> {
    let client = on_host(swarm, "asker", 1, &[])?;
    let server = on_host(swarm, "server", 2, &[])?;
    let packets = on_host(
        swarm,
        "packets",
        2,
        &["--label=swarm.traffic.translate=packet"],
    )?;
    let vip = |name| resolve(&client, name);
    let measured =
        |name, address, task| Measured::new(name, route(client.netns(), (address, PORT), task));
    Ok(vec![
        measured("task's address", server.on_app()?.address, &server),
        measured("VIP", vip("server")?, &server),
        measured("VIP, per packet", vip("packets")?, &packets),
    ])
}

/// Waits until a service's name has an address in a task.
pub(super) fn resolve(client: &Task, name: &str) -> anyhow::Result<Ipv4Addr> {
    wait::until("the service's name", CONVERGE_TIMEOUT, || {
        client.resolve(name)?.first().copied().context("no address")
    })
}

fn route(from: Netns, address: (Ipv4Addr, u16), to: &Task) -> Route {
    Route {
        from,
        frontend: Frontend {
            port: PORT,
            address: SocketAddr::from(address),
        },
        to: everywhere(to.netns()),
    }
}

/// A published port leads to the task's address on the ingress network, and a name to any of the
/// networks that both tasks have.
fn everywhere(netns: Netns) -> Endpoint {
    Endpoint {
        netns,
        address: Ipv4Addr::UNSPECIFIED,
    }
}

/// The only task of a new service on the network `app`.
pub(super) fn on_host(
    swarm: &Swarm,
    name: &str,
    host: usize,
    flags: &[&str],
) -> anyhow::Result<Task> {
    let before = swarm.tasks()?;
    let place = format!("node.hostname=={}", swarm.lab.host(host).name());
    let networks = ["--network", "app"];
    let mut all = [&networks[..], &["--constraint", &place]].concat();
    // One health check, or a task would be Starting for 30 s: only the benchmark listens on the
    // published ports.
    all.extend([
        "--health-cmd=true",
        "--health-interval=24h",
        "--health-start-period=1m",
        "--health-start-interval=100ms",
    ]);
    all.extend(flags);
    let after = swarm.create(name, 1, &all)?;
    let mut new = after.into_iter().filter(|task| !before.contains(task));
    new.next().with_context(|| format!("no task of {name}"))
}
