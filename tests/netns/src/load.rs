//! Web requests at a steady rate, each of them counted: over connections that are opened for one
//! request, and over connections that are kept. [`crate::load::push_server`] makes the image of a
//! server that loses none by itself.

use std::{
    fmt,
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    ops::AddAssign,
    path::Path,
    process::Command,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    http,
    lab::{Lab, Layer, Start, busybox},
    netns::{Netns, run},
    wait,
};

use crate::CONVERGE_TIMEOUT;

/// The image of [`push_server`].
pub const SERVER: &str = "server:1";
/// How long a request may take. A lost packet is repeated within it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A request that takes longer has waited for a retransmission: a SYN is repeated after a second.
const DELAYED: Duration = Duration::from_millis(900);

/// Makes the image [`SERVER`] of the binary `swarm-test-server` and the libraries of this machine
/// that it needs.
pub fn push_server(lab: &Lab, program: &Path) -> anyhow::Result<()> {
    let root = lab.directory().join("server-image");
    busybox(&root)?;
    std::fs::copy(program, root.join("bin/server"))?;
    let libraries = run(Command::new("ldd").arg(program))?;
    for path in libraries.split_whitespace().map(Path::new) {
        if let Ok(inside) = path.strip_prefix("/") {
            let to = root.join(inside);
            std::fs::create_dir_all(to.parent().context("a file in a directory")?)?;
            std::fs::copy(path, to)?;
        }
    }
    let start = Start {
        command: &["/bin/server"],
        ..Start::default()
    };
    lab.push_to_hub_mirror(SERVER, &Layer::of(&root)?, &start)
}

/// Has the [`SERVER`] in a task's namespace close its listener, and waits until it has. The process
/// and its open connections go on.
pub fn stop_listening(task: &Netns) -> anyhow::Result<()> {
    let server = SocketAddr::from((Ipv4Addr::LOCALHOST, 80));
    task.run(|| {
        http::get(server, "/stop-listening")?;
        wait::until_true("the listener to close", CONVERGE_TIMEOUT, || {
            TcpStream::connect(server).is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused)
        })
    })
}

/// Whether a connection serves one request or many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connections {
    New,
    Kept,
}

/// What became of the requests of a phase.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    pub sent: u64,
    /// The sum of the next three.
    pub failed: u64,
    /// New connections that were refused or got no reply.
    pub failed_connecting: u64,
    /// New connections that failed after their handshake, when they were at a task already.
    pub failed_accepted: u64,
    /// Requests that failed on a connection that had served an earlier one.
    pub failed_open: u64,
    /// Requests that succeeded, but only after a retransmission.
    pub delayed: u64,
    /// The longest time in which no request was answered.
    pub gap: Duration,
    /// How the first requests failed.
    pub errors: Vec<String>,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gap = self.gap.as_millis();
        write!(
            f,
            "{} of {} failed ({} connecting, {} accepted, {} open), {} delayed, gap {gap} ms",
            self.failed,
            self.sent,
            self.failed_connecting,
            self.failed_accepted,
            self.failed_open,
            self.delayed
        )?;
        for error in &self.errors {
            write!(f, "\n    {error}")?;
        }
        Ok(())
    }
}

/// Adds the counts. The gap is the longer one.
impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.sent += other.sent;
        self.failed += other.failed;
        self.failed_connecting += other.failed_connecting;
        self.failed_accepted += other.failed_accepted;
        self.failed_open += other.failed_open;
        self.delayed += other.delayed;
        self.gap = self.gap.max(other.gap);
        self.errors.extend(other.errors);
    }
}

/// How far the connection of a failed request had come.
#[derive(Debug, Clone, Copy)]
enum Stage {
    Connecting,
    Accepted,
    Open,
}

type Failure = (Stage, anyhow::Error);

#[derive(Debug)]
struct Shared {
    stop: AtomicBool,
    tally: Mutex<(Tally, Instant)>,
    began: Instant,
}

