//! What each program costs a packet, and whether that depends on the number of services or on the
//! programs' log. Every variant is a pair of nodes of its own, so that all are measured in turn.

use anyhow::{Context as _, Result};
use aya::sys::{Stats, enable_stats};
use swarm_common::{config::Config, verdict::Program};
use swarm_testkit::traffic::{Endpoint, Frontend};
use swarm_tests_bpf::{
    cluster::Cluster,
    world::{self, FAR, VIP, VNI},
};

use crate::{
    datapath::{
        load_balancing::{Measured, middle},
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

/// The route from a task to the VIP of a service whose only task is on the other node.
pub(crate) fn to_vip(cluster: &mut Cluster) -> Result<Route> {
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
        self.exchange_us
            .push(middle(&self.route.exchange(EXCHANGES)?));
        // Apart, because reading the clock costs something as well. The figures contain one such
        // read.
        let _clock = enable_stats(Stats::RunTime)?;
        let before = self.totals()?;
        self.route.exchange(EXCHANGES)?;
        for (index, (seconds, runs)) in self.totals()?.into_iter().enumerate() {
            let runs = u32::try_from(runs - before[index].1)?;
            self.packet_ns[index].push((seconds - before[index].0) * 1e9 / f64::from(runs));
        }
        Ok(())
    }

    /// For how many seconds and how often each of [`PROGRAMS`] has run.
    fn totals(&self) -> Result<Vec<(f64, u64)>> {
        let totals = PROGRAMS.iter().map(|program| {
            let loaded = self.cluster.node_a.ebpf.program(program.text());
            let info = loaded.context("no such program")?.info()?;
            Ok((info.run_time().as_secs_f64(), info.run_count()))
        });
        totals.collect()
    }
}
