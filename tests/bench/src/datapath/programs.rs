//! What each program costs a packet, and whether that depends on the number of services or on the
//! programs' log. Every variant is a pair of nodes of its own, so that all are measured in turn.
//! The same goes for the programs of other eBPF objects: `--against`.

use anyhow::{Context as _, Result};
use aya::{
    programs::ProgramInfo,
    sys::{Stats, enable_stats},
};
use swarm_abi::{config::Config, verdict::Program};
use swarm_testkit::traffic::{Endpoint, Frontend, Rounds};
use swarm_tests_bpf::{
    cluster::Cluster,
    world::{self, FAR, VIP, VNI},
};

use crate::{
    datapath::{
        load_balancing::{Measured, middle},
        objects::Object,
        peers::Route,
    },
    table::{Median, Peer, Row, Wanted},
};

const PORT: u16 = 7000;
/// The number of the measured service and of its only backend. The other services have the
/// following ones.
const NUMBER: u32 = 77;
/// Exchanges per turn, a tenth of a second.
const EXCHANGES: usize = 5_000;
/// How often each variant is measured in a round.
const TURNS: u32 = 4;
/// The programs that a request through a VIP passes.
const PROGRAMS: [Program; 2] = [Program::TaskIngress, Program::UnderlayIngress];
/// Name, number of services, and whether the programs can log. The others are compared with the
/// first one.
const VARIANTS: [(&str, u16, bool); 4] = [
    ("1 service", 1, false),
    ("100 services", 100, false),
    ("10,000 services", 10_000, false),
    ("with log", 1, true),
];

type Traffic = fn(&Measured) -> Result<Rounds>;

/// What objects are compared by: the index of a route, its traffic, and the names of the rows for
/// the whole time and for the time of a packet in [`PROGRAMS`].
const CASES: [(usize, Traffic, [&str; 2]); 4] = [
    (
        0,
        requests,
        ["address: request", "address: request, a packet"],
    ),
    (
        0,
        Measured::connect,
        ["address: connection", "address: connection, a packet"],
    ),
    (1, requests, ["VIP: request", "VIP: request, a packet"]),
    (
        1,
        Measured::connect,
        ["VIP: connection", "VIP: connection, a packet"],
    ),
];

struct Variant {
    name: &'static str,
    cluster: Cluster,
    route: Measured,
    exchange_us: Vec<f64>,
    /// For each of [`PROGRAMS`], on the client's node.
    packet_ns: [Vec<f64>; 2],
}

pub(crate) fn measure(rounds: u32) -> Result<Vec<Row>> {
    let all = VARIANTS.into_iter().enumerate().map(Variant::new);
    let mut all = all.collect::<Result<Vec<_>>>()?;
    for _ in 0..rounds * TURNS {
        all.iter_mut().try_for_each(Variant::measure)?;
    }
    let [plain, hundred, many, logging] = &all[..] else {
        anyhow::bail!("a variant is missing");
    };
    let requests = [hundred, many].map(|variant| Row {
        name: variant.name,
        unit: "us/req",
        ours: Median::of(&variant.exchange_us),
        peers: vec![Peer {
            name: plain.name,
            value: Median::of(&plain.exchange_us),
            target: Some((Wanted::AtMost, 1.05)),
        }],
    });
    let packets = PROGRAMS.iter().enumerate().map(|(index, program)| Row {
        name: program.text(),
        unit: "ns",
        ours: Median::of(&plain.packet_ns[index]),
        peers: Vec::from([many, logging].map(|variant| Peer {
            name: variant.name,
            value: Median::of(&variant.packet_ns[index]),
            target: None,
        })),
    });
    Ok(requests.into_iter().chain(packets).collect())
}

