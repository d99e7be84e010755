//! A later run of the off-site backup and a restore, each beside restic alone with the same directory
//! and store. The volume has 1 GiB in 64 files, and every hundredth page changes between two runs.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    net::SocketAddr,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Plan, Underlay},
    processes::{peak_kib, resident_kib},
};
use swarm_tests_netns::{
    PUBLISHED, Swarm,
    load::Load,
    object_store::{ObjectStore, lab_with_restic},
};

use super::{
    update_gap::SERVER,
    volume_move::{data, row},
};
use crate::table::{Median, Peer, Row, Wanted};

const FILES: u64 = 64;
const FILE_BYTES: u64 = 16 << 20;
const PAGE_BYTES: usize = 8192;
const TARGET_RATIO: f64 = 1.5;
const TARGET_MIB: f64 = 64.0;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 2,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let swarm = Swarm::with_defaults(lab_with_restic(&plan)?, 1)?;
    let store = ObjectStore::start(&swarm.lab)?;
    let flags = "--mount=src=data,dst=/data --label=swarm.volume.max-freeze=1m";
    let flags = format!("{flags} --publish={PUBLISHED}:80 --constraint=node.hostname==host2");
    let words: Vec<&str> = flags.split(' ').chain(["--entrypoint", SERVER]).collect();
    swarm.create("db", 1, &words)?;
    let (data, agent) = (data(&swarm, "data", 2), swarm.lab.host(2).agent_pid());
    let agent = agent.context("no agent")?.cast_signed();
    for number in 0..FILES {
        let mut file = File::create(data.join(number.to_string()))?;
        io::copy(&mut File::open("/dev/urandom")?.take(FILE_BYTES), &mut file)?;
    }
    let alone = |words: &str| store.shell(&format!("restic -r $RESTIC_REPOSITORY/alone {words}"));
    let (save, resident) = (format!("backup {}", data.display()), resident_kib(agent)?);
    fs::write(format!("/proc/{agent}/clear_refs"), "5")?;
    alone("init").and_then(|_| alone(&save))?;
    let label = "--label=swarm.backup.schedule=@yearly";
    swarm.run(&format!(
        "secret create {label} offsite {}",
        store.file.display()
    ))?;
    swarm.run("backup run")?;
    let server = SocketAddr::from((swarm.manager().ip(), PUBLISHED));
    let load = Load::open_loop("requests", &swarm.lab.client(), server, 10);
    let mut seconds: [Vec<f64>; 4] = Default::default();
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        change(&data, round)?;
        seconds[0].push(timed(|| swarm.run("backup run"))?);
        seconds[1].push(timed(|| alone(&save))?);
        seconds[2].push(timed(|| swarm.run("volume restore --as=copy data"))?);
        seconds[3].push(timed(|| alone("restore latest --target copy"))?);
        swarm.lab.host(2).swarm(&["volume", "rm", "copy"])?;
        store.shell("rm -r copy; sync")?;
        swarm_testkit::wait::until_true(
            "the copy's end",
            swarm_tests_netns::CONVERGE_TIMEOUT,
            || {
                swarm
                    .run("volume ls --all-nodes")
                    .is_ok_and(|it| !it.contains("copy"))
            },
        )?;
    }
    let tally = load.stop()?;
    println!(
        "{} of {} requests have failed; the longest gap was {:.2?}",
        tally.failed, tally.sent, tally.gap
    );
    anyhow::ensure!(tally.failed == 0, "no request may fail during a run");
    let grown = u32::try_from(peak_kib(agent)?.saturating_sub(resident))?;
    let beside = |name, [ours, alone]: [&[f64]; 2]| Row {
        name,
        unit: "s",
        ours: Median::of(ours),
        peers: vec![Peer {
            name: "restic alone",
            value: Median::of(alone),
            target: Some((Wanted::AtMost, TARGET_RATIO)),
        }],
    };
    Ok(vec![
        beside("a later run", [&seconds[0], &seconds[1]]),
        beside("a restore", [&seconds[2], &seconds[3]]),
        row(
            "growth of the agent",
            "MiB",
            &[f64::from(grown) / 1024.0],
            TARGET_MIB,
        ),
    ])
}

fn timed(work: impl FnOnce() -> anyhow::Result<String>) -> anyhow::Result<f64> {
    let began = Instant::now();
    work().map(|_| began.elapsed().as_secs_f64())
}

fn change(data: &Path, round: u32) -> anyhow::Result<()> {
    let (mut page, mut random) = ([0; PAGE_BYTES], File::open("/dev/urandom")?);
    for number in 0..FILES {
        let file = File::options()
            .write(true)
            .open(data.join(number.to_string()))?;
        for offset in (u64::from(round) * PAGE_BYTES as u64..FILE_BYTES).step_by(100 * PAGE_BYTES) {
            random.read_exact(&mut page)?;
            file.write_all_at(&page, offset)?;
        }
        file.sync_all()?;
    }
    Ok(())
}
