//! Throughput and round-trip time of one byte between tasks on two hosts. Every round measures all
//! paths in turn; the table shows medians.
//!
//! Everything is measured twice: with GSO packets of up to 64 KiB, which a veth pair carries
//! unsegmented, and with frames of 1,500 bytes, as a physical link carries them. Two tasks on one
//! host have rows of their own.

use std::{path::PathBuf, thread, time::Duration};

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    traffic::{Endpoint, bulk_unchecked, exchange_tcp},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::{
    datapath::{
        load_balancing::on_host,
        peers::{self, Path},
    },
    table::{Median, Peer, Row, Wanted},
};

/// Length of a transfer, divided among its streams. It takes a quarter of a second, for the same
/// reason as the exchanges.
const BULK_BYTES: u64 = 1 << 28;
const BULK_GIGABITS: f64 = 2.147_483_648;
/// Exchanges per turn. A turn takes a tenth of a second, so that other load on the machine affects
/// all paths alike.
const EXCHANGES: usize = 5_000;
/// How often each path is measured in a round.
const TURNS: u32 = 4;
/// The same on one host, where no target depends on the last percent.
const LOCAL_TURNS: u32 = 2;

/// The samples of one path with one frame size.
#[derive(Debug, Default)]
pub(super) struct Samples {
    one_stream: Vec<f64>,
    four_streams: Vec<f64>,
    /// CPU time for a gigabit of the one stream, of both ends together.
    cpu_ms: Vec<f64>,
    p50_us: Vec<f64>,
    p99_us: Vec<f64>,
}

/// Measures a path once, and adds the result to its samples.
type Step = fn(&mut Samples, &Path) -> anyhow::Result<()>;

/// The steps of a turn.
pub(super) const STEPS: [Step; 3] = [
    Samples::add_one_stream,
    Samples::add_four_streams,
    Samples::add_exchanges,
];

/// The names of the rows: with GSO packets, and with frames of 1,500 bytes.
pub(super) const ROWS: [[&str; 5]; 2] = [
    [
        "one stream",
        "four streams",
        "CPU time",
        "request/response p50",
        "request/response p99",
    ],
    [
        "1500: one stream",
        "1500: four streams",
        "1500: CPU time",
        "1500: request/resp. p50",
        "1500: request/resp. p99",
    ],
];
/// The same for two tasks on one host.
const LOCAL_ROWS: [&str; 5] = [
    "local: one stream",
    "local: four streams",
    "local: CPU time",
    "local: request/resp. p50",
    "local: request/resp. p99",
];
/// The unit of each row, and in which direction its target points.
const UNITS: [(&str, Wanted); 5] = [
    ("Gb/s", Wanted::AtLeast),
    ("Gb/s", Wanted::AtLeast),
    ("ms/Gb", Wanted::AtMost),
    ("us", Wanted::AtMost),
    ("us", Wanted::AtMost),
];

/// A peer's name, and for each row the ratio to it that ours must reach.
pub(super) type Targets = (&'static str, [Option<f64>; 5]);

const VETH: Targets = ("veth", [Some(0.92), None, None, Some(1.17), None]);
const VETH_1500: Targets = (VETH.0, [None, None, None, Some(1.17), None]);
const VXLAN: Targets = (
    "kernel VXLAN+bridge",
    [Some(1.2), None, None, Some(0.75), None],
);
const VXLAN_1500: Targets = (VXLAN.0, [Some(1.2), Some(1.0), None, Some(0.75), None]);

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let swarm = two_hosts(agent, manager)?;
    let paths = [
        ours(&swarm)?,
        peers::cable(&swarm.lab)?,
        peers::vxlan_on_bridge(&swarm.lab)?,
    ];
    paths.iter().try_for_each(until_open)?;
    let [own, veth, vxlan] = measure_frames(paths.each_ref(), rounds, TURNS)?;
    let mut all = rows(ROWS[0], &own, &[(VETH, veth), (VXLAN, vxlan)]);
    let local = on_one_host(&swarm, &paths[0].from, &paths[1], rounds)?;
    paths.iter().try_for_each(Path::shorten_frames)?;
    println!("the same with frames of 1,500 bytes");
    let [own, veth, vxlan] = measure_frames(paths.each_ref(), rounds, TURNS)?;
    all.extend(rows(
        ROWS[1],
        &own,
        &[(VETH_1500, veth), (VXLAN_1500, vxlan)],
    ));
    all.extend(local);
    Ok(all)
}

/// The rows from a task on host 1 to a new one beside it.
fn on_one_host(
    swarm: &Swarm,
    from: &Endpoint,
    veth: &Path,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    println!("the same on one host");
    let own = Path::direct(from.clone(), on_host(swarm, "local", 1, &[])?.on_app()?);
    let bridge = peers::bridge(&swarm.lab)?;
    let paths = [&own, veth, &bridge];
    paths.into_iter().try_for_each(until_open)?;
    let [own, veth, bridge] = measure_frames(paths, rounds, LOCAL_TURNS)?;
    let peers = [
        ((VETH.0, [None; 5]), veth),
        (("Linux bridge", [None; 5]), bridge),
    ];
    Ok(rows(LOCAL_ROWS, &own, &peers))
}

