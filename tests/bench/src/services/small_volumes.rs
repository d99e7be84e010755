//! The automatic copies of small volumes: the time until the proxy of a lost host serves its files
//! again, and what watching a hundred of them costs at rest.

use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    http,
    lab::{Lab, Layer, Plan, Start, Underlay, busybox, write_script},
    netns::run,
    processes::cpu_time,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, api};

use super::volume_move::{data, row};
use crate::table::{Median, Peer, Row};

/// A web server with the name of a known proxy, which serves the files of its volume.
const PROXY: &str = "#!/bin/sh\ntrap exit TERM\nhttpd -f -h /data &\nwait\n";
const SERVICES: usize = 10;
const VOLUMES_PER_SERVICE: usize = 10;
const FILES_PER_VOLUME: usize = 20;
/// The time at rest. A home surveys each volume once in it.
const WINDOW: Duration = Duration::from_mins(1);
const METRICS_PORT: u16 = 9323;

pub(crate) fn measure(agent: PathBuf, manager: PathBuf, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let plan = Plan {
        hosts: 3,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let failovers: Vec<f64> = (0..rounds)
        .map(|_| failover(&plan))
        .collect::<Result<_, _>>()?;
    let (watching, unwatched, writes) = at_rest(&plan, rounds)?;

    let mut cost = row("agent with 100 volumes", "% CPU", &watching, 1.0);
    cost.peers.push(Peer {
        name: "under none",
        value: Median::of(&unwatched),
        target: None,
    });
    let writes = Row {
        name: "Raft writes at rest",
        unit: "/min",
        ours: Median::of(&writes),
        peers: Vec::new(),
    };
    Ok(vec![
        row("proxy of a lost host", "s", &failovers, 20.0),
        cost,
        writes,
    ])
}

/// The seconds from the loss of a proxy's host until a client gets a file of its volume again.
fn failover(plan: &Plan) -> anyhow::Result<f64> {
    let swarm = Swarm::with_defaults(Lab::start(plan)?, 1)?;
    let root = swarm.lab.directory().join("proxy");
    busybox(&root)?;
    write_script(&root, "bin/nginx", PROXY)?;
    let layer = Layer::of(&root)?;
    swarm
        .lab
        .push_to_hub_mirror("proxy", &layer, &Start::default())?;

    let flags = format!("--mount=src=files,dst=/data --publish={PUBLISHED}:80 proxy nginx");
    swarm.start("proxy", 2, &flags)?;
    fs::write(data(&swarm, "files", 2).join("certificate"), "issued")?;
    swarm.run("service update --constraint-rm=node.hostname==host2 proxy")?;
    until_copied(&swarm, "files", 1)?;

    let url = format!("http://{}:{PUBLISHED}/certificate", swarm.manager().ip());
    let fetch = || {
        let file = run(swarm
            .lab
            .client()
            .command("curl")
            .args(["-sf", "-m0.2", &url]))?;
        ensure!(file == "issued", "{file}");
        Ok(())
    };
    wait::until("the proxy", CONVERGE_TIMEOUT, fetch)?;
    swarm.lab.set_connected(2, false)?;
    let lost_at = Instant::now();
    wait::until("the failover", 2 * CONVERGE_TIMEOUT, fetch)?;
    Ok(lost_at.elapsed().as_secs_f64())
}

/// Waits until a node other than the home has a standby copy with so many files.
fn until_copied(swarm: &Swarm, name: &str, files: usize) -> anyhow::Result<()> {
    wait::until(name, 10 * CONVERGE_TIMEOUT, || {
        let volume = api::get(swarm.manager(), &format!("/swarm.v1/volumes/{name}"))?;
        let host = volume["Standby"]["Node"].as_str().context("no copy")?;
        let host = swarm.lab.host(host.trim_start_matches("host").parse()?);
        let slots = host
            .state_dir()
            .join("containers/volumes/.standby")
            .join(name);
        let count = |slot| fs::read_dir(slots.join(slot)).map_or(0, Iterator::count);
        ensure!(count("0/_data").max(count("1/_data")) == files, "{volume}");
        Ok(())
    })
}

/// The CPU time of the home's agent in percent of a core, under `auto` and under `none`, and the Raft
/// writes under `auto`. The rounds alternate between the two policies.
fn at_rest(plan: &Plan, rounds: u32) -> anyhow::Result<(Vec<f64>, Vec<f64>, Vec<f64>)> {
    let mut lab = Lab::start(plan)?;
    lab.host_mut(1)
        .add_option(&format!("--metrics-addr=0.0.0.0:{METRICS_PORT}"));
    let swarm = Swarm::with_defaults(lab, 1)?;
    let names = create_volumes(&swarm)?;

    let (mut watching, mut unwatched, mut writes) = (Vec::new(), Vec::new(), Vec::new());
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        for name in &names {
            until_copied(&swarm, name, FILES_PER_VOLUME)?;
        }
        let (share, written) = rest(&swarm)?;
        watching.push(share);
        writes.push(written);

        swarm.run("swarm update --volume-policy=none")?;
        unwatched.push(rest(&swarm)?.0);
        swarm.run("swarm update --volume-policy=auto")?;
    }
    Ok((watching, unwatched, writes))
}

/// Creates the services on host2, and returns the names of their volumes.
fn create_volumes(swarm: &Swarm) -> anyhow::Result<Vec<String>> {
    let mut all = Vec::new();
    for service in 0..SERVICES {
        let names = (0..VOLUMES_PER_SERVICE).map(|number| format!("files-{service}-{number}"));
        let names: Vec<String> = names.collect();
        let mounts = names
            .iter()
            .map(|name| format!("--mount=src={name},dst=/{name}"));
        swarm.start(
            &format!("app{service}"),
            2,
            &mounts.collect::<Vec<_>>().join(" "),
        )?;

        for (name, file) in names
            .iter()
            .flat_map(|name| (0..FILES_PER_VOLUME).map(move |file| (name, file)))
        {
            fs::write(data(swarm, name, 2).join(file.to_string()), [0; 4096])?;
        }
        swarm.run(&format!(
            "service update --detach --constraint-rm=node.hostname==host2 app{service}"
        ))?;
        all.extend(names);
    }
    Ok(all)
}

/// The share of a core that host2's agent takes in one window, and the Raft writes in it.
#[expect(clippy::disallowed_methods, reason = "measures a time at rest")]
fn rest(swarm: &Swarm) -> anyhow::Result<(f64, f64)> {
    // The last reports of the copies or of their deletion.
    thread::sleep(Duration::from_secs(10));
    let agent = swarm
        .lab
        .host(2)
        .agent_pid()
        .context("no agent")?
        .try_into()?;
    let (used, index) = (cpu_time(agent)?, raft_index(swarm)?);

    thread::sleep(WINDOW);
    let share = cpu_time(agent)?
        .saturating_sub(used)
        .div_duration_f64(WINDOW);
    Ok((100.0 * share, raft_index(swarm)? - index))
}

fn raft_index(swarm: &Swarm) -> anyhow::Result<f64> {
    let server = SocketAddr::from((swarm.manager().ip(), METRICS_PORT));
    let get = || http::request("GET", server, "/metrics", &[], &[]);
    let metrics = swarm.lab.client().run(get)?.text();
    let mut lines = metrics.lines();
    let index = lines.find_map(|line| line.strip_prefix("swarm_raft_last_index "));
    Ok(index.context("no index")?.parse()?)
}