/// Clients in one namespace that send requests to one server until they are stopped.
#[derive(Debug)]
pub struct Load {
    name: String,
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<anyhow::Result<()>>>,
}

impl Load {
    /// Begins `clients` threads that together send so many requests per second. Each waits for its
    /// response, so fewer are sent while some are blocked.
    pub fn start(
        name: &str,
        from: &Netns,
        to: SocketAddr,
        connections: Connections,
        (clients, per_second): (u32, u32),
    ) -> Self {
        let shared = Shared::new();
        let pause = Duration::from_secs(1) * clients / per_second;
        let client = |number| {
            let shared = Arc::clone(&shared);
            let first = shared.began + pause * number / clients;
            from.spawn(move || {
                request_steadily(&shared, to, connections, first, pause);
                Ok(())
            })
        };
        Self {
            name: name.to_owned(),
            clients: (0..clients).map(client).collect(),
            shared,
        }
    }

    /// Opens so many connections per second, each for one request, whatever becomes of the earlier
    /// ones: independent users do not wait for each other.
    pub fn open_loop(name: &str, from: &Netns, to: SocketAddr, per_second: u32) -> Self {
        let shared = Shared::new();
        let theirs = Arc::clone(&shared);
        let pause = Duration::from_secs(1) / per_second;
        Self {
            name: name.to_owned(),
            clients: vec![from.spawn(move || connect_steadily(&theirs, to, pause))],
            shared,
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Requests since the last call of [`Self::take`].
    pub fn sent(&self) -> u64 {
        self.shared.tally().0.sent
    }

    /// What became of the requests since the last call.
    pub fn take(&self) -> Tally {
        let mut tally = self.shared.tally();
        tally.0.gap = tally.0.gap.max(tally.1.elapsed());
        tally.1 = Instant::now();
        std::mem::take(&mut tally.0)
    }

    /// Ends the clients. Returns what became of the last requests, those included that were in
    /// progress.
    pub fn stop(mut self) -> anyhow::Result<Tally> {
        self.shared.stop.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            match client.join() {
                Ok(ended) => ended?,
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        Ok(self.take())
    }
}

impl Shared {
    fn new() -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            stop: AtomicBool::new(false),
            tally: Mutex::new((Tally::default(), now)),
            began: now,
        })
    }

    fn tally(&self) -> MutexGuard<'_, (Tally, Instant)> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, failure: Option<&Failure>, begin: Instant) {
        const REMEMBERED: usize = 5;
        let mut guard = self.tally();
        let (tally, last) = &mut *guard;
        tally.sent += 1;
        match failure {
            None => {
                tally.delayed += u64::from(begin.elapsed() > DELAYED);
                tally.gap = tally.gap.max(last.elapsed());
                *last = Instant::now();
            }
            Some((stage, error)) => {
                tally.failed += 1;
                let (count, what) = match stage {
                    Stage::Connecting => (&mut tally.failed_connecting, "connecting"),
                    Stage::Accepted => (&mut tally.failed_accepted, "on a new connection"),
                    Stage::Open => (&mut tally.failed_open, "on a kept connection"),
                };
                *count += 1;
                if tally.errors.len() < REMEMBERED {
                    let at = (begin - self.began).as_secs_f64();
                    let took = begin.elapsed().as_millis();
                    let text = format!("at {at:.3} s, after {took} ms, {what}: {error:#}");
                    tally.errors.push(text);
                }
            }
        }
    }
}

fn request_steadily(
    shared: &Shared,
    to: SocketAddr,
    connections: Connections,
    first: Instant,
    pause: Duration,
) {
    let mut next = first;
    let mut kept = None;
    while !shared.stop.load(Ordering::Relaxed) {
        thread::park_timeout(next.saturating_duration_since(Instant::now()));
        next = (next + pause).max(Instant::now()); // what was missed is not sent later
        let begin = Instant::now();
        let outcome = request(kept.take(), to, connections);
        shared.note(outcome.as_ref().err(), begin);
        kept = outcome.ok().flatten();
    }
}

