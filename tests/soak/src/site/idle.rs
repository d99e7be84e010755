//! Idle connections to the push server, each through the address of one host. A connection that
//! ends is opened again. It counts as lost if its task and its ingress node have outlived it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    sync::{Arc, Mutex},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use swarm_testkit::{lab::Lab, processes};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    HOSTS,
    journal::{self, lock},
    stacks::PUSH_SERVER,
};

const CONNECTIONS: usize = 10_000;
const PORT: u16 = 7000;
/// Seconds between two pushes on a connection.
const PERIODS: std::ops::Range<u16> = 30..600;
/// Time by which a push may be late: a fault, and TCP's backoff after it.
const LATENESS: Duration = Duration::from_mins(5);
/// Timeout of a handshake with the greeting, and of the last echo.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
/// Connections are opened at random moments within this many milliseconds.
const SPREAD_MS: u64 = 10_000;
/// Time that a stopping task may outlive its connections.
const EXIT_TIME: Duration = Duration::from_secs(15);

/// The events that end a connection with good reason.
#[derive(Debug, Default)]
struct Endings {
    tasks: BTreeSet<String>,
    /// The number of power cuts and reboots of each host.
    boots: [u32; HOSTS.len()],
    is_over: bool,
}

/// The two ends that a connection depends on.
#[derive(Debug, Clone)]
struct Route {
    task: String,
    /// The ingress node's index, and its number of boots when the connection was opened.
    ingress: (usize, u32),
}

impl Endings {
    fn excuse(&self, route: &Route) -> bool {
        self.tasks.contains(&route.task) || self.boots[route.ingress.0] != route.ingress.1
    }
}

#[derive(Debug, Default)]
struct Tally {
    open: usize,
    opened: u64,
    pushes: u64,
    /// The greatest age at which a connection got a push.
    oldest: Duration,
    /// Connections that have failed, with the time and the error, until they are judged.
    broken: Vec<(Route, Instant, String)>,
}

#[derive(Debug)]
struct Shared {
    servers: Vec<SocketAddr>,
    endings: watch::Sender<Endings>,
    tally: Mutex<Tally>,
}

#[derive(Debug)]
pub(super) struct IdleConnections {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl IdleConnections {
    pub(super) fn start(lab: &Lab, mut random: fastrand::Rng) -> anyhow::Result<Self> {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
        let shared = Arc::new(Shared {
            servers: lab
                .hosts()
                .iter()
                .map(|it| (it.ip(), PORT).into())
                .collect(),
            endings: watch::Sender::default(),
            tally: Mutex::default(),
        });
        let own = Arc::clone(&shared);
        let thread = lab.client().spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build()?.block_on(async {
                let all = (0..CONNECTIONS).map(|_| Arc::clone(&own).keep_open(random.fork()));
                let all = all.collect::<JoinSet<_>>().join_all();
                tokio::select! {
                    _ = all => Ok(()),
                    failed = own.watch_tasks() => failed,
                }
            })
        });
        let thread = Some(thread);
        Ok(Self { shared, thread })
    }

    /// Call this before a host loses its power or shuts down, and again before it returns.
    pub(super) fn note_boot(&self, host: usize) {
        self.shared
            .endings
            .send_modify(|it| it.boots[host - 1] += 1);
    }

    pub(super) fn ensure_all_open(&self) -> anyhow::Result<()> {
        let open = lock(&self.shared.tally).open;
        ensure!(open == CONNECTIONS, "{open} idle connections are open");
        Ok(())
    }

    /// Records the lost connections as failures. Call it when the site has settled, because a task
    /// that was replaced during its host's absence ends only after the return.
    pub(super) fn judge(&self) {
        let endings = self.shared.endings.borrow();
        let mut lost = BTreeMap::<_, (u32, Instant)>::new();
        lock(&self.shared.tally)
            .broken
            .retain(|(route, at, error)| {
                let is_recent = !endings.is_over && at.elapsed() < EXIT_TIME;
                if !is_recent && !endings.excuse(route) {
                    let key = (route.ingress.0 + 1, route.task.clone(), error.clone());
                    lost.entry(key).or_insert((0, *at)).0 += 1;
                }
                is_recent
            });
        for ((host, task, error), (count, first)) in lost {
            let ago = first.elapsed();
            journal::fail(format_args!(
                "{count} idle connections through host{host} to task {task} were lost, the first {ago:.0?} ago: {error}"
            ));
        }
    }

    /// Has each connection echo a byte, judges them, and returns their summary.
    pub(super) fn stop(&mut self) -> anyhow::Result<String> {
        self.shared.endings.send_modify(|it| it.is_over = true);
        crate::traffic::join(self.thread.take().context("they were stopped before")?)?;
        self.judge();
        let tally = lock(&self.shared.tally);
        Ok(format!(
            "{CONNECTIONS} idle connections: {} were opened in all, and got {} pushes, the oldest after {:.0?}",
            tally.opened, tally.pushes, tally.oldest
        ))
    }
}

