//! The agents' CPU time for removing one service and creating another, after a flood of flows to
//! the removed one and without. A system call for each flow would take many seconds.

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;
use swarm_testkit::{
    connection::{at, echo, flood},
    lab::{Lab, Plan, Underlay},
    processes::cpu_time,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::table::{Median, Peer, Row, Wanted};

const FLOWS: u16 = 33_000;
/// The published port, and the one behind it.
const PORTS: (u16, u16) = (8081, 81);
const TARGET_S: f64 = 1.0;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 2,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let (mut flooded, mut idle) = (Vec::new(), Vec::new());
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        flooded.push(cost_of_a_change(&plan, FLOWS)?.as_secs_f64());
        idle.push(cost_of_a_change(&plan, 0)?.as_secs_f64());
    }
    let peer = |name, value, target| Peer {
        name,
        value,
        target,
    };
    Ok(vec![Row {
        name: "CPU time of a change after 33,000 flows",
        unit: "s",
        ours: Median::of(&flooded),
        peers: vec![
            peer(
                "target",
                Median::fixed(TARGET_S),
                Some((Wanted::AtMost, 1.0)),
            ),
            peer("no flows", Median::of(&idle), None),
        ],
    }])
}

/// Each measurement has a new swarm, whose conntrack maps are empty.
fn cost_of_a_change(plan: &Plan, flows: u16) -> anyhow::Result<Duration> {
    let swarm = Swarm::with_defaults(Lab::start(plan)?, 1)?;
    let (published, target) = PORTS;
    let flags = format!("--detach --publish={published}:{target}/udp");
    echo(&swarm.start("echo", 2, &flags)?.netns(), target)?;
    let (client, server) = (
        swarm.lab.client(),
        at(swarm.manager().ip().octets(), published),
    );
    wait::until("a reply", CONVERGE_TIMEOUT, || flood(&client, server, 1))?;
    flood(&client, server, flows)?;
    let used = || -> anyhow::Result<Duration> {
        let agents = swarm.lab.hosts().iter();
        let times = agents.map(|host| cpu_time(host.agent_pid().context("no agent")?.try_into()?));
        times.sum()
    };
    let before = used()?;
    swarm.run("service rm echo")?;
    swarm.until_tasks(0)?;
    swarm.create("later", 1, &[])?;
    Ok(used()?.saturating_sub(before))
}
