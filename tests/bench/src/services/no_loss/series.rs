//! The service under test, its clients, and their tallies from phase to phase.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use swarm_testkit::{netns::Netns, wait};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task,
    load::{Connections, Load, SERVER, Tally},
};

use super::rows::{Row, Target};

/// All are managers.
pub(super) const HOSTS: usize = 3;
/// Without this flag, a command watches the tasks for five seconds after each change.
pub(super) const MONITOR: &str = "--update-monitor=100ms";
/// Requests per second on each route, over new connections and again over kept ones.
const RATE: u32 = 550;
/// The connections that are kept on each route.
const KEPT: u32 = 16;
/// How long the load goes on after a change, so that what it broke shows.
const AFTERWARDS: Duration = Duration::from_secs(1);

/// A client, and the address that it connects to.
pub(super) type Route = (Netns, SocketAddr);

/// Creates the service `web`. Returns the routes to it through the mesh and through its VIP, both
/// on the client's node.
pub(super) fn create(swarm: &Swarm, client: &Task, flags: &[&str]) -> Result<[Route; 2]> {
    let publish = format!("--publish={PUBLISHED}:80");
    let vip = create_named(swarm, client, "web", &[flags, &[&publish]].concat())?;
    let node = swarm.lab.host(client.host).ip();
    Ok([(swarm.lab.client(), (node, PUBLISHED).into()), vip])
}

/// Creates a service of the test server. Returns the route to its VIP.
pub(super) fn create_named(
    swarm: &Swarm,
    client: &Task,
    name: &str,
    flags: &[&str],
) -> Result<Route> {
    let words = [
        "service",
        "create",
        "--quiet",
        "--network=app",
        MONITOR,
        "--name",
        name,
    ];
    swarm
        .manager()
        .swarm(&[&words, flags, &[SERVER]].concat())?;
    let vip = client
        .resolve(name)?
        .pop()
        .context("the service has no address")?;
    Ok((client.netns(), (vip, 80).into()))
}

/// Removes a service, and waits until its containers are gone.
pub(super) fn remove(swarm: &Swarm, name: &str) -> Result<()> {
    swarm.run(&format!("service rm {name}"))?;
    wait::until("the tasks to end", CONVERGE_TIMEOUT, || {
        let tasks = tasks_of(swarm, name)?;
        ensure!(tasks.is_empty(), "running are {tasks:?}");
        Ok(())
    })
}

/// The running tasks of a service.
pub(super) fn tasks_of(swarm: &Swarm, name: &str) -> Result<Vec<Task>> {
    let mut containers = Vec::new();
    for host in swarm.lab.hosts() {
        containers.extend(swarm.lab.containers_of(host, name)?);
    }
    let mut tasks = swarm.tasks()?;
    tasks.retain(|task| containers.contains(&task.container));
    Ok(tasks)
}

/// The clients of a route, which send so many requests per second over new connections, and as many
/// over kept ones.
pub(super) fn clients((from, to): &Route, rate: u32) -> [Load; 2] {
    let name = to.to_string();
    [
        Load::open_loop(&name, from, *to, rate),
        Load::start(&name, from, *to, Connections::Kept, (KEPT, rate)),
    ]
}

/// Lets the clients go on for a moment.
pub(super) fn linger() {
    pause(AFTERWARDS);
}

#[expect(
    clippy::disallowed_methods,
    reason = "the time is part of what is measured"
)]
pub(super) fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Ends clients, and returns what became of their last requests.
pub(super) fn stop(loads: impl IntoIterator<Item = Load>) -> Result<Tally> {
    let mut total = Tally::default();
    for load in loads {
        let name = load.name().to_owned();
        total += named(&name, load.stop()?);
    }
    Ok(total)
}

fn named(name: &str, mut tally: Tally) -> Tally {
    for error in &mut tally.errors {
        *error = format!("{name}: {error}");
    }
    tally
}

/// The phases of one server.
pub(super) struct Series {
    pub(super) server: &'static str,
    target: Option<Target>,
    loads: Vec<Load>,
    began: Instant,
    rows: Vec<Row>,
}

impl Series {
    /// Starts clients with new and with kept connections on each route.
    pub(super) fn start(server: &'static str, target: Option<Target>, routes: &[Route]) -> Self {
        let mut series = Self {
            server,
            target,
            loads: routes
                .iter()
                .flat_map(|route| clients(route, RATE))
                .collect(),
            began: Instant::now(),
            rows: Vec::new(),
        };
        series.end_phase("at rest");
        series
    }

    pub(super) fn end_phase(&mut self, phase: &'static str) {
        linger();
        let mut row = Row::new(self.server, phase, self.target);
        for load in &self.loads {
            row.tally += named(load.name(), load.take());
        }
        row.took = std::mem::replace(&mut self.began, Instant::now()).elapsed();
        row.print_progress();
        self.rows.push(row);
    }

    pub(super) fn finish(mut self) -> Result<Vec<Row>> {
        let last = self.rows.last_mut().context("there is a phase")?;
        let gap = last.tally.gap;
        last.tally += stop(self.loads)?;
        last.tally.gap = gap; // the clients that have ended wait for no response
        Ok(self.rows)
    }
}
