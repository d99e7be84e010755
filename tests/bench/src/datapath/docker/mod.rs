//! Our swarm beside one of dockerd, two nodes each, measured with public tools in the tasks'
//! network namespaces. The client is a task on the first node or a machine outside, and the server
//! is a task on the second node.
//!
//! Docker's VIPs and routing mesh need IPVS, which not every kernel has. So ours are compared with
//! its shorter paths: the task's address, and a port in `mode=host`.

mod tools;

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use swarm_testkit::{
    http,
    lab::{Dockerd, Lab, Underlay},
    netns::Netns,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

use crate::{
    datapath::{
        load_balancing::{on_host, resolve},
        overlay,
    },
    table::{Median, Peer, Row, Wanted},
};

/// How many times as fast as Docker ours is to be, in every row.
const TARGET: f64 = 1.3;
const SERVER: &str = "server";

/// A client, and the address at which it reaches the servers.
type Route = (Netns, Ipv4Addr);

/// The indexes of the routes that are compared, ours and Docker's, and the name of Docker's.
const COMPARED: [(usize, usize, &str); 3] = [
    (0, 1, "Docker, address"),
    (2, 1, "Docker, address"),
    (4, 3, "Docker, host port"),
];

struct Tool {
    /// A name for each of [`COMPARED`].
    rows: [&'static str; 3],
    unit: &'static str,
    target: (Wanted, f64),
    run: fn(&Netns, Ipv4Addr) -> Result<f64>,
    /// It runs in one of so many rounds.
    every: u32,
}

const TOOLS: [Tool; 4] = [
    Tool {
        rows: ["sockperf: address", "sockperf: VIP", "sockperf: port"],
        unit: "us",
        target: (Wanted::AtMost, 1.0 / TARGET),
        run: tools::sockperf,
        // It idles for two seconds in each run, and its figure is already a median.
        every: 2,
    },
    Tool {
        rows: ["iperf3: address", "iperf3: VIP", "iperf3: port"],
        unit: "Gb/s",
        target: (Wanted::AtLeast, TARGET),
        run: tools::iperf3,
        every: 1,
    },
    Tool {
        rows: ["wrk: address", "wrk: VIP", "wrk: port"],
        unit: "req/s",
        target: (Wanted::AtLeast, TARGET),
        run: tools::wrk_keep_alive,
        every: 1,
    },
    Tool {
        rows: ["wrk, close: address", "wrk, close: VIP", "wrk, close: port"],
        unit: "con/s",
        target: (Wanted::AtLeast, TARGET),
        run: tools::wrk_close,
        every: 1,
    },
];

pub(crate) fn measure(
    agent: PathBuf,
    manager: PathBuf,
    dockerd: &Path,
    rounds: u32,
) -> Result<Vec<Row>> {
    let plan = overlay::plan(Underlay::Switch, agent, manager);
    let swarm = Swarm::with_defaults(Lab::start(&plan)?, 1)?;
    let [client, server] = our_tasks(&swarm)?;
    let _ours = tools::serve(&server.netns(), swarm.lab.directory())?;
    let lab = Lab::start(&plan)?;
    let _daemons = Dockerd::swarm(&lab, dockerd)?;
    let _leave = Leave(&lab);
    let [their_client, their_server] = their_tasks(&lab)?;
    let _theirs = tools::serve(&their_server.netns(), lab.directory())?;
    // The swarms alternate, which also gives iperf3's server the time to listen again.
    let routes = [
        (client.netns(), server.on_app()?.address),
        (their_client.netns(), resolve(&their_client, SERVER)?),
        (client.netns(), resolve(&client, SERVER)?),
        (lab.client(), lab.host(2).ip()),
        (swarm.lab.client(), swarm.lab.host(2).ip()),
    ];
    let mut rows = connections(&routes, rounds)?;
    rows.push(names([&client, &their_client], lab.directory(), rounds)?);
    Ok(rows)
}

/// Has Docker's nodes leave their swarm at its end. That removes their containers, whose cgroups
/// would outlive a killed dockerd.
struct Leave<'a>(&'a Lab);

impl Drop for Leave<'_> {
    fn drop(&mut self) {
        for host in self.0.hosts() {
            if let Err(error) = host.docker(&["swarm", "leave", "--force"]) {
                println!("Docker's containers may leave cgroups behind: {error}");
            }
        }
    }
}

