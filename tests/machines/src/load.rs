//! Requests from the client to the service `web`, each on a new connection and never repeated.

use std::{
    net::SocketAddr,
    sync::mpsc::{self, RecvTimeoutError, Sender},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{anyhow, ensure};
use swarm_testkit::http;

use crate::{machine::Machine, report::note, run::Run};

/// The port that the manual publishes for `web`.
pub(crate) const WEB: u16 = 8080;
/// A request costs an emulated machine about 20 ms.
const PAUSE: Duration = Duration::from_millis(200);

/// Requests through one machine, until it is dropped.
#[derive(Debug)]
pub(crate) struct Load {
    through: String,
    stop: Sender<()>,
    client: JoinHandle<anyhow::Result<Tally>>,
}

#[derive(Debug, Default)]
struct Tally {
    requests: usize,
    slowest: Duration,
    failures: Vec<String>,
}

impl Load {
    pub(crate) fn start(run: &Run, through: &Machine) -> Self {
        let server = SocketAddr::from((through.address, WEB));
        let (stop, stopped) = mpsc::channel();
        let client = run.lab.client().spawn(move || {
            let (start, mut tally) = (Instant::now(), Tally::default());
            loop {
                let sent = start.elapsed();
                if let Err(error) = page(server) {
                    tally.failures.push(format!("after {sent:.1?}: {error:#}"));
                }
                tally.requests += 1;
                tally.slowest = tally.slowest.max(start.elapsed().saturating_sub(sent));
                if stopped.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                    return Ok(tally);
                }
            }
        });
        Self {
            through: through.name.clone(),
            stop,
            client,
        }
    }

    /// Ends the load, and checks that every request was served.
    pub(crate) fn check(self, run: &Run) {
        let name = format!("no request through {} has failed", self.through);
        drop(self.stop);
        run.report.check(&name, || {
            let tally = self
                .client
                .join()
                .map_err(|_| anyhow!("the client panicked"))??;
            let (failed, requests, slowest) = (tally.failures.len(), tally.requests, tally.slowest);
            let summary = format!("{failed} of {requests} failed, the slowest took {slowest:.2?}");
            let first = &tally.failures[..failed.min(10)];
            ensure!(failed == 0, "{summary}\n{}", first.join("\n"));
            note(&summary);
            Ok(())
        });
    }
}

/// The page of `web`; the calling thread is in the client's namespace.
pub(crate) fn page(server: SocketAddr) -> anyhow::Result<String> {
    let page = http::get(server, "/")?;
    ensure!(page.starts_with("version "), "the page is {page:?}");
    Ok(page)
}
