//! A stack of 100 running services: the plan of a change of all of them, and the history. With
//! `--against` a build without a history, the cost of recording a release. No registry is asked.

use std::{fmt::Write as _, fs, path::PathBuf, time::Instant};

use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::table::{Median, Peer, Row, Wanted};

const SERVICES: usize = 100;
const PLAN_TARGET_MS: f64 = 2000.0;
const HISTORY_TARGET_MS: f64 = 100.0;
/// The time of a deployment that is recorded, over that of one that is not.
const RECORDING_TARGET: f64 = 1.05;
/// The releases that fill a history.
const KEPT_RELEASES: u32 = 10;

/// The milliseconds that a command takes, and its output.
fn timed(swarm: &Swarm, words: &str) -> anyhow::Result<(f64, String)> {
    let began = Instant::now();
    let printed = swarm.run(words)?;
    Ok((began.elapsed().as_secs_f64() * 1e3, printed))
}

/// Another `level` replaces every task. Another `note` replaces none, but makes a release.
fn deploy(swarm: &Swarm, level: u32, note: u32, flag: &str) -> anyhow::Result<(f64, String)> {
    let image = swarm.lab.web_image();
    let mut text = String::from("services:\n");
    for number in 0..SERVICES {
        writeln!(
            text,
            "  s{number}: {{image: '{image}', environment: [LEVEL={level}], deploy: {{labels: [note={note}]}}}}"
        )?;
    }
    let file = swarm.lab.directory().join("st.yml");
    fs::write(&file, text)?;

    let file = file.display();
    timed(
        swarm,
        &format!("stack deploy -q --resolve-image=changed {flag} -c {file} st"),
    )
}

fn row(name: &'static str, times: &[f64], peer: &'static str, value: Median, most: f64) -> Row {
    let target = Some((Wanted::AtMost, most));
    Row {
        name,
        unit: "ms",
        ours: Median::of(times),
        peers: vec![Peer {
            name: peer,
            value,
            target,
        }],
    }
}

/// A swarm that runs the stack, and has a full history if its build keeps one.
fn deployed(agent: PathBuf, manager: PathBuf) -> anyhow::Result<Swarm> {
    let plan = Plan {
        hosts: 2,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    wait::end_on_time();
    let swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
    for note in 0..KEPT_RELEASES {
        deploy(&swarm, 1, note, "--detach")?;
    }
    wait::until_true("all tasks", 4 * CONVERGE_TIMEOUT, || {
        let listed = swarm.run("service ls --format={{.Replicas}}");
        listed.is_ok_and(|it| it.matches("1/1").count() == SERVICES)
    })?;
    Ok(swarm)
}

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let swarm = deployed(agent, manager)?;
    let mut planned = Vec::new();
    let mut listed = Vec::new();
    for _ in 0..rounds {
        let (time, printed) = deploy(&swarm, 2, 0, "--dry-run")?;
        let replaced = printed.matches("replaces 1 task, stop-first").count();
        anyhow::ensure!(replaced == SERVICES, "{printed}");
        planned.push(time);

        let (time, printed) = timed(&swarm, "stack history --format={{.Release}} st")?;
        anyhow::ensure!(
            printed.starts_with(&format!("{KEPT_RELEASES}\n")),
            "{printed}"
        );
        listed.push(time);
    }
    Ok(vec![
        row(
            "plan of 100 services",
            &planned,
            "target",
            Median::fixed(PLAN_TARGET_MS),
            1.0,
        ),
        row(
            "history",
            &listed,
            "target",
            Median::fixed(HISTORY_TARGET_MS),
            1.0,
        ),
    ])
}

/// The same deployments with our agent and manager, and with those of a baseline, in turns.
pub(crate) fn compare(builds: [(PathBuf, PathBuf); 2], rounds: u32) -> anyhow::Result<Vec<Row>> {
    let [ours, baseline] = builds.map(|(agent, manager)| deployed(agent, manager));
    let swarms = [ours?, baseline?];
    let mut times = [Vec::new(), Vec::new()];
    let mut order = [0, 1];
    for note in KEPT_RELEASES..KEPT_RELEASES + rounds {
        for build in order {
            times[build].push(deploy(&swarms[build], 1, note, "--detach")?.0);
        }
        order.reverse();
    }

    let [ours, baseline] = times;
    let name = "a new label for 100 services";
    Ok(vec![row(
        name,
        &ours,
        "baseline",
        Median::of(&baseline),
        RECORDING_TARGET,
    )])
}
