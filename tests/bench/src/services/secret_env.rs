//! A job with a secret in a variable, beside one that has only the secret's file: the time from the
//! creation of its task to the exit of its command, which does nothing.

use std::path::PathBuf;

use anyhow::Context as _;
use swarm_api::json::parse_timestamp;
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, run_with_stdin};

use crate::table::{Median, Peer, Row, Wanted};

const STARTS_PER_ROUND: u32 = 10;
/// The target: how much longer a start may take, in milliseconds.
const ALLOWED: f64 = 5.0;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 1,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
    let create = ["secret", "create", "key", "-"];
    run_with_stdin(swarm.manager().swarm_command(), &create, "password")?;
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for _ in 0..rounds * STARTS_PER_ROUND {
        without.push(start(&swarm, "KEY=plain")?);
        with.push(start(&swarm, r#"KEY={{secret "key"}}"#)?);
    }
    let (without, target) = (Median::of(&without), Some((Wanted::AtMost, 1.0)));
    let peer = |name, value, target| Peer {
        name,
        value,
        target,
    };
    Ok(vec![Row {
        name: "start with a secret in a variable",
        unit: "ms",
        ours: Median::of(&with),
        peers: vec![
            peer("without + 5 ms", without.map(|it| it + ALLOWED), target),
            peer("without", without, None),
        ],
    }])
}

fn start(swarm: &Swarm, variable: &str) -> anyhow::Result<f64> {
    let create =
        "service create -d --name=job --mode=replicated-job --secret=key --entrypoint=true";
    let image = swarm.lab.web_image();
    let words: Vec<&str> = create
        .split(' ')
        .chain(["--env", variable, &image])
        .collect();
    swarm.manager().swarm(&words)?;
    let container = wait::until("the job to complete", CONVERGE_TIMEOUT, || {
        let container = swarm.run("ps --all --quiet --filter=status=exited")?;
        Some(container)
            .filter(|it| !it.is_empty())
            .context("no container has exited")
    })?;
    let time = |field: &str, object: &str| {
        let text = swarm.run(&format!(
            "inspect --format={{{{json({field})}}}} {}",
            object.trim()
        ))?;
        parse_timestamp(text.trim().trim_matches('"')).with_context(|| format!("{field}: {text}"))
    };
    let began = time(".CreatedAt", &swarm.run("service ps --quiet job")?)?;
    let ended = time(".State.FinishedAt", &container)?;
    swarm.run("service rm job")?;
    wait::until_true("the container to be removed", CONVERGE_TIMEOUT, || {
        swarm.run("ps --all --quiet").is_ok_and(|it| it.is_empty())
    })?;
    Ok(ended.since(began).as_secs_f64() * 1e3)
}
