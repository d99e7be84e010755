//! Web requests at a steady rate, each of them counted: over connections that are opened for one
//! request, and over connections that are kept. [`crate::load::push_server`] makes the image of a
//! server that loses none by itself.

use std::{
    fmt,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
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
    lab::{Lab, Layer, Start, busybox},
    netns::{Netns, run},
};

/// The image of [`push_server`].
pub const SERVER: &str = "server:1";
/// How long a request may take. A lost packet is repeated within it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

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
    pub failed: u64,
    /// The longest time in which no request was answered.
    pub gap: Duration,
    /// How the first requests failed.
    pub errors: Vec<String>,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gap = self.gap.as_millis();
        write!(f, "{} of {} failed, gap {gap} ms", self.failed, self.sent)?;
        for error in &self.errors {
            write!(f, "\n    {error}")?;
        }
        Ok(())
    }
}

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
    /// Begins `clients` threads that together send so many requests per second.
    pub fn start(
        name: &str,
        from: &Netns,
        to: SocketAddr,
        connections: Connections,
        (clients, per_second): (u32, u32),
    ) -> Self {
        let now = Instant::now();
        let shared = Arc::new(Shared {
            stop: AtomicBool::new(false),
            tally: Mutex::new((Tally::default(), now)),
            began: now,
        });
        let pause = Duration::from_secs(1) * clients / per_second;
        let client = |number| {
            let shared = Arc::clone(&shared);
            let first = now + pause * number / clients;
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
    fn tally(&self) -> MutexGuard<'_, (Tally, Instant)> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, failure: Option<&anyhow::Error>, begin: Instant) {
        const REMEMBERED: usize = 5;
        let mut guard = self.tally();
        let (tally, last) = &mut *guard;
        tally.sent += 1;
        match failure {
            None => {
                tally.gap = tally.gap.max(last.elapsed());
                *last = Instant::now();
            }
            Some(error) => {
                tally.failed += 1;
                if tally.errors.len() < REMEMBERED {
                    let at = (begin - self.began).as_secs_f64();
                    let took = begin.elapsed().as_millis();
                    let text = format!("at {at:.3} s, after {took} ms: {error:#}");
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

/// One request and its response. Returns the connection if it stays open.
fn request(
    kept: Option<TcpStream>,
    to: SocketAddr,
    connections: Connections,
) -> anyhow::Result<Option<TcpStream>> {
    let reused = kept.is_some();
    let mut stream = match kept {
        Some(stream) => stream,
        None => connect(to).context("connecting")?,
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
    let from = if reused { "a kept" } else { "a new" };
    let response = response.with_context(|| format!("request on {from} connection"))?;
    let stays = connections == Connections::Kept && !response.contains("Connection: close");
    Ok(stays.then_some(stream))
}

fn connect(to: SocketAddr) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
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
