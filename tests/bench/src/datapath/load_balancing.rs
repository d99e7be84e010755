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
    lab::{Lab, Plan, Underlay},
    netns::Netns,
    traffic::{Endpoint, Frontend, Rounds, connect_often, exchange_tcp_through},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

use crate::{
    datapath::peers::{self, Route},
    table::{Peer, Row, Wanted, median},
};

/// Exchanges per turn, a tenth of a second.
const EXCHANGES: usize = 5_000;
/// Connections per turn. All turns of a minute together have to leave the client some ports.
const CONNECTIONS: usize = 400;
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
}

/// Which route is compared with which, and the ratio to reach.
const COMPARED: [(&str, &str, Option<f64>); 5] = [
    ("VIP", "task's address", Some(1.02)),
    ("VIP, socket LB", "task's address", Some(1.02)),
    ("port, task here", "nftables, here", Some(1.0)),
    ("port, elsewhere", "nftables, VXLAN", Some(1.0)),
    ("port, DSR", "nftables, VXLAN", Some(1.0)),
];

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 2,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let swarm = Swarm::on(Lab::start(&plan)?)?;
    let mut all = ours(&swarm)?;
    let [here, elsewhere] = peers::translated(&swarm.lab)?;
    all.push(Measured::new("nftables, here", here));
    all.push(Measured::new("nftables, VXLAN", elsewhere));
    for one in &all {
        let what = format!("the route `{}` to respond", one.name);
        wait::until(&what, CONVERGE_TIMEOUT, || one.exchange(100))?;
    }
    repeat(&mut all, rounds)?;
    rows(&all, &COMPARED)
}

pub(crate) fn repeat(all: &mut [Measured], rounds: u32) -> anyhow::Result<()> {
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
        }
    }

    pub(crate) fn exchange(&self, count: usize) -> anyhow::Result<Rounds> {
        let Route { from, frontend, to } = &self.route;
        exchange_tcp_through(from, *frontend, to, count).context(self.name)
    }

    fn measure(&mut self) -> anyhow::Result<()> {
        let exchanged = self.exchange(EXCHANGES)?;
        self.exchange_us.push(middle(&exchanged));
        let Route { from, frontend, to } = &self.route;
        let connected = connect_often(from, *frontend, to, CONNECTIONS).context(self.name)?;
        self.per_second.push(1e6 / middle(&connected));
        Ok(())
    }
}

pub(crate) fn middle(rounds: &Rounds) -> f64 {
    let time: Duration = rounds.percentile(50);
    time.as_secs_f64() * 1e6
}

pub(crate) fn rows(
    all: &[Measured],
    compared: &[(&'static str, &'static str, Option<f64>)],
) -> anyhow::Result<Vec<Row>> {
    let find = |name| {
        let mut all = all.iter();
        all.find(|one| one.name == name)
            .with_context(|| format!("no route is called `{name}`"))
    };
    let mut rows = Vec::new();
    for &(ours, peer, ratio) in compared {
        let (one, other) = (find(ours)?, find(peer)?);
        let row = |unit, pick: fn(&Measured) -> &Vec<f64>, target| Row {
            name: ours,
            unit,
            ours: median(pick(one).clone()),
            peers: vec![Peer {
                name: peer,
                value: median(pick(other).clone()),
                target,
            }],
        };
        let at_most = ratio.map(|ratio| (Wanted::AtMost, ratio));
        let at_least = ratio.map(|ratio| (Wanted::AtLeast, 1.0 / ratio));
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
    let short = on_host(
        swarm,
        "short",
        2,
        &["--label=swarm.traffic.translate=connect"],
    )?;
    let vip = |name| {
        wait::until("the service's name", CONVERGE_TIMEOUT, || {
            client.resolve(name)?.first().copied().context("no address")
        })
    };
    let measured =
        |name, address, task| Measured::new(name, route(client.netns(), (address, PORT), task));
    Ok(vec![
        measured("task's address", server.on_app()?.address, &server),
        measured("VIP", vip("server")?, &server),
        measured("VIP, socket LB", vip("short")?, &short),
    ])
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

fn on_host(swarm: &Swarm, name: &str, host: usize, flags: &[&str]) -> anyhow::Result<Task> {
    let before = swarm.tasks()?;
    let place = format!("node.hostname=={}", swarm.lab.host(host).name());
    let networks = ["--network", "app"];
    let mut all = [&networks[..], &["--detach", "--constraint", &place]].concat();
    all.extend(flags);
    let after = swarm.create(name, 1, &all)?;
    let mut new = after.into_iter().filter(|task| !before.contains(task));
    new.next().with_context(|| format!("no task of {name}"))
}
