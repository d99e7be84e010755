//! The checks of `status`: it names the cause of every outage that has lasted for a minute.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, mpsc},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_testkit::{
    http,
    lab::{Host, Lab},
};

use super::{
    clients::{Client, Record},
    journal::{self, lock},
};

/// The age from which an outage needs a cause.
const GRACE: Duration = Duration::from_mins(1);
/// Time that an outage may outlast its cause: Traefik, for one, polls for a service that is back.
const RECOVERY: Duration = Duration::from_secs(15);
const PERIOD: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) kind: String,
    /// The subject, the summary and the cause.
    pub(super) text: String,
    pub(super) remedy: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "\n    {}: {} (next: {})",
            self.kind, self.text, self.remedy
        )
    }
}

/// One line for each problem.
pub(super) fn lines(problems: &[Problem]) -> String {
    problems.iter().map(ToString::to_string).collect()
}

pub(super) fn problems(socket: &Path) -> anyhow::Result<Vec<Problem>> {
    let response = http::request_unix("GET", socket, "/swarm.v1/status", "")?;
    ensure!(response.status == 200, "status: {}", response.text());
    let status: Value = serde_json::from_slice(&response.body)?;
    let problem = |it: &Value| {
        let field = |name| it[name].as_str().unwrap_or_default().to_owned();
        Problem {
            kind: field("Kind"),
            text: ["Name", "Summary", "Cause"].map(field).join(": "),
            remedy: field("Remedy"),
        }
    };
    let all = status["Problems"]
        .as_array()
        .context("no list of problems")?;
    Ok(all.iter().map(problem).collect())
}

/// Asks a healthy host whenever a client has had no service for a minute. Ends when it is dropped.
#[derive(Debug)]
pub(super) struct Observer {
    faulty: Arc<Mutex<Option<usize>>>,
    _stop: mpsc::Sender<()>,
}

/// A client's record, with the starts of its last outages that were printed and that failed.
struct Watched {
    record: Arc<Mutex<Record>>,
    printed: Option<Instant>,
    failed: Option<Instant>,
    /// The last time at which `status` named a cause.
    explained: Option<Instant>,
}

impl Observer {
    pub(super) fn start(lab: &Lab, clients: &[Client]) -> Self {
        let sockets: Vec<PathBuf> = lab.hosts().iter().map(Host::socket).collect();
        let watch = |client: &Client| Watched {
            record: Arc::clone(&client.record),
            printed: None,
            failed: None,
            explained: None,
        };
        let mut all: Vec<_> = clients.iter().map(watch).collect();
        let (faulty, (stop, stopped)) = (Arc::<Mutex<Option<usize>>>::default(), mpsc::channel());
        let shared = Arc::clone(&faulty);
        thread::spawn(move || {
            while stopped.recv_timeout(PERIOD) == Err(mpsc::RecvTimeoutError::Timeout) {
                let faulty = *lock(&shared);
                let healthy = &sockets[faulty.unwrap_or_default() % sockets.len()];
                for watched in &mut all {
                    watched.check(healthy, faulty);
                }
            }
        });
        Self {
            faulty,
            _stop: stop,
        }
    }

    /// Names the host whose problems explain an outage, until the site has settled again.
    pub(super) fn set_faulty(&self, host: Option<usize>) {
        *lock(&self.faulty) = host;
    }
}

impl Watched {
    fn check(&mut self, socket: &Path, faulty: Option<usize>) {
        let (target, outage) = {
            let record = lock(&self.record);
            (record.target, record.outage.clone())
        };
        let Some(outage) = outage.filter(|it| it.since.elapsed() >= GRACE) else {
            return;
        };
        let host = faulty.map(|it| format!("host{it}"));
        let names: Vec<&str> = target
            .needs()
            .iter()
            .copied()
            .chain(host.as_deref())
            .collect();
        let all = problems(socket).unwrap_or_else(|error| {
            journal::fail(error);
            Vec::new()
        });
        // The operator provokes a denial in each round.
        let causes = all.iter().filter(|it| it.kind != "policy-denied");
        let causes = causes.filter(|it| names.iter().any(|name| it.text.contains(name)));
        let (causes, since) = (causes.cloned().collect::<Vec<_>>(), Some(outage.since));
        let is_recovering = self.explained.is_some_and(|it| it.elapsed() < RECOVERY);
        if !causes.is_empty() {
            self.explained = Some(Instant::now());
            if std::mem::replace(&mut self.printed, since) != since {
                journal::note(format_args!(
                    "  {target:?} is down, and status says:{}",
                    lines(&causes)
                ));
            }
        } else if !is_recovering && self.failed != since && self.stays_down(outage.since) {
            self.failed = since;
            let (age, error) = (outage.since.elapsed(), outage.last_error);
            journal::fail(format_args!(
                "{target:?} has been down for {age:.0?}, and status names no cause: {error}{}",
                lines(&all)
            ));
        }
    }

    /// Whether a request that begins after this call fails too. A problem rightly ends as soon as
    /// its service is back, which the client learns only from its next request.
    fn stays_down(&self, since: Instant) -> bool {
        let asked = Instant::now();
        loop {
            match &lock(&self.record).outage {
                Some(outage) if outage.since == since && outage.last_attempt < asked => {}
                other => return other.as_ref().is_some_and(|it| it.since == since),
            }
            thread::park_timeout(Duration::from_millis(100));
        }
    }
}
