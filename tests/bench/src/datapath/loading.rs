//! The CPU time of a real agent from its start until its data path is programmed: when it has to
//! load the programs, and when it finds them pinned. Both include all else that an agent does then.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    processes::cpu_time,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::table::{Median, Peer, Row, Wanted};

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> Result<Vec<Row>> {
    let plan = Plan {
        hosts: 1,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let (mut first, mut restart) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let mut swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
        first.push(seconds_until_programmed(&swarm)?);
        swarm.lab.host_mut(1).end_agent()?;
        swarm.lab.host_mut(1).spawn_agent()?;
        restart.push(seconds_until_programmed(&swarm)?);
    }
    Ok(vec![
        row("CPU time of an agent's first start", &first, 0.7),
        row("CPU time of its restart", &restart, 0.2),
    ])
}

fn seconds_until_programmed(swarm: &Swarm) -> Result<f64> {
    let host = swarm.manager();
    wait::until("the maps", CONVERGE_TIMEOUT, || host.datapath(&["verify"]))?;
    let agent = host.agent_pid().context("no agent runs")?;
    Ok(cpu_time(agent.try_into()?)?.as_secs_f64())
}

fn row(name: &'static str, seconds: &[f64], target: f64) -> Row {
    Row {
        name,
        unit: "s",
        ours: Median::of(seconds),
        peers: vec![Peer {
            name: "target",
            value: Median::fixed(target),
            target: Some((Wanted::AtMost, 1.0)),
        }],
    }
}
