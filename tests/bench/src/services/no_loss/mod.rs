//! Requests that are lost while a service is changed, over new and kept connections, through the
//! routing mesh and through the VIP. Servers that listen at once, after a second, and after a
//! second with a health check. For comparison: ours without the wait for the nodes before a task
//! stops, and dockerd with a port of its host, which is all that it can publish on a kernel without
//! IPVS.

use std::{
    fmt::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use swarm_testkit::{
    lab::{Dockerd, Lab, Plan, Underlay},
    netns::Netns,
    wait,
};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task,
    load::{Connections, Load, SERVER, Tally, push_server},
};

/// Clients and requests per second of each of the four kinds.
const RATE: (u32, u32) = (16, 550);
/// Requests per second of all kinds together, below which a phase proves nothing.
const LEAST_RATE: u128 = 2_000;
/// All are managers.
const HOSTS: usize = 3;
/// How long the load goes on after a change, so that what it broke shows.
const AFTERWARDS: Duration = Duration::from_secs(1);

/// The servers, and the flags that make them.
const SERVERS: [(&str, &[&str]); 3] = [
    ("listens at once", &[]),
    ("after 1 s", &["--env=DELAY_MS=1000"]),
    (
        "after 1 s, checked",
        &[
            "--env=DELAY_MS=1000",
            "--health-cmd=wget -q -O /dev/null http://127.0.0.1/",
            "--health-interval=500ms",
            "--health-retries=10",
        ],
    ),
];

/// Changes that one command makes, which returns when they are done.
const CHANGES: [(&str, &[&str]); 5] = [
    (
        "update, stop first",
        &["service", "update", "--quiet", "--force", "web"],
    ),
    (
        "update, start first",
        &[
            "service",
            "update",
            "--quiet",
            "--force",
            "--update-order=start-first",
            "web",
        ],
    ),
    ("scale 3 to 8", &["service", "scale", "web=8"]),
    ("scale 8 to 3", &["service", "scale", "web=3"]),
    (
        "back to stop first",
        &[
            "service",
            "update",
            "--quiet",
            "--update-order=stop-first",
            "web",
        ],
    ),
];

/// What was lost in one phase.
#[derive(Debug)]
pub(crate) struct Row {
    server: &'static str,
    phase: &'static str,
    tally: Tally,
    took: Duration,
    /// Whether it is counted apart: an unplanned failure, or a peer.
    may_lose: bool,
}

/// The phases of one server.
struct Series {
    server: &'static str,
    may_lose: bool,
    loads: Vec<Load>,
    began: Instant,
    rows: Vec<Row>,
}

impl Series {
    /// Starts clients with new and with kept connections on each route.
    fn start(server: &'static str, may_lose: bool, routes: &[(Netns, SocketAddr)]) -> Self {
        let kinds = [Connections::New, Connections::Kept];
        let loads = routes.iter().flat_map(|(from, to)| {
            kinds.map(|kind| Load::start(&format!("{to}, {kind:?}"), from, *to, kind, RATE))
        });
        let mut series = Self {
            server,
            may_lose,
            loads: loads.collect(),
            began: Instant::now(),
            rows: Vec::new(),
        };
        series.end_phase("at rest");
        series
    }

    fn end_phase(&mut self, phase: &'static str) {
        std::thread::park_timeout(AFTERWARDS);
        let row = Row {
            server: self.server,
            phase,
            tally: total(&self.loads),
            took: std::mem::replace(&mut self.began, Instant::now()).elapsed(),
            may_lose: self.may_lose,
        };
        print_progress(&row);
        self.rows.push(row);
    }

    fn finish(mut self) -> anyhow::Result<Vec<Row>> {
        let last = self.rows.last_mut().context("there is a phase")?;
        for load in self.loads {
            let rest = load.stop()?;
            last.tally.sent += rest.sent;
            last.tally.failed += rest.failed;
            last.tally.errors.extend(rest.errors);
        }
        Ok(self.rows)
    }
}

pub(crate) fn measure(
    agent: PathBuf,
    manager: PathBuf,
    dockerd: &Path,
) -> anyhow::Result<Vec<Row>> {
    let plan = &Plan {
        hosts: HOSTS,
        underlay: Underlay::Switch,
        agent,
        manager,
    };
    let mut swarm = Swarm::with_managers(Lab::start(plan)?, HOSTS)?;
    push_server(&swarm.lab, &server_binary()?)?;
    swarm
        .manager()
        .swarm(&["network", "create", "--driver", "overlay", "app"])?;
    let flags = ["--network=app", "--constraint=node.hostname==host1"];
    let client = swarm.create("client", 1, &flags)?.remove(0);
    let mut rows = Vec::new();
    let no_barrier = (
        "without barrier",
        &["--label=swarm.traffic.drain-timeout=0s"][..],
    );
    for (server, flags) in SERVERS.into_iter().chain([no_barrier]) {
        let mut series = Series::start(
            server,
            server == no_barrier.0,
            &create(&swarm, &client, flags)?,
        );
        planned(&mut swarm, plan, &mut series)?;
        rows.extend(series.finish()?);
        swarm.manager().swarm(&["service", "rm", "web"])?;
        swarm.until_tasks(1)?;
    }
    rows.extend(unplanned(&swarm, &create(&swarm, &client, &[])?)?);
    drop(swarm);
    rows.extend(on_a_port_of_the_host(plan, dockerd)?);
    Ok(rows)
}

