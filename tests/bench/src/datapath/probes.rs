//! The CPU time that the background probes cost an idle node. Two swarms rest side by side, and one
//! of them has no ingress network, and so no probes. A node's probes do not depend on the size of its swarm.
//! The checks of a node's health are measured on an agent outside of a swarm, which does little else.

use std::{path::PathBuf, thread::sleep, time::Duration};

use anyhow::{Context as _, Result};
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    processes::cpu_time,
};
use swarm_tests_netns::Swarm;

use crate::table::{Median, Peer, Row, Wanted};

/// `/proc` counts CPU time in 10 ms, which is 0.03 % of this.
const WINDOW: Duration = Duration::from_secs(30);
const TARGET_PERCENT: f64 = 0.2;
const HEALTH_TARGET_PERCENT: f64 = 0.1;

#[expect(
    clippy::disallowed_methods,
    reason = "the agents are measured while they rest"
)]
pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> Result<Vec<Row>> {
    let plan = Plan {
        hosts: 3,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let health = health_checks(&plan, rounds)?;
    let up = || Swarm::with_defaults(Lab::start(&plan)?, 1);
    let swarms = [up()?, up()?];
    let mut remove = swarms[1].manager().swarm_command();
    remove.args(["network", "rm", "ingress"]);
    let removed = swarm_tests_netns::run_with_stdin(remove, &[], "y\n")?;
    anyhow::ensure!(removed.status.success(), "{removed:?}");
    let used = |swarm: &Swarm| -> Result<f64> {
        let agent = swarm.lab.host(2).agent_pid().context("no agent runs")?;
        Ok(100.0 * cpu_time(agent.try_into()?)?.as_secs_f64() / WINDOW.as_secs_f64())
    };
    sleep(WINDOW / 3); // the removal is programmed
    let (mut with, mut without, mut probes) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        let before = [used(&swarms[0])?, used(&swarms[1])?];
        sleep(WINDOW);
        let [ours, peer] = [used(&swarms[0])? - before[0], used(&swarms[1])? - before[1]];
        with.push(ours);
        without.push(peer);
        probes.push(ours - peer);
    }
    let row = |name, ours: &[f64], peer| Row {
        name,
        unit: "% of a core",
        ours: Median::of(ours),
        peers: vec![peer],
    };
    let baseline = Peer {
        name: "without probes",
        value: Median::of(&without),
        target: None,
    };
    let target = Peer {
        name: "target",
        value: Median::fixed(TARGET_PERCENT),
        target: Some((Wanted::AtMost, 1.0)),
    };
    Ok(vec![
        row("an idle worker's agent", &with, baseline),
        row("its probes", &probes, target),
        health,
    ])
}

/// An upper bound: all CPU time of the agent, and what its containerd uses beyond one without an agent.
#[expect(
    clippy::disallowed_methods,
    reason = "the agent is measured while it rests"
)]
fn health_checks(plan: &Plan, rounds: u32) -> Result<Row> {
    let mut lab = Lab::start(plan)?;
    let host = lab.host_mut(1);
    host.start_own_containerd()?;
    host.spawn_agent()?;
    let agent = host.agent_pid().context("no agent runs")?.try_into()?;
    let probed = host.containerd()?.pid()?;
    let unused = lab.containerd_of(lab.host(2)).pid()?;
    let used = || -> Result<f64> {
        Ok((cpu_time(agent)? + cpu_time(probed)?).as_secs_f64() - cpu_time(unused)?.as_secs_f64())
    };
    sleep(WINDOW / 3); // the agent has started
    // One long window, because the rounding errors of three processes add up.
    let (before, window) = (used()?, WINDOW * rounds.max(3));
    sleep(window);
    Ok(Row {
        name: "the checks of its health",
        unit: "% of a core",
        ours: Median::of(&[100.0 * (used()? - before) / window.as_secs_f64()]),
        peers: vec![Peer {
            name: "target",
            value: Median::fixed(HEALTH_TARGET_PERCENT),
            target: Some((Wanted::AtMost, 1.0)),
        }],
    })
}
