//! What a swarm of 100, 300 and 1,000 nodes costs its managers. Three real managers, and agents
//! that exist only as their sessions. Every size is measured in the same run, so that the growth
//! shows whatever else the machine does.

mod agent;
mod baseline;
mod crowd;
mod election;
mod figures;

use std::{
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use swarm_model::{
    limits::MAX_REPLICAS,
    requests::ClusterChange,
    types::{EndpointSpec, PortConfig, Role, ServiceMode, ServiceSpec},
};
use swarm_proto::tls::Identity;
use tokio::{task::JoinSet, time::timeout};

use self::agent::{Agent, Board, Counts, note};
pub(crate) use self::{
    baseline::compare,
    crowd::Crowd,
    figures::{Figure, json, text},
};
use crate::control_plane::managers::{Manager, Managers, certificate};

/// Tasks per node: one that every node can reach, and others without a network.
const TASKS_PER_NODE: usize = 20;
/// Changes of an endpoint whose acknowledgement is waited for: up to 1,000 nodes, and above.
const CHANGES: [usize; 2] = [50, 20];
/// Tasks of the service that is removed.
const LEAVING: usize = 100;
/// How long the managers are watched at rest.
const REST: Duration = Duration::from_secs(10);
/// Longest wait for anything.
const TIMEOUT: Duration = Duration::from_mins(3);
/// Nodes that join at the same time. A round of the dispatcher costs a message for every node,
/// however many joins it carries, so with few the benchmark would measure the length of a round. A
/// manager takes 128 calls without a certificate.
const JOINING: usize = 96;
/// How often a node tries to join. A busy leader lets a join time out, which an operator repeats.
const JOIN_ATTEMPTS: usize = 10;
/// Largest number of open files of this process and the managers: each session is one.
const OPEN_FILES: u64 = 65_536;

/// The benchmark of all sizes. `heartbeat` replaces the swarm's default heartbeat period.
pub(crate) fn measure(
    binary: &Path,
    sizes: &[usize],
    heartbeat: Option<Duration>,
) -> anyhow::Result<Vec<Figure>> {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let (_soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, OPEN_FILES.min(hard), hard)?;
    let mut managers = Managers::start(binary)?;
    // The runtime's threads begin here, and so in the namespace outside of the managers.
    managers.outside().run(|| {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;
        runtime.block_on(all_sizes(&mut managers, sizes, heartbeat))
    })
}

async fn all_sizes(
    managers: &mut Managers,
    sizes: &[usize],
    heartbeat: Option<Duration>,
) -> anyhow::Result<Vec<Figure>> {
    managers.form().await?;
    if let Some(period) = heartbeat {
        Box::pin(set_heartbeat(managers, period)).await?;
    }
    let mut swarm = Swarm {
        managers,
        leader: 0,
        killed: None,
        board: Arc::default(),
        agents: Vec::new(),
    };
    let mut mesh = ServiceSpec::replicated("mesh", "none", 0);
    mesh.mode = ServiceMode::Global;
    mesh.endpoint = Some(publishing(8080));
    Box::pin(swarm.leader().control().create_service(&mesh)).await?;
    let mut figures = Vec::new();
    for size in sizes {
        figures.extend(Box::pin(swarm.measure(*size)).await?);
    }
    Ok(figures)
}

async fn set_heartbeat(managers: &Managers, period: Duration) -> anyhow::Result<()> {
    let control = managers.all[0].control();
    loop {
        let mut change = ClusterChange::based_on(&control.cluster().await?);
        change.spec.heartbeat_period = period;
        match control.update_cluster(&change).await {
            // The leader has raised the feature level in between.
            Err(stale) if stale.message == "update out of sequence" => {}
            updated => return Ok(updated.map(drop)?),
        }
    }
}

/// The identity of a new node.
async fn join(manager: SocketAddr, token: &str, number: usize) -> anyhow::Result<Arc<Identity>> {
    for _ in 1..JOIN_ATTEMPTS {
        match certificate(manager, token).await {
            Ok(credentials) => return Ok(Identity::new(&credentials)?),
            Err(error) => note(number, &format_args!("joins again: {error}")),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(Identity::new(&certificate(manager, token).await?)?)
}

fn publishing(published_port: u16) -> EndpointSpec {
    EndpointSpec {
        ports: vec![PortConfig {
            target_port: 80,
            published_port,
            ..PortConfig::default()
        }],
        ..EndpointSpec::default()
    }
}

/// The managers and their nodes.
struct Swarm<'a> {
    managers: &'a mut Managers,
    /// The position of the manager that leads.
    leader: usize,
    /// That of the manager that the last election has killed.
    killed: Option<usize>,
    board: Arc<Board>,
    agents: Vec<Agent>,
}

impl Swarm<'_> {
    fn leader(&self) -> &Manager {
        &self.managers.all[self.leader]
    }

    async fn measure(&mut self, nodes: usize) -> anyhow::Result<Vec<Figure>> {
        let mut figures = Vec::new();
        let mut add = |name, unit, value: f64| {
            progress(nodes, name, unit, value);
            figures.push(Figure::new(name, unit, nodes, value));
        };
        self.recover().await?;
        let joined = self.grow(nodes).await?;
        add("nodes that join", "/s", joined);
        let sessions = self.board.counts.borrow().sessions;
        let (placed, started) = self.place(nodes).await?;
        add(figures::PLACEMENTS, "/s", placed);
        add("tasks that start", "/s", started);
        let rest = self.rest().await?;
        let each = |value: f64| value / count(nodes);
        add("memory of the leader, per node", "KiB", each(rest.kib));
        add(
            "CPU time at rest, per node",
            "ms/s",
            each(rest.ms_per_second),
        );
        add(figures::STATUS, "ms", ms(self.status().await?));
        let times = self.change_endpoints().await?;
        add(
            "endpoint change, p50",
            "ms",
            figures::percentile(&times, 50),
        );
        add(figures::ENDPOINT_P99, "ms", figures::percentile(&times, 99));
        let lost = self.lose_a_node().await?;
        add(figures::NODE_LOST, "ms", ms(lost));
        let removed = Box::pin(self.remove_service()).await?;
        add("100 published tasks are stopped", "ms", ms(removed));
        let reopened = self.board.counts.borrow().sessions - sessions;
        add("sessions that were opened again", "", count(reopened));
        let election = Box::pin(self.elect()).await?;
        add(
            "leader lost until all nodes have sessions",
            "ms",
            ms(election.took),
        );
        let resumed = 100.0 * count(election.resumed) / count(self.agents.len());
        add("sessions that resume without a snapshot", "%", resumed);
        add(figures::MARKED_DOWN, "", count(election.down));
        Ok(figures)
    }

    /// Adds nodes until there are `size`. Returns how many joined per second.
    async fn grow(&mut self, size: usize) -> anyhow::Result<f64> {
        let began = Instant::now();
        let before = *self.board.counts.borrow();
        let new = size - self.agents.len();
        let mut numbers = self.agents.len()..size;
        let mut joining: JoinSet<anyhow::Result<Agent>> = JoinSet::new();
        let token = self.managers.token(Role::Worker).await?;
        let manager = self.leader().addr;
        loop {
            while joining.len() < JOINING
                && let Some(number) = numbers.next()
            {
                let (token, board) = (token.clone(), Arc::clone(&self.board));
                joining.spawn(async move {
                    let identity = join(manager, &token, number).await?;
                    let mut agent = Agent::start(identity, manager, number, board);
                    let connected = timeout(TIMEOUT, agent.until_connected()).await;
                    connected.context("a node gets no session")??;
                    Ok(agent)
                });
            }
            let Some(joined) = joining.join_next().await else {
                break;
            };
            self.agents.push(joined??);
        }
        let all = before.started + new;
        self.wait("the tasks of the mesh", |seen| seen.started >= all)
            .await?;
        Ok(count(new) / began.elapsed().as_secs_f64())
    }

    /// Fills all nodes with tasks. Returns how many were placed and how many started per second.
    async fn place(&self, nodes: usize) -> anyhow::Result<(f64, f64)> {
        let before = *self.board.counts.borrow();
        let wanted = nodes * TASKS_PER_NODE;
        let new = wanted.saturating_sub(before.started - before.stopped);
        let began = Instant::now();
        for first in (0..new).step_by(usize::try_from(MAX_REPLICAS)?) {
            let replicas = u64::try_from(new - first)?.min(MAX_REPLICAS);
            let name = format!("filling-{nodes}-{first}");
            let spec = ServiceSpec::replicated(&name, "none", replicas);
            Box::pin(self.leader().control().create_service(&spec)).await?;
        }
        let all = before.assigned + new;
        self.wait("all placements", |seen| seen.assigned >= all)
            .await?;
        let placed = count(new) / began.elapsed().as_secs_f64();
        let all = before.started + new;
        self.wait("all starts", |seen| seen.started >= all).await?;
        Ok((placed, count(new) / began.elapsed().as_secs_f64()))
    }

    /// What the leader needs when nothing happens.
    async fn rest(&self) -> anyhow::Result<Usage> {
        tokio::time::sleep(REST / 2).await; // the last reports are written
        let leader = &self.managers.all[self.managers.leader().await?]; // load may have changed it
        let before = leader.cpu_time()?;
        tokio::time::sleep(REST).await;
        let used = leader.cpu_time()?.saturating_sub(before);
        Ok(Usage {
            kib: count(leader.memory_kib()?),
            ms_per_second: ms(used) / REST.as_secs_f64(),
        })
    }

    /// The median time in which a follower gets the reply to `swarm-manager status`.
    async fn status(&self) -> anyhow::Result<Duration> {
        let mut times = Vec::new();
        let all = &self.managers.all;
        let follower = &all[(self.managers.leader().await? + 1) % all.len()];
        for _ in 0..5 {
            let began = Instant::now();
            follower.agents().findings().await?;
            times.push(began.elapsed());
        }
        times.sort();
        Ok(times[times.len() / 2])
    }

    /// Changes endpoints that all nodes know, one after the other. Returns the times until the last
    /// node had acknowledged each.
    async fn change_endpoints(&self) -> anyhow::Result<Vec<Duration>> {
        let all = self.agents.len();
        let mut times = Vec::new();
        for change in 0..CHANGES[usize::from(all > 1000)] {
            let agent = &self.agents[(change / 2 * 7) % all];
            let began = Instant::now();
            self.board.counts.send_modify(|seen| seen.acknowledged = 0);
            agent.report_health(change % 2 == 0)?;
            self.wait("all acknowledgements", |seen| seen.acknowledged >= all)
                .await?;
            times.push(began.elapsed());
        }
        times.sort_unstable();
        Ok(times)
    }

    /// Silences a node and returns how long it takes until its tasks run on others.
    async fn lose_a_node(&mut self) -> anyhow::Result<Duration> {
        let lost = self.agents.pop().context("there are no nodes")?;
        let before = *self.board.counts.borrow();
        let began = Instant::now();
        let replaced = before.started + lost.die().await?;
        self.wait("the replacements", |seen| seen.started >= replaced)
            .await?;
        Ok(began.elapsed())
    }

    /// Removes a published service, whose tasks are stopped once all nodes have taken them out of
    /// traffic. Returns how long that takes.
    async fn remove_service(&self) -> anyhow::Result<Duration> {
        let control = self.leader().control();
        let before = *self.board.counts.borrow();
        let mut spec = ServiceSpec::replicated("leaving", "none", u64::try_from(LEAVING)?);
        spec.endpoint = Some(publishing(8081));
        let service = control.create_service(&spec).await?;
        let all = before.started + LEAVING;
        self.wait("the starts", |seen| seen.started >= all).await?;
        let began = Instant::now();
        control.remove_service(service.id.as_str()).await?;
        let all = before.stopped + LEAVING;
        self.wait("the stops", |seen| seen.stopped >= all).await?;
        Ok(began.elapsed())
    }

    async fn wait(&self, what: &str, reached: impl Fn(&Counts) -> bool) -> anyhow::Result<()> {
        let mut counts = self.board.counts.subscribe();
        let seen = timeout(TIMEOUT, counts.wait_for(|seen| reached(seen))).await;
        let seen = seen.map(|seen| seen.map(drop));
        let now = *self.board.counts.borrow();
        seen.with_context(|| format!("{what} not within {TIMEOUT:?}: {now:?}"))??;
        Ok(())
    }
}

/// What a manager uses.
struct Usage {
    kib: f64,
    ms_per_second: f64,
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

#[expect(clippy::cast_precision_loss, reason = "counts of nodes, tasks and KiB")]
fn count(number: usize) -> f64 {
    number as f64
}

#[expect(clippy::print_stderr, reason = "progress of a benchmark of minutes")]
fn progress(nodes: usize, name: &str, unit: &str, value: f64) {
    eprintln!("{nodes} nodes: {name}: {value:.1} {unit}");
}
