//! Tracks which upstream servers are dead, so that lookups do not wait for them.
//!
//! A query without a reply proves nothing: the servers of its zone may be silent. And the order of
//! live servers must stay, because often only the first knows the internal names. So a failure only
//! starts probes, as in CoreDNS's `forward`, and any reply ends them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::client::Client;
use super::reply::Transport;

/// The time for a server's reply, as in Docker.
const SERVER_TIMEOUT: Duration = Duration::from_secs(4);
/// Failed probes in a row after which a server is dead.
const PROBES: u32 = 2;
/// A query for the root's NS records, after its identifier. It asks for no recursion, so the reply
/// depends on no other server.
const PROBE: [u8; 15] = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];
/// The time for a trial: after each failed probe, one query goes to a dead server in its usual
/// turn. Some servers reply only for their own zones.
const TRIAL_TIMEOUT: Duration = Duration::from_millis(200);

/// The servers that have not replied since a failure.
#[derive(Debug)]
pub(super) struct Health {
    suspects: Mutex<BTreeMap<SocketAddr, Suspect>>,
    /// The time for a reply. Probes get half of it, and follow each other at that interval.
    timeout: Duration,
}

#[derive(Debug)]
struct Suspect {
    failed_probes: u32,
    is_trial_due: bool,
    _probes: AbortOnDropHandle<()>,
}

impl Suspect {
    const fn is_dead(&self) -> bool {
        self.failed_probes >= PROBES
    }
}

impl Default for Health {
    fn default() -> Self {
        Self::with_timeout(SERVER_TIMEOUT)
    }
}

impl Health {
    pub(super) fn with_timeout(timeout: Duration) -> Self {
        Self {
            suspects: Mutex::default(),
            timeout,
        }
    }

    fn suspects(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Suspect>> {
        self.suspects.lock()
    }

    pub(super) fn dead(&self) -> Vec<SocketAddr> {
        let suspects = self.suspects();
        let dead = suspects.iter().filter(|(_, it)| it.is_dead());
        dead.map(|(server, _)| *server).collect()
    }

    /// The attempts of one query with their timeouts. Dead servers come last.
    pub(super) fn attempts(&self, servers: Vec<SocketAddr>) -> Vec<(SocketAddr, Duration)> {
        let mut suspects = self.suspects();
        let (mut first, mut last) = (Vec::new(), Vec::new());
        for server in servers {
            let Some(dead) = suspects.get_mut(&server).filter(|it| it.is_dead()) else {
                first.push((server, self.timeout));
                continue;
            };
            if std::mem::take(&mut dead.is_trial_due) {
                first.push((server, TRIAL_TIMEOUT));
            }
            last.push((server, self.timeout));
        }
        first.append(&mut last);
        first
    }

    /// Ends the suspicion and the probes.
    pub(super) fn clear(&self, server: SocketAddr) {
        if self
            .suspects()
            .remove(&server)
            .is_some_and(|it| it.is_dead())
        {
            tracing::info!(%server, "a dead name server replies again, or is no longer configured");
        }
    }

    /// Probes a server that has failed, until it replies or is no longer configured.
    pub(super) fn suspect(
        self: &Arc<Self>,
        server: SocketAddr,
        client: Client,
        is_configured: impl Fn() -> bool + Send + 'static,
    ) {
        self.suspects().entry(server).or_insert_with(|| {
            let probes = probe(
                Arc::downgrade(self),
                server,
                client,
                self.timeout / 2,
                is_configured,
            );
            Suspect {
                failed_probes: 0,
                is_trial_due: false,
                _probes: AbortOnDropHandle::new(swarm_loops::spawn("name-server-probes", probes)),
            }
        });
    }

    fn note_failed_probe(&self, server: SocketAddr) {
        if let Some(suspect) = self.suspects().get_mut(&server) {
            suspect.is_trial_due = suspect.is_dead();
            suspect.failed_probes = suspect.failed_probes.saturating_add(1);
            if suspect.failed_probes == PROBES {
                tracing::warn!(%server, "a name server does not reply; querying it last");
            }
        }
    }
}

async fn probe(
    health: Weak<Health>,
    server: SocketAddr,
    client: Client,
    period: Duration,
    is_configured: impl Fn() -> bool,
) {
    loop {
        let next = Instant::now() + period;
        let request = [&fastrand::u16(..).to_be_bytes()[..], &PROBE].concat();
        let reply = client.query(server, &request, Transport::Udp, period).await;
        match health.upgrade() {
            Some(health) if reply.is_err() && is_configured() => health.note_failed_probe(server),
            Some(health) => return health.clear(server),
            None => return,
        }
        sleep_until(next).await;
    }
}
