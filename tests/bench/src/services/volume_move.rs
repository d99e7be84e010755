//! How long a service is down while its volume moves to another node, beside a forced update in
//! place, and how much memory the move takes.

use std::{
    fs::{self, File},
    io::Write as _,
    net::SocketAddr,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    processes::{peak_kib, resident_kib},
    wait,
};
use swarm_tests_netns::{PUBLISHED, Swarm, api};

use super::downtime::downtime;
use crate::table::{Median, Peer, Row, Wanted};

/// The name of a row that `volume --against` has too.
pub(super) const DOWNTIME: &str = "down for 1 GiB, 1 % changing";
const MIB: usize = 1 << 20;
const PAGE_BYTES: usize = 8192;
/// Beyond the application's own stop and start, which take no time here.
const TARGET_S: f64 = 3.0;
const TARGET_MIB: f64 = 64.0;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let swarm = Swarm::with_defaults(
        Lab::start(&Plan {
            hosts: 3,
            underlay: Underlay::Switch,
            agent,
            manager,
        })?,
        1,
    )?;
    let server = SocketAddr::from((swarm.manager().ip(), PUBLISHED));
    create_changing(&swarm)?;
    let (mut updates, mut moves, mut growths) = (Vec::new(), Vec::new(), Vec::new());
    for (round, (from, to)) in (1..=rounds).zip([(2, 3), (3, 2)].into_iter().cycle()) {
        println!("round {round} of {rounds}");
        let update = || swarm.run("service update --force changing");
        updates.push(downtime(&swarm.lab, server, update)?);
        let (down, grown) = growth(&swarm, || move_changing(&swarm, from, to))?;
        moves.push(down);
        growths.push(grown);
        println!("  down for {down:.2} s, grown by {grown:.1} MiB");
    }
    let mut down = row(DOWNTIME, "s", &moves, TARGET_S);
    down.peers.push(Peer {
        name: "update in place",
        value: Median::of(&updates),
        target: None,
    });
    let memory = |name, samples: &[f64]| row(name, "MiB", samples, TARGET_MIB);
    let large = growth_of(&swarm, "large", |data| {
        write_file(&data.join("table"), 10 * 1024)
    })?;
    let many = growth_of(&swarm, "many", write_files)?;
    Ok(vec![
        down,
        memory("growth for 1 GiB", &growths),
        memory("growth for 10 GiB", &[large]),
        memory("growth for a million files", &[many]),
    ])
}

pub(super) fn row(name: &'static str, unit: &'static str, samples: &[f64], target: f64) -> Row {
    let target = Peer {
        name: "target",
        value: Median::fixed(target),
        target: Some((Wanted::AtMost, 1.0)),
    };
    Row {
        name,
        unit,
        ours: Median::of(samples),
        peers: vec![target],
    }
}

/// Creates the published service `changing` on host2, with a file of 1 GiB in its volume.
pub(super) fn create_changing(swarm: &Swarm) -> anyhow::Result<()> {
    create(swarm, "changing", &format!("--publish={PUBLISHED}:80"))?;
    write_file(&data(swarm, "changing", 2).join("table"), 1024)
}

/// Moves that volume while its file changes, and returns the seconds without service.
pub(super) fn move_changing(swarm: &Swarm, from: usize, to: usize) -> anyhow::Result<f64> {
    let server = SocketAddr::from((swarm.manager().ip(), PUBLISHED));
    let table = data(swarm, "changing", from).join("table");
    let change = || swarm.run(&format!("volume move changing host{to}"));
    while_changing(swarm, &table, || downtime(&swarm.lab, server, change))
}

/// A service on host2 with a volume of its name.
fn create(swarm: &Swarm, name: &str, flags: &str) -> anyhow::Result<()> {
    let labels = "--label=swarm.volume.policy=move --label=swarm.volume.max-downtime=10m";
    let flags = format!("--mount=src={name},dst=/data {labels} {flags}");
    swarm.start(name, 2, &flags)?;
    swarm
        .run(&format!(
            "service update --constraint-rm=node.hostname==host2 {name}"
        ))
        .map(drop)
}