impl Shared {
    /// Follows the server's processes, and so needs nothing of a sick host.
    async fn watch_tasks(&self) -> anyhow::Result<()> {
        let mut before = BTreeSet::new();
        loop {
            let servers = processes::table()?.into_iter();
            let servers = servers.filter(|it| it.name == PUSH_SERVER);
            let now: BTreeSet<_> = servers.filter_map(|it| task_of(it.pid)).collect();
            let ended: Vec<_> = before.difference(&now).cloned().collect();
            if !ended.is_empty() {
                self.endings.send_modify(|it| it.tasks.extend(ended));
            }
            before = now;
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn keep_open(self: Arc<Self>, mut random: fastrand::Rng) {
        while !self.endings.borrow().is_over {
            sleep(Duration::from_millis(random.u64(..SPREAD_MS))).await;
            let (host, period) = (random.usize(..HOSTS.len()), random.u16(PERIODS));
            let ingress = (host, self.endings.borrow().boots[host]);
            let opened = timeout(REPLY_TIMEOUT, open(self.servers[host], period)).await;
            let Ok(Ok((stream, task))) = opened else {
                continue;
            };
            let route = Route { task, ingress };
            lock(&self.tally).open += 1;
            let outcome = self.hold(stream, &route, period).await;
            let mut tally = lock(&self.tally);
            (tally.open, tally.opened) = (tally.open - 1, tally.opened + 1);
            if let Err(error) = outcome {
                tally
                    .broken
                    .push((route, Instant::now(), format!("{error:#}")));
            }
        }
    }

    /// Reads pushes until the route or the run ends.
    async fn hold(&self, mut stream: TcpStream, route: &Route, period: u16) -> anyhow::Result<()> {
        let (opened, mut endings) = (Instant::now(), self.endings.subscribe());
        let overdue = Duration::from_secs(period.into()) + LATENESS;
        loop {
            let push = tokio::select! {
                push = timeout(overdue, stream.read_u8()) => push,
                _ = endings.wait_for(|it| it.is_over || it.excuse(route)) => break,
            };
            push.context("a push is overdue")??;
            let mut tally = lock(&self.tally);
            tally.pushes += 1;
            tally.oldest = tally.oldest.max(opened.elapsed());
        }
        if !self.endings.borrow().excuse(route) {
            stream.write_u8(b'e').await?;
            while timeout(REPLY_TIMEOUT, stream.read_u8())
                .await
                .context("no echo")??
                != b'e'
            {}
        }
        Ok(())
    }
}

/// Returns a connection with the ID of its task.
async fn open(server: SocketAddr, period: u16) -> std::io::Result<(TcpStream, String)> {
    let (mut stream, mut task) = (TcpStream::connect(server).await?, String::new());
    stream.write_u16(period).await?;
    loop {
        match stream.read_u8().await? {
            b'\n' => return Ok((stream, task)),
            byte => task.push(byte.into()),
        }
    }
}

fn task_of(pid: i32) -> Option<String> {
    let environment = fs::read_to_string(format!("/proc/{pid}/environ")).ok()?;
    let task = environment
        .split('\0')
        .find_map(|it| it.strip_prefix("TASK="));
    task.map(str::to_owned)
}
