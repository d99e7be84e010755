//! Throughput and round-trip time of one byte between tasks on two hosts. Every round measures all paths in turn; the table shows medians.
//!
//! Everything is measured twice: with packets of up to 64 KiB, which this machine's virtual cables carry in one piece, and with frames of
//! 1,500 bytes, as a real wire carries them.

use std::{path::PathBuf, thread, time::Duration};

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    traffic::{bulk_unchecked, exchange_tcp},
    wait,
};
use swarm_tests_netns::{CONVERGED_AT_MOST, Swarm};

use crate::{
    datapath::peers::{self, Path},
    table::{Peer, Row, Wanted, median},
};

/// Length of a transfer, divided among its streams. It takes a quarter of a second, for the same reason as the exchanges.
const BULK_BYTES: u64 = 1 << 28;
const BULK_GIGABITS: f64 = 2.147_483_648;
/// Exchanges per turn. A turn takes a tenth of a second, so that other load on the machine affects all paths alike.
const EXCHANGES: usize = 5_000;
/// How often each path is measured in a round.
const TURNS: u32 = 4;
/// What ours is compared with, after it in every list.
const PEERS: [&str; 2] = ["veth", "kernel VXLAN+bridge"];

/// One quantity of the three paths, ours first. [`TURNS`] values per round.
#[derive(Debug, Default)]
struct Samples([Vec<f64>; 3]);

/// What is measured with one kind of frames.
#[derive(Debug, Default)]
struct Measured {
    one_stream: Samples,
    four_streams: Samples,
    /// Processor time for a gigabit of the one stream, of both ends together.
    cpu_ms: Samples,
    p50_us: Samples,
    p99_us: Samples,
}

/// Names of the rows and the ratios to reach, each for [`PEERS`].
struct Goals {
    names: [&'static str; 5],
    one_stream: [Option<f64>; 2],
    four_streams: [Option<f64>; 2],
    p50: [Option<f64>; 2],
}

const WHOLE: Goals = Goals {
    names: [
        "one stream",
        "four streams",
        "processor time",
        "request/response p50",
        "request/response p99",
    ],
    one_stream: [None, Some(1.2)],
    four_streams: [None; 2],
    p50: [Some(1.18), Some(0.75)],
};

const SHORT: Goals = Goals {
    names: [
        "1500: one stream",
        "1500: four streams",
        "1500: processor time",
        "1500: request/resp. p50",
        "1500: request/resp. p99",
    ],
    one_stream: [None, Some(1.2)],
    four_streams: [None, Some(1.0)],
    p50: [Some(1.18), Some(0.75)],
};

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 2,
        underlay: Underlay::Cable,
        agent,
        manager,
    };
    let swarm = Swarm::on(Lab::start(&plan)?)?;
    let paths = [
        ours(&swarm)?,
        peers::cable(&swarm.lab)?,
        peers::vxlan_on_bridge(&swarm.lab)?,
    ];
    for path in &paths {
        wait::until("a path to carry packets", CONVERGED_AT_MOST, || {
            exchange_tcp(&path.from.netns, &path.to, 100)
        })?;
    }
    let mut rows = measure_frames(&paths, rounds)?.rows(&WHOLE);
    for path in &paths {
        path.shorten_frames()?;
    }
    println!("the same with frames of 1,500 bytes");
    rows.extend(measure_frames(&paths, rounds)?.rows(&SHORT));
    Ok(rows)
}

fn measure_frames(paths: &[Path; 3], rounds: u32) -> anyhow::Result<Measured> {
    let mut measured = Measured::default();
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        for index in (0..TURNS).flat_map(|_| 0..paths.len()) {
            let path = &paths[index];
            let before = busy_ms()?;
            measured.one_stream.0[index].push(gigabits(path, 1)?);
            measured.cpu_ms.0[index].push((busy_ms()? - before) / BULK_GIGABITS);
            measured.four_streams.0[index].push(gigabits(path, 4)?);
            let exchange = exchange_tcp(&path.from.netns, &path.to, EXCHANGES)?;
            measured.p50_us.0[index].push(microseconds(exchange.percentile(50)));
            measured.p99_us.0[index].push(microseconds(exchange.percentile(99)));
        }
    }
    Ok(measured)
}

/// For how long all processors together have worked. proc_stat(5) counts in hundredths of a second.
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

impl Measured {
    fn rows(self, goals: &Goals) -> Vec<Row> {
        let [one_stream, four_streams, cpu, p50, p99] = goals.names;
        let more = Wanted::AtLeast;
        let less = Wanted::AtMost;
        vec![
            self.one_stream
                .row(one_stream, "Gb/s", (more, goals.one_stream)),
            self.four_streams
                .row(four_streams, "Gb/s", (more, goals.four_streams)),
            self.cpu_ms.row(cpu, "ms/Gb", (less, [None; 2])),
            self.p50_us.row(p50, "us", (less, goals.p50)),
            self.p99_us.row(p99, "us", (less, [None; 2])),
        ]
    }
}

impl Samples {
    fn row(
        self,
        name: &'static str,
        unit: &'static str,
        (wanted, ratios): (Wanted, [Option<f64>; 2]),
    ) -> Row {
        let [ours, veth, vxlan] = self.0.map(median);
        let peer = |index: usize, value| Peer {
            name: PEERS[index],
            value,
            target: ratios[index].map(|ratio| (wanted, ratio)),
        };
        Row {
            name,
            unit,
            ours,
            peers: vec![peer(0, veth), peer(1, vxlan)],
        }
    }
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
