//! The plan of a stack of 100 running services that all change, beside a real deployment of the same
//! stack without changes. No registry is asked.

use std::{fmt::Write as _, fs, path::PathBuf, time::Instant};

use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::table::{Median, Peer, Row, Wanted};

const SERVICES: usize = 100;
const TARGET_MS: f64 = 2000.0;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 2,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
    let (file, image) = (swarm.lab.directory().join("st.yml"), swarm.lab.web_image());
    let deploy = |level: u32, flag: &str| {
        let mut text = String::from("services:\n");
        for number in 0..SERVICES {
            writeln!(
                text,
                "  s{number}: {{image: '{image}', environment: [LEVEL={level}]}}"
            )?;
        }
        fs::write(&file, text)?;
        let words = format!(
            "stack deploy -q --resolve-image=changed {flag} -c {} st",
            file.display()
        );
        let began = Instant::now();
        let printed = swarm.run(&words)?;
        anyhow::Ok((began.elapsed().as_secs_f64() * 1e3, printed))
    };
    deploy(1, "--detach")?;
    wait::until_true("all tasks", 4 * CONVERGE_TIMEOUT, || {
        let listed = swarm.run("service ls --format={{.Replicas}}");
        listed.is_ok_and(|it| it.matches("1/1").count() == SERVICES)
    })?;
    let (mut planned, mut deployed) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let (time, printed) = deploy(2, "--dry-run")?;
        let replaced = printed.matches("replaces 1 task, stop-first").count();
        anyhow::ensure!(replaced == SERVICES, "{printed}");
        planned.push(time);
        deployed.push(deploy(1, "--detach")?.0);
    }
    let peer = |name, value, target| Peer {
        name,
        value,
        target,
    };
    Ok(vec![Row {
        name: "plan of 100 services",
        unit: "ms",
        ours: Median::of(&planned),
        peers: vec![
            peer(
                "target",
                Median::fixed(TARGET_MS),
                Some((Wanted::AtMost, 1.0)),
            ),
            peer("unchanged deployment", Median::of(&deployed), None),
        ],
    }])
}