fn server_binary() -> anyhow::Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name("swarm-test-server"))
}

fn planned(swarm: &mut Swarm, plan: &Plan, series: &mut Series) -> anyhow::Result<()> {
    for (phase, words) in CHANGES {
        swarm.manager().swarm(words)?;
        series.end_phase(phase);
    }
    drain(swarm)?;
    series.end_phase("drain a node");
    rebalance(swarm)?;
    series.end_phase("rebalance");
    kill_agent(swarm)?;
    series.end_phase("agent killed");
    kill_manager(swarm)?;
    series.end_phase("manager killed");
    upgrade(swarm, plan, series.server)?;
    series.end_phase("binaries replaced");
    Ok(())
}

/// The last host loses its task, and then its network. Each phase ends when a replacement runs.
fn unplanned(swarm: &Swarm, routes: &[(Netns, SocketAddr)]) -> anyhow::Result<Vec<Row>> {
    let mut series = Series::start("unplanned", true, routes);
    let until_replaced = |before: &[Task]| {
        wait::until("the replacement", CONVERGE_TIMEOUT, || {
            let tasks = swarm.tasks()?;
            ensure!(tasks.iter().any(|task| !before.contains(task)), "{tasks:?}");
            Ok(tasks)
        })
    };
    let tasks = swarm.tasks()?;
    let last = tasks.last().context("tasks run")?;
    kill(Pid::from_raw(last.pid.cast_signed()), Signal::SIGKILL)?;
    let tasks = until_replaced(&tasks)?;
    series.end_phase("task killed");
    let mut rows = series.finish()?;
    // New clients, because the kept connections have left that host with its task.
    let mut series = Series::start("unplanned", true, routes);
    swarm.lab.partition(&[1, 2], &[HOSTS])?;
    until_replaced(&tasks)?;
    series.end_phase("host cut off");
    rows.extend(series.finish()?);
    Ok(rows)
}

/// One node each. The old task has to leave the port before the new one can have it, and there is
/// no room for more replicas.
fn on_a_port_of_the_host(plan: &Plan, dockerd: &Path) -> anyhow::Result<Vec<Row>> {
    let mut lab = Lab::start(plan)?;
    push_server(&lab, &server_binary()?)?;
    lab.host_mut(1).spawn_agent()?;
    let _daemon = Dockerd::start(lab.host(2), dockerd, lab.registry())?;
    let image = format!("{}/library/{SERVER}", lab.registry());
    let publish = format!("--publish=mode=host,published={PUBLISHED},target=80");
    let mut rows = Vec::new();
    for (host, server) in lab.hosts().iter().zip(["host port", "host port, dockerd"]) {
        host.docker(&["swarm", "init", "--advertise-addr", &host.ip().to_string()])?;
        host.docker(&[
            "service",
            "create",
            "--quiet",
            "--name=web",
            &publish,
            &image,
        ])?;
        let route = (lab.client(), SocketAddr::from((host.ip(), PUBLISHED)));
        let mut series = Series::start(server, true, &[route.clone(), route]);
        let [(phase, words), ..] = CHANGES;
        host.docker(words)?;
        series.end_phase(phase);
        rows.extend(series.finish()?);
    }
    Ok(rows)
}

/// Creates the service. Returns its clients' routes: through the mesh, and through the VIP.
fn create(
    swarm: &Swarm,
    client: &Task,
    flags: &[&str],
) -> anyhow::Result<[(Netns, SocketAddr); 2]> {
    let publish = format!("--publish={PUBLISHED}:80");
    let mut words = vec![
        "service",
        "create",
        "--quiet",
        "--name=web",
        "--replicas=3",
        "--network=app",
        &publish,
    ];
    words.extend(flags);
    words.push(SERVER);
    swarm.manager().swarm(&words)?;
    let virtual_ip = client
        .resolve("web")?
        .pop()
        .context("the service has an address")?;
    Ok([
        (swarm.lab.client(), (swarm.manager().ip(), PUBLISHED).into()),
        (client.netns(), (virtual_ip, 80).into()),
    ])
}

fn drain(swarm: &Swarm) -> anyhow::Result<()> {
    let words = ["node", "update", "--availability=drain", "host3"];
    swarm.manager().swarm(&words)?;
    wait::until("the node to be empty", CONVERGE_TIMEOUT, || {
        let tasks = swarm.tasks()?;
        if tasks.iter().any(|task| task.host == HOSTS) {
            bail!("running are {tasks:?}");
        }
        Ok(())
    })
}