/// Our programs beside those of other objects.
pub(crate) fn compare(objects: &[Object], rounds: u32) -> Result<Vec<Row>> {
    let mut all = Vec::new();
    let builds = [None].into_iter().chain(objects.iter().map(Some));
    for (index, object) in builds.enumerate() {
        let mut cluster = Cluster::new(&format!("g{index}"))?;
        let routes = [to_address(&cluster), to_vip(&mut cluster)?];
        if let Some(object) = object {
            object.install(&mut cluster, &Config::UNSET)?;
        }
        let name = object.map_or("ours", |object| object.name);
        all.push((cluster, routes.map(|route| Measured::new(name, route))));
    }
    let mut rows = Vec::new();
    for (route, traffic, names) in CASES {
        let mut samples = vec![[Vec::new(), Vec::new()]; all.len()];
        for turn in 0..usize::try_from(rounds * TURNS)? {
            for build in (0..all.len()).map(|place| (place + turn) % all.len()) {
                let (cluster, routes) = &all[build];
                samples[build][0].push(middle(&traffic(&routes[route])?));
                let times = in_programs(cluster, || traffic(&routes[route]))?;
                samples[build][1].push(times.iter().sum::<f64>() / 2.0);
            }
        }
        for (part, (name, unit)) in names.into_iter().zip(["us", "ns"]).enumerate() {
            let peer = |(object, samples): (&Object, &[Vec<f64>; 2])| Peer {
                name: object.name,
                value: Median::of(&samples[part]),
                target: None,
            };
            rows.push(Row {
                name,
                unit,
                ours: Median::of(&samples[0][part]),
                peers: objects.iter().zip(&samples[1..]).map(peer).collect(),
            });
        }
    }
    Ok(rows)
}

fn requests(route: &Measured) -> Result<Rounds> {
    route.exchange(EXCHANGES)
}

/// The route to the address of the task on the other node. Its client uses no VIP, so its packets
/// need no conntrack.
fn to_address(cluster: &Cluster) -> Route {
    Route {
        from: cluster.two.clone(),
        frontend: Frontend {
            port: PORT,
            address: (FAR, PORT).into(),
        },
        to: Endpoint {
            netns: cluster.far.clone(),
            address: FAR.into(),
        },
    }
}

/// The route from a task to the VIP of a service whose only task is on the other node.
fn to_vip(cluster: &mut Cluster) -> Result<Route> {
    world::backend(&mut cluster.node_a, NUMBER, VNI, FAR)?;
    world::service(&mut cluster.node_a, VIP, NUMBER, &[NUMBER])?;
    Ok(Route {
        from: cluster.one.clone(),
        frontend: Frontend {
            port: PORT,
            address: (VIP, PORT).into(),
        },
        to: Endpoint {
            netns: cluster.far.clone(),
            address: FAR.into(),
        },
    })
}

impl Variant {
    fn new((index, (name, services, logs)): (usize, (&'static str, u16, bool))) -> Result<Self> {
        let common = Config {
            logs: logs.into(),
            ..Config::UNSET
        };
        let mut cluster = Cluster::configured(&format!("g{index}"), 1500, &common)?;
        for other in 1..services {
            let [high, low] = other.to_be_bytes();
            let (number, node) = (NUMBER + u32::from(other), &mut cluster.node_a);
            world::backend(node, number, VNI, [10, 129, high, low])?;
            world::service(node, [10, 128, high, low], number, &[number])?;
        }
        Ok(Self {
            name,
            route: Measured::new(name, to_vip(&mut cluster)?),
            cluster,
            exchange_us: Vec::new(),
            packet_ns: Default::default(),
        })
    }

    fn measure(&mut self) -> Result<()> {
        self.exchange_us.push(middle(&requests(&self.route)?));
        let times = in_programs(&self.cluster, || requests(&self.route))?;
        for (samples, time) in self.packet_ns.iter_mut().zip(times) {
            samples.push(time);
        }
        Ok(())
    }
}

/// Nanoseconds of a packet of the traffic in each of [`PROGRAMS`] on the client's node. They contain
/// one read of the clock, which is why the traffic's own time is measured apart.
fn in_programs(cluster: &Cluster, traffic: impl FnOnce() -> Result<Rounds>) -> Result<Vec<f64>> {
    let infos = || {
        let infos = PROGRAMS.iter().map(|program| {
            let loaded = cluster.node_a.ebpf.program(program.text());
            Ok(loaded.context("no such program")?.info()?)
        });
        infos.collect::<Result<Vec<_>>>()
    };
    let _clock = enable_stats(Stats::RunTime)?;
    let before = infos()?;
    traffic()?;
    let after = infos()?;
    let both = before.iter().zip(&after);
    both.map(|(before, after)| ns_per_run(before, after))
        .collect()
}

/// The mean time of a program's runs between two readings of its statistics.
pub(super) fn ns_per_run(before: &ProgramInfo, after: &ProgramInfo) -> Result<f64> {
    let runs = u32::try_from(after.run_count() - before.run_count())?;
    let time = after.run_time().saturating_sub(before.run_time());
    Ok(time.as_secs_f64() * 1e9 / f64::from(runs))
}