/// Gives each connection a thread, which inherits the namespace. Returns when all have ended.
fn connect_steadily(shared: &Shared, to: SocketAddr, pause: Duration) -> anyhow::Result<()> {
    let client = || {
        let begin = Instant::now();
        shared.note(request(None, to, Connections::New).as_ref().err(), begin);
    };
    thread::scope(|scope| {
        let mut next = shared.began;
        while !shared.stop.load(Ordering::Relaxed) {
            if let Some(rest) = next.checked_duration_since(Instant::now()) {
                thread::park_timeout(rest);
            } else {
                thread::Builder::new().spawn_scoped(scope, client)?;
                next += pause;
            }
        }
        Ok(())
    })
}

/// One request and its response. Returns the connection if it stays open.
fn request(
    kept: Option<TcpStream>,
    to: SocketAddr,
    connections: Connections,
) -> Result<Option<TcpStream>, Failure> {
    let (stage, mut stream) = match kept {
        Some(stream) => (Stage::Open, stream),
        None => (Stage::Accepted, connect(to)?),
    };
    let header = match connections {
        Connections::New => "close",
        Connections::Kept => "keep-alive",
    };
    let requested = write!(
        stream,
        "GET / HTTP/1.1\r\nHost: web\r\nConnection: {header}\r\n\r\n"
    );
    let response = requested
        .map_err(Into::into)
        .and_then(|()| response(&mut stream));
    let response = response.map_err(|error| (stage, error))?;
    let stays = connections == Connections::Kept && !response.contains("Connection: close");
    Ok(stays.then_some(stream))
}

fn connect(to: SocketAddr) -> Result<TcpStream, Failure> {
    let connected = TcpStream::connect_timeout(&to, REQUEST_TIMEOUT).and_then(|stream| {
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(stream)
    });
    connected.map_err(|error| {
        // A reset that answers the SYN is a refusal. Any other one follows the handshake.
        let stage = if error.kind() == ErrorKind::ConnectionReset {
            Stage::Accepted
        } else {
            Stage::Connecting
        };
        (stage, error.into())
    })
}

/// The whole response, which ends with `ok`.
fn response(stream: &mut TcpStream) -> anyhow::Result<String> {
    let mut text = Vec::new();
    let mut part = [0; 1024];
    while !text.ends_with(b"\r\n\r\nok") {
        let size = stream.read(&mut part)?;
        ensure!(size > 0, "closed after {} bytes", text.len());
        text.extend_from_slice(&part[..size]);
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader},
        net::TcpListener,
    };

    use super::*;

    fn load_on(to: SocketAddr) -> Tally {
        let load = Load::open_loop("test", &Netns::of_process(std::process::id()), to, 100);
        wait::until_true("requests", CONVERGE_TIMEOUT, || load.sent() >= 5).unwrap();
        load.stop().unwrap()
    }

    #[test]
    fn a_blocked_connection_does_not_hold_up_the_next() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let to = listener.local_addr().unwrap();
        // The server responds to none until five wait.
        thread::spawn(move || {
            let first: Vec<_> = listener.incoming().take(5).collect();
            for stream in first.into_iter().chain(listener.incoming()) {
                let mut stream = stream.unwrap();
                let mut lines = BufReader::new(&stream).lines();
                lines.find(|line| line.as_ref().unwrap().is_empty());
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nok").unwrap();
            }
        });
        let tally = load_on(to);
        assert_eq!(tally.failed, 0, "{tally}");
    }

    #[test]
    fn a_refused_connection_has_reached_no_task() {
        // No socket can listen on port 0.
        let tally = load_on((Ipv4Addr::LOCALHOST, 0).into());
        assert_eq!([tally.failed, tally.failed_connecting], [tally.sent; 2]);
    }
}
