//! The time from the first SYN for a sleeping server, whose image is on its node, to its page.

use std::{path::PathBuf, time::Instant};

use anyhow::ensure;
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, page};

use crate::table::{Median, Peer, Row, Wanted};

/// They fall asleep together, and are woken one after the other.
const PORTS: std::ops::Range<u16> = 8080..8085;
const TARGET_MS: f64 = 1200.0;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 2,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
    for port in PORTS {
        let flags = format!("--publish={port}:80 --label=swarm.sleep.after=10s");
        swarm.start(&format!("web{port}"), 2, &flags)?;
    }
    let request = |port| {
        let server = (swarm.manager().ip(), port).into();
        swarm.lab.client().run(|| {
            let began = Instant::now();
            page(server).map(|_| began.elapsed().as_secs_f64() * 1e3)
        })
    };
    let (mut asleep, mut awake) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        wait::until("all to sleep", CONVERGE_TIMEOUT, || {
            ensure!(swarm.tasks()?.is_empty());
            Ok(())
        })?;
        for port in PORTS {
            asleep.push(request(port)?);
            awake.push(request(port)?);
        }
    }
    let peer = |name, value, target| Peer {
        name,
        value,
        target,
    };
    Ok(vec![Row {
        name: "first page of a sleeping server",
        unit: "ms",
        ours: Median::of(&asleep),
        peers: vec![
            peer(
                "1.2 s",
                Median::of(&[TARGET_MS]),
                Some((Wanted::AtMost, 1.0)),
            ),
            peer("awake", Median::of(&awake), None),
        ],
    }])
}