/// The client and the server.
fn our_tasks(swarm: &Swarm) -> Result<[Task; 2]> {
    let manager = swarm.manager();
    manager.swarm(&["network", "create", "--driver=overlay", "app"])?;
    let publish = tools::PORTS.map(|port| format!("--publish={port}:{port}"));
    Ok([
        on_host(swarm, "client", 1, &[])?,
        on_host(swarm, SERVER, 2, &publish.each_ref().map(String::as_str))?,
    ])
}

/// The same in Docker's swarm. Its nodes have one host name, so their roles tell them apart.
fn their_tasks(lab: &Lab) -> Result<[Task; 2]> {
    let manager = lab.host(1);
    manager.docker(&["network", "create", "--driver=overlay", "app"])?;
    let create = |name, host, role, flags: &[String]| -> Result<Task> {
        let words = format!(
            "service create --quiet --detach --name={name} --network=app --endpoint-mode=dnsrr \
             --constraint=node.role=={role} {} {}",
            flags.join(" "),
            lab.web_image()
        );
        manager.docker(&words.split_whitespace().collect::<Vec<_>>())?;
        let (container, pid) = wait::until("Docker's task to run", CONVERGE_TIMEOUT, || {
            Dockerd::container(lab.host(host), name)
        })?;
        Ok(Task {
            host,
            container,
            pid,
        })
    };
    let publish =
        tools::PORTS.map(|port| format!("--publish=mode=host,published={port},target={port}"));
    Ok([
        create("client", 1, "manager", &[])?,
        create(SERVER, 2, "worker", &publish)?,
    ])
}

/// The rows of all [`TOOLS`].
fn connections(routes: &[Route; 5], rounds: u32) -> Result<Vec<Row>> {
    for (from, to) in routes {
        wait::until(&format!("nginx at {to}"), CONVERGE_TIMEOUT, || {
            from.run(|| http::get((*to, tools::NGINX).into(), "/"))
        })?;
    }
    let mut samples: [[Vec<f64>; 5]; TOOLS.len()] = Default::default();
    for round in 0..rounds {
        println!("round {} of {rounds}", round + 1);
        let all = TOOLS.iter().zip(&mut samples);
        for (tool, samples) in all.filter(|(tool, _)| round.is_multiple_of(tool.every)) {
            for ((from, to), samples) in routes.iter().zip(samples) {
                samples.push((tool.run)(from, *to).with_context(|| format!("measuring {to}"))?);
            }
        }
    }
    let rows = TOOLS.iter().zip(&samples).flat_map(|(tool, samples)| {
        let compared = tool.rows.into_iter().zip(COMPARED);
        compared.map(move |(name, (ours, theirs, peer))| Row {
            name,
            unit: tool.unit,
            ours: Median::of(&samples[ours]),
            peers: vec![Peer {
                name: peer,
                value: Median::of(&samples[theirs]),
                target: Some(tool.target),
            }],
        })
    });
    Ok(rows.collect())
}

/// The row of the resolvers of our client and of Docker's, which are asked for the server's name.
fn names(clients: [&Task; 2], directory: &Path, rounds: u32) -> Result<Row> {
    let queries = directory.join("queries");
    fs::write(&queries, format!("{SERVER} A\n"))?;
    let mut samples: [Vec<f64>; 2] = Default::default();
    for _ in 0..rounds {
        for (client, samples) in clients.iter().zip(&mut samples) {
            samples.push(tools::dnsperf(&client.netns(), &queries)?);
        }
    }
    let [ours, value] = samples.map(|samples| Median::of(&samples));
    Ok(Row {
        name: "dnsperf",
        unit: "req/s",
        ours,
        peers: vec![Peer {
            name: "Docker, embedded DNS",
            value,
            target: Some((Wanted::AtLeast, TARGET)),
        }],
    })
}
