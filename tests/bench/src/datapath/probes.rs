//! The CPU time that the background probes cost an idle node. Two swarms rest side by side, and one
//! of them has no ingress network, and so no probes. A node's probes do not depend on the size of its swarm.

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
    ])
}