/// A swarm of two hosts on one veth pair.
pub(super) fn two_hosts(agent: PathBuf, manager: PathBuf) -> anyhow::Result<Swarm> {
    Swarm::with_defaults(Lab::start(&plan(Underlay::Cable, agent, manager))?, 1)
}

/// Two hosts with these binaries.
pub(super) const fn plan(underlay: Underlay, agent: PathBuf, manager: PathBuf) -> Plan {
    Plan {
        hosts: 2,
        underlay,
        agent,
        manager,
    }
}

/// Waits until a path carries packets.
pub(super) fn until_open(path: &Path) -> anyhow::Result<()> {
    wait::until("a path to carry packets", CONVERGE_TIMEOUT, || {
        exchange_tcp(&path.from.netns, &path.to, 100).map(drop)
    })
}

fn measure_frames(paths: [&Path; 3], rounds: u32, turns: u32) -> anyhow::Result<[Samples; 3]> {
    let mut samples: [Samples; 3] = Default::default();
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        for _ in 0..turns {
            for (path, samples) in paths.iter().zip(&mut samples) {
                STEPS.iter().try_for_each(|step| step(samples, path))?;
            }
        }
    }
    Ok(samples)
}

/// For how long all CPUs together have worked. proc_stat(5) counts in hundredths of a second.
fn busy_ms() -> anyhow::Result<f64> {
    /// The columns user, nice, system, irq and softirq.
    const BUSY: [usize; 5] = [1, 2, 3, 6, 7];
    let text = std::fs::read_to_string("/proc/stat")?;
    let columns: Vec<&str> = text.split_whitespace().take(8).collect();
    let ticks = BUSY.iter().map(|column| columns[*column].parse::<f64>());
    Ok(ticks.sum::<Result<f64, _>>()? * 10.0)
}

/// What all streams together carry in a second.
fn gigabits(path: &Path, streams: u64) -> anyhow::Result<f64> {
    let transfer = || bulk_unchecked(&path.from.netns, &path.to, BULK_BYTES / streams);
    thread::scope(|scope| {
        let running: Vec<_> = (0..streams).map(|_| scope.spawn(transfer)).collect();
        let mut sum = 0.0;
        for stream in running {
            let ended = stream.join();
            sum += ended
                .map_err(|_| anyhow::anyhow!("a stream panicked"))??
                .gigabits_per_second();
        }
        Ok(sum)
    })
}

impl Samples {
    fn add_one_stream(&mut self, path: &Path) -> anyhow::Result<()> {
        let before = busy_ms()?;
        self.one_stream.push(gigabits(path, 1)?);
        self.cpu_ms.push((busy_ms()? - before) / BULK_GIGABITS);
        Ok(())
    }

    fn add_four_streams(&mut self, path: &Path) -> anyhow::Result<()> {
        self.four_streams.push(gigabits(path, 4)?);
        Ok(())
    }

    fn add_exchanges(&mut self, path: &Path) -> anyhow::Result<()> {
        let exchange = exchange_tcp(&path.from.netns, &path.to, EXCHANGES)?;
        self.p50_us.push(microseconds(exchange.percentile(50)));
        self.p99_us.push(microseconds(exchange.percentile(99)));
        Ok(())
    }

    /// The median of one of [`ROWS`].
    fn median(&self, row: usize) -> Median {
        let rows = [
            &self.one_stream,
            &self.four_streams,
            &self.cpu_ms,
            &self.p50_us,
            &self.p99_us,
        ];
        Median::of(rows[row])
    }
}

pub(super) fn rows(
    names: [&'static str; 5],
    ours: &Samples,
    peers: &[(Targets, Samples)],
) -> Vec<Row> {
    let row = |(index, (name, (unit, wanted)))| {
        let peer = |((name, ratios), samples): &(Targets, Samples)| Peer {
            name,
            value: samples.median(index),
            target: ratios[index].map(|ratio: f64| (wanted, ratio)),
        };
        Row {
            name,
            unit,
            ours: ours.median(index),
            peers: peers.iter().map(peer).collect(),
        }
    };
    names.into_iter().zip(UNITS).enumerate().map(row).collect()
}

/// Two tasks of one service on two hosts.
pub(crate) fn ours(swarm: &Swarm) -> anyhow::Result<Path> {
    let tasks = swarm.create_web(2)?;
    let task = |host| {
        tasks
            .iter()
            .find(|task| task.host == host)
            .context("one task on each host")?
            .on_app()
    };
    Ok(Path {
        from: task(1)?,
        to: task(2)?,
        cable: [1, 2].map(|number| swarm.lab.host(number).netns().clone()),
    })
}

fn microseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}
