//! How soon the web page can be used in a large swarm, and how much a browser loads for it. The
//! manager, its agent and Chromium are real. The workers are the simulated agents of `scale`, which
//! carry no packets, so the browser's script puts a made-up matrix into the route's reply.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Lab, Plan, Underlay},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::{
    control_plane::scale::Crowd,
    table::{Median, Peer, Row, Wanted},
};

const NODES: usize = 50;
const STACKS: usize = 20;
/// The services of each stack.
const SERVICES: [&str; 10] = [
    "proxy", "web", "api", "auth", "search", "worker", "queue", "cache", "db", "mail",
];
const REPLICAS: usize = 25;
const TASKS: usize = STACKS * SERVICES.len() * REPLICAS;
/// The name of each row, which the browser's script uses too, with its unit and its target.
const ROWS: [(&str, &str, f64); 5] = [
    ("overview", "ms", 1000.0),
    ("services", "ms", 1000.0),
    ("map", "ms", 1000.0),
    ("map of one stack", "ms", 1000.0),
    ("most files of a view", "kB", 250.0),
];

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let swarm = Swarm::with_defaults(
        Lab::start(&Plan {
            hosts: 1,
            underlay: Underlay::Switch,
            agent,
            manager,
        })?,
        1,
    )?;
    let own = swarm.manager().name();
    swarm.run(&format!("node update --availability drain {own}"))?;
    let address: SocketAddr = swarm.manager_address().parse()?;
    let token = swarm.worker_token()?;
    // The runtime's threads begin here, and so in the namespace of the lab's client.
    let (_runtime, _crowd) = swarm.lab.client().run(|| {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build()?;
        let crowd = runtime.block_on(Crowd::join(address, &token, NODES))?;
        deploy(&swarm)?;
        runtime.block_on(crowd.until_started(TASKS))?;
        Ok((runtime, crowd))
    })?;
    until_all_run(&swarm)?;
    println!(
        "Real: the manager, its agent, and Chromium with an empty cache, on loopback.\n\
         Simulated: {NODES} workers with {TASKS} tasks of {} services, and the traffic matrix.",
        STACKS * SERVICES.len()
    );
    let loads = (0..rounds).map(|_| load(&swarm));
    rows(&loads.collect::<anyhow::Result<Vec<_>>>()?)
}

fn deploy(swarm: &Swarm) -> anyhow::Result<()> {
    let image = swarm.lab.web_image();
    for number in 1..=STACKS {
        let stack = format!("app{number:02}");
        let label = format!("--label com.docker.stack.namespace={stack}");
        swarm.run(&format!(
            "network create --driver overlay --subnet 10.{}.0.0/22 {label} {stack}_default",
            100 + number
        ))?;
        for service in SERVICES {
            swarm.run(&format!(
                "service create --detach --no-resolve-image --name {stack}_{service} {label} \
                 --network {stack}_default --replicas {REPLICAS} {image}"
            ))?;
        }
    }
    Ok(())
}

/// The manager has to store the agents' reports first, or the page would show them as problems.
fn until_all_run(swarm: &Swarm) -> anyhow::Result<()> {
    let complete = format!("{REPLICAS}/{REPLICAS}");
    wait::until("all replicas", CONVERGE_TIMEOUT, || {
        let replicas = swarm.run("service ls --format {{.Replicas}}")?;
        let lacking = replicas.lines().filter(|line| *line != complete).count();
        anyhow::ensure!(lacking == 0, "{lacking} services lack replicas");
        Ok(())
    })
}

/// One round in a new browser: the figure of each row.
fn load(swarm: &Swarm) -> anyhow::Result<BTreeMap<String, f64>> {
    let link = swarm.run("ui --listen 127.0.0.1:0")?;
    let mut npm = swarm.manager().netns().command("npm");
    npm.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../swarm-ui"));
    npm.args(["run", "--silent", "--no-update-notifier", "bench", "--"]);
    let figures = run(npm.arg(link.trim()))?;
    serde_json::from_str(&figures).with_context(|| format!("the browser printed {figures}"))
}

fn rows(loads: &[BTreeMap<String, f64>]) -> anyhow::Result<Vec<Row>> {
    let row = |(name, unit, target): (&'static str, &'static str, f64)| {
        let samples: Option<Vec<f64>> = loads.iter().map(|load| load.get(name).copied()).collect();
        let samples = samples.with_context(|| format!("the browser has not measured: {name}"))?;
        Ok(Row {
            name,
            unit,
            ours: Median::of(&samples),
            peers: vec![Peer {
                name: "target",
                value: Median::fixed(target),
                target: Some((Wanted::AtMost, 1.0)),
            }],
        })
    };
    ROWS.into_iter().map(row).collect()
}