pub(super) fn data(swarm: &Swarm, name: &str, host: usize) -> PathBuf {
    let state = swarm.lab.host(host).state_dir();
    state.join(format!("containers/volumes/{name}/_data"))
}

pub(super) fn write_file(path: &Path, mebibytes: usize) -> anyhow::Result<()> {
    let (mut file, block) = (File::create(path)?, vec![1; MIB]);
    (0..mebibytes).try_for_each(|_| file.write_all(&block))?;
    Ok(file.sync_all()?)
}

fn write_files(data: &Path) -> anyhow::Result<()> {
    for directory in (0..1000).map(|number| data.join(number.to_string())) {
        fs::create_dir(&directory)?;
        (0..1000).try_for_each(|number| fs::write(directory.join(number.to_string()), ""))?;
    }
    Ok(())
}

/// Runs `work` while every hundredth page of the file is rewritten each second, as long as the
/// service's present task runs.
#[expect(clippy::disallowed_methods, reason = "paces the load")]
fn while_changing<T>(
    swarm: &Swarm,
    table: &Path,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let task = swarm.tasks()?.pop().context("no task")?;
    let (file, process) = (
        File::options().write(true).open(table)?,
        format!("/proc/{}", task.pid),
    );
    let (length, is_over) = (file.metadata()?.len(), AtomicBool::new(false));
    let write = || -> anyhow::Result<()> {
        let mut page = [0; PAGE_BYTES];
        for generation in task.pid.. {
            page[..4].copy_from_slice(&generation.to_le_bytes());
            for (number, offset) in (0..length).step_by(100 * PAGE_BYTES).enumerate() {
                if is_over.load(Ordering::Relaxed) || !Path::new(&process).exists() {
                    return Ok(());
                }
                file.write_all_at(&page, offset)?;
                if number % 13 == 0 {
                    thread::sleep(Duration::from_millis(10));
                }
            }
        }
        Ok(())
    };
    thread::scope(|scope| {
        let writer = scope.spawn(write);
        let result = work();
        is_over.store(true, Ordering::Relaxed);
        writer.join().ok().context("a thread panicked")??;
        result
    })
}

/// The memory that one move of a new volume takes. Both copies are then removed.
fn growth_of(
    swarm: &Swarm,
    name: &str,
    fill: impl FnOnce(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    println!("volume {name}");
    create(swarm, name, "")?;
    fill(&data(swarm, name, 2))?;
    let has_moved = || {
        let volume = api::get(swarm.manager(), &format!("/swarm.v1/volumes/{name}"));
        volume.is_ok_and(|it| it["Home"] == "host3" && it["State"] == "ready")
    };
    let ((), grown) = growth(swarm, || {
        swarm.run(&format!("volume move --detach {name} host3"))?;
        wait::until_true("the move", Duration::from_mins(20), has_moved)
    })?;
    for host in [2, 3] {
        fs::remove_dir_all(data(swarm, name, host))?;
    }
    Ok(grown)
}

/// The most that the leader or one of the agents has grown during `work`, in MiB.
pub(super) fn growth<T>(
    swarm: &Swarm,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, f64)> {
    let agents = swarm
        .lab
        .hosts()
        .iter()
        .filter_map(|host| host.agent_pid()?.try_into().ok());
    let pids: Vec<i32> = agents.chain([swarm.manager().manager_pid()?]).collect();
    let mut before = Vec::new();
    for pid in &pids {
        // Resets the peak (proc_pid_clear_refs(5)).
        fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
        before.push(resident_kib(*pid)?);
    }
    let result = work()?;
    let mut most = 0;
    for (pid, before) in pids.iter().zip(before) {
        most = most.max(peak_kib(*pid)?.saturating_sub(before));
    }
    Ok((result, f64::from(u32::try_from(most)?) / 1024.0))
}
