//! The cost of a lost host: the time until its ingress address serves again, and for a
//! standby copy the freeze, the memory and the promotion.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, api};

use super::{
    downtime::downtime,
    volume_move::{data, growth, row, write_file},
};
use crate::table::Row;

/// The name of a row that `volume --against` has too.
pub(super) const FREEZE: &str = "freeze for 1 GiB";
/// The size of the volume on XFS in GiB, for a disk without room for three times 20.
const XFS_GIB: &str = "SWARM_BENCH_XFS_GIB";
/// The cycles of a standby copy before its promotion.
const CYCLES: u32 = 3;
/// Rewrites every hundredth page of the first GiB, in turn.
const WRITER: &str = "until [ -e /data/table ]; do sleep 1; done; while :; do for page in $(seq 0 100 131000); do \
    dd if=/dev/urandom of=/data/table bs=8k seek=$page count=1 conv=notrunc 2>/dev/null; sleep 0.005; done; done";

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let mut plan = Plan {
        hosts: 4,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let [with, without] = outages(&Swarm::with_defaults(Lab::start(&plan)?, 1)?, rounds)?;
    plan.hosts = 2;
    let (mut freezes, mut growths, mut promotions) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        let swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
        let (frozen, grown) = cycles(&swarm, 1, CYCLES)?;
        freezes.extend(frozen);
        growths.push(grown);
        promotions.push(promotion(&swarm)?);
    }
    let gibibytes = std::env::var(XFS_GIB).map_or(Ok(20), |it| it.parse())?;
    let swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
    mount_xfs(
        &swarm.lab,
        &swarm.lab.host(2).state_dir().join("containers/volumes"),
    )?;
    let (on_xfs, _) = cycles(&swarm, gibibytes, rounds)?;
    Ok(vec![
        row("address, with a quorum", "s", &with, 3.0),
        row("address, without one", "s", &without, 6.0),
        row(FREEZE, "s", &freezes, 1.5),
        row("freeze on XFS", "s", &on_xfs, 0.5),
        row("from adopt to the task", "s", &promotions, 3.0),
        row("growth in a cycle", "MiB", &growths, 64.0),
    ])
}

/// Host 1 is the only manager, host 4 has the task, and the address moves between the others.
fn outages(swarm: &Swarm, rounds: u32) -> anyhow::Result<[Vec<f64>; 2]> {
    let (lab, address) = (&swarm.lab, swarm.lab.free_ip());
    swarm.start("web", 4, &format!("--publish={PUBLISHED}:80"))?;
    let holders = "--ingress-constraint=node.role==worker,node.hostname!=host4";
    swarm.run(&format!(
        "swarm update --ingress-address={address} {holders}"
    ))?;
    let mut samples = [Vec::new(), Vec::new()];
    for has_quorum in (0..rounds).flat_map(|_| [true, false]) {
        wait::until("no problems", 3 * CONVERGE_TIMEOUT, || {
            swarm.run("network test").and_then(|_| swarm.run("status"))
        })?;
        let holder = swarm.holder(address, 0)?;
        lab.set_connected(1, has_quorum)?;
        let cut = || lab.set_connected(holder, false).map(|()| String::new());
        samples[usize::from(!has_quorum)].push(downtime(
            lab,
            SocketAddr::from((address, PUBLISHED)),
            cut,
        )?);
        lab.set_connected(1, true)?;
        lab.set_connected(holder, true)?;
    }
    Ok(samples)
}

fn mount_xfs(lab: &Lab, directory: &Path) -> anyhow::Result<()> {
    let image = lab.directory().join("xfs.img");
    File::create(&image)?.set_len(64 << 30)?;
    run(Command::new("mkfs.xfs").arg("-q").arg(&image))?;
    run(Command::new("mount")
        .arg("-oloop")
        .arg(image)
        .arg(directory))
    .map(drop)
}

/// The freezes of cycles from host 2, and the largest growth of a process.
pub(super) fn cycles(
    swarm: &Swarm,
    gibibytes: usize,
    rounds: u32,
) -> anyhow::Result<(Vec<f64>, f64)> {
    println!("a volume of {gibibytes} GiB");
    let create = "service create -q --name=db --mount=src=db,dst=/data --label=swarm.volume.policy=keep --constraint=node.role==worker";
    let (image, mut words) = (swarm.lab.web_image(), create.split(' ').collect::<Vec<_>>());
    words.extend([&image, "sh", "-c", WRITER]);
    swarm.manager().swarm(&words)?;
    let directory = data(swarm, "db", 2);
    write_file(&directory.join("new"), gibibytes << 10)?;
    fs::rename(directory.join("new"), directory.join("table"))?;
    let cycle = |_| {
        let synced = swarm
            .manager()
            .swarm_command()
            .args(["volume", "sync", "db"])
            .status()?;
        ensure!(synced.success(), "the cycle has failed");
        let volume = api::get(swarm.manager(), "/swarm.v1/volumes/db")?;
        let nanos = volume["Standby"]["Freeze"].as_u64().context("no copy")?;
        Ok(Duration::from_nanos(nanos).as_secs_f64())
    };
    growth(swarm, || {
        swarm.run("service update -d --constraint-rm=node.role==worker --label-add=swarm.volume.standby=@yearly db")?;
        (0..rounds).map(cycle).collect()
    })
}

fn promotion(swarm: &Swarm) -> anyhow::Result<f64> {
    swarm.lab.set_connected(2, false)?;
    wait::until_true("the waiting task", 10 * CONVERGE_TIMEOUT, || {
        swarm
            .run("service ps --no-trunc --filter=desired-state=running db")
            .is_ok_and(|it| it.contains("volume adopt db"))
    })?;
    let began = Instant::now();
    swarm.run("volume adopt db host1")?;
    let runs = || {
        swarm
            .lab
            .tasks(swarm.manager())
            .is_ok_and(|it| !it.is_empty())
    };
    wait::until_true("the task", CONVERGE_TIMEOUT, runs)?;
    Ok(began.elapsed().as_secs_f64())
}