/// As with Docker, a forced update spreads the tasks over a node that is active again.
fn rebalance(swarm: &Swarm) -> anyhow::Result<()> {
    let words = ["node", "update", "--availability=active", "host3"];
    swarm.manager().swarm(&words)?;
    swarm.manager().swarm(CHANGES[0].1)?;
    ensure!(
        swarm.tasks()?.iter().any(|task| task.host == HOSTS),
        "the node has got no task"
    );
    Ok(())
}

fn kill_agent(swarm: &mut Swarm) -> anyhow::Result<()> {
    let host = swarm.lab.host_mut(2);
    host.kill_agent()?;
    host.spawn_agent()
}

/// The manager's agent starts it again.
fn kill_manager(swarm: &Swarm) -> anyhow::Result<()> {
    let before = swarm.manager().manager_pid()?;
    kill(Pid::from_raw(before), Signal::SIGKILL)?;
    wait::until("the manager to respond again", CONVERGE_TIMEOUT, || {
        swarm.nodes()
    })?;
    Ok(())
}

/// Replaces the binaries of one host, as an upgrade does: the new agent takes over tasks and
/// packets, and starts the new manager.
fn upgrade(swarm: &mut Swarm, plan: &Plan, name: &str) -> anyhow::Result<()> {
    let directory = swarm.lab.directory().join("programs").join(name);
    std::fs::create_dir_all(&directory)?;
    let [agent, manager] = [&plan.agent, &plan.manager].map(|program| {
        let copy = directory.join(program.file_name().unwrap_or_default());
        std::fs::copy(program, &copy).map(|_bytes| copy)
    });
    let new = Plan {
        agent: agent?,
        manager: manager?,
        ..plan.clone()
    };
    let before = swarm.lab.host(2).manager_pid()?;
    let host = swarm.lab.host_mut(2);
    host.kill_agent()?;
    host.install(&new);
    host.spawn_agent()?;
    wait::until("the new manager to be a member", CONVERGE_TIMEOUT, || {
        ensure!(
            swarm.lab.host(2).manager_pid()? != before,
            "the old one runs"
        );
        let nodes = swarm.nodes()?;
        let managers = nodes.matches("Reachable").count() + nodes.matches("Leader").count();
        ensure!(managers == HOSTS, "{nodes}");
        Ok(())
    })
}

/// What became of the requests of all clients. The gap is the longest of any kind.
fn total(loads: &[Load]) -> Tally {
    let mut total = Tally::default();
    for load in loads {
        let tally = load.take();
        total.sent += tally.sent;
        total.failed += tally.failed;
        total.gap = total.gap.max(tally.gap);
        let named = tally.errors.into_iter();
        total
            .errors
            .extend(named.map(|error| format!("{}: {error}", load.name())));
    }
    total
}

#[expect(clippy::print_stderr, reason = "progress of a benchmark of minutes")]
fn print_progress(row: &Row) {
    eprintln!("{}, {}: {}", row.server, row.phase, row.tally);
}

impl Row {
    pub(crate) fn is_met(&self) -> bool {
        let is_lossless = self.tally.failed == 0 && self.per_second() >= LEAST_RATE;
        self.tally.sent > 0 && (self.may_lose || is_lossless)
    }

    fn per_second(&self) -> u128 {
        u128::from(self.tally.sent) * 1000 / self.took.as_millis().max(1)
    }
}

pub(crate) fn text(rows: &[Row]) -> String {
    let mut text = format!(
        "{:<20} {:<20} {:>8} {:>6} {:>7} {:>8}   verdict\n",
        "server", "phase", "requests", "/s", "failed", "gap ms"
    );
    for row in rows {
        let verdict = match (row.is_met(), row.may_lose) {
            (false, _) => "MISSED",
            (true, false) => "ok",
            (true, true) => "",
        };
        writeln!(
            text,
            "{:<20} {:<20} {:>8} {:>6} {:>7} {:>8}   {verdict}",
            row.server,
            row.phase,
            row.tally.sent,
            row.per_second(),
            row.tally.failed,
            row.tally.gap.as_millis()
        )
        .expect("writing to a string cannot fail");
        // A loss that should not have been may never come again.
        for error in row.tally.errors.iter().filter(|_| !row.may_lose) {
            writeln!(text, "    {error}").expect("writing to a string cannot fail");
        }
    }
    text
}

/// One object per row and line.
pub(crate) fn json(rows: &[Row]) -> String {
    let mut text = String::new();
    for row in rows {
        let object = json!({
            "bench": "no-loss",
            "row": format!("{}, {}", row.server, row.phase),
            "unit": "failed requests",
            "ours": row.tally.failed,
            "sent": row.tally.sent,
            "errors": row.tally.errors,
            "gap_ms": row.tally.gap.as_secs_f64() * 1000.0,
            "peers": {},
            "ratios": {},
            "target": (!row.may_lose).then_some("0"),
            "ok": row.is_met(),
        });
        writeln!(text, "{object}").expect("writing to a string cannot fail");
    }
    text
}
