//! The readiness of a task without a health check: its sockets are polled from outside of its
//! namespace, and it gets connections once a process listens. [`ReadinessCheck`] decides.

use std::{io::ErrorKind, time::Duration};

use swarm_agent_core::worker::{AcceptQueues, OpenPorts, Outcome, Readiness, ReadinessCheck};
use swarm_agent_net::{NetError, netlink::sock_diag::Sockets};
use swarm_model::{
    backoff::Backoff,
    types::{Condition, ConditionKind},
};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::Runner;
use crate::worker::Report;

/// Pauses between polls of a task that was just started.
const STARTING: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100));
/// Pauses between polls of a task that runs although it did not listen in time.
const LATER: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

impl Runner {
    /// Waits until processes of the task listen, or until that has taken too long.
    pub(super) async fn become_listening(&mut self) -> Outcome {
        let Some(listening) = ReadinessCheck::of(&self.task) else {
            return Outcome::Done;
        };
        let look = tokio::select! {
            outcome = self.end() => return outcome,
            look = self.poll(listening) => look,
        };
        match look {
            Ok(Readiness::Ready) => self.container_status().listens = true,
            Ok(Readiness::TimedOut(text)) if !text.is_empty() => {
                return Outcome::NotListening(text);
            }
            Ok(Readiness::TimedOut(_) | Readiness::NotYet(_)) => {}
            Err(error) => {
                warn!(task = %self.task.id, %error, "cannot list the task's sockets; it counts as ready");
            }
        }
        Outcome::Done
    }

    /// Polls the task's sockets until the wait is over.
    async fn poll(&self, mut listening: ReadinessCheck) -> Result<Readiness, NetError> {
        let sockets = self.sockets().await?;
        let (start, mut pauses) = (Instant::now(), STARTING);
        let mut reported = String::new();
        loop {
            match poll(&sockets, &mut listening, start.elapsed()).await? {
                Readiness::NotYet(text) => {
                    if reported != text {
                        self.report_wait(&text);
                        reported = text;
                    }
                }
                result @ (Readiness::Ready | Readiness::TimedOut(_)) => return Ok(result),
            }
            sleep(pauses.pause()).await;
        }
    }

    /// Waits for the container's end. Reports if its processes listen after all, and while they
    /// accept no connections.
    pub(super) async fn watch_listening(&mut self) -> Outcome {
        let container = self.local.status.container.as_ref();
        let listens = container.is_some_and(|container| container.listens);
        if let Some(listening) = ReadinessCheck::of(&self.task).filter(|_| !listens) {
            tokio::select! {
                outcome = self.end() => return outcome,
                () = self.listens_later(listening) => {}
            }
            self.container_status().listens = true;
            self.local
                .status
                .edit_conditions(|all| all.retain(|it| it.kind != ConditionKind::NoListener));
            self.send_status();
        }
        let mut queues = AcceptQueues::default();
        loop {
            let stalled = tokio::select! {
                outcome = self.end() => return outcome,
                stalled = self.next_stall_change(&mut queues) => stalled,
            };
            self.local.status.edit_conditions(|all| {
                all.retain(|condition| condition.kind != ConditionKind::NotAccepting);
                all.extend(stalled.map(|port| {
                    let text = format!(
                        "connections to port {port}/tcp wait, and its process accepts none"
                    );
                    Condition::new(ConditionKind::NotAccepting, text)
                }));
            });
            self.send_status();
        }
    }

    /// Returns the port when a listener has stalled, and `None` when a reported stall has ended.
    async fn next_stall_change(&self, queues: &mut AcceptQueues) -> Option<u16> {
        let is_reported = self.local.status.has(ConditionKind::NotAccepting);
        // The first pause spares short tasks the socket.
        sleep(AcceptQueues::PERIOD).await;
        if ReadinessCheck::of(&self.task).is_some()
            && let Ok(sockets) = self.sockets().await
        {
            while let Ok(queued) = sockets.queued().await {
                let stalled = queues.stalled_port(queued);
                if stalled.is_some() != is_reported {
                    return stalled;
                }
                sleep(AcceptQueues::PERIOD).await;
            }
        }
        // `become_listening` has logged the same error.
        std::future::pending().await
    }

    async fn listens_later(&self, mut listening: ReadinessCheck) {
        let mut pauses = LATER;
        if let Ok(sockets) = self.sockets().await {
            while let Ok(look) = poll(&sockets, &mut listening, Duration::ZERO).await {
                if look == Readiness::Ready {
                    return;
                }
                sleep(pauses.pause()).await;
            }
        }
        // `become_listening` has logged the same error.
        std::future::pending::<()>().await;
    }

    /// Reports what a task waits for that is being started.
    fn report_wait(&self, text: &str) {
        let mut local = self.local.clone();
        let closed = (!text.is_empty()).then(|| Condition::new(ConditionKind::NoListener, text));
        local.status.set_conditions(closed);
        self.send(Report::Status(self.task.clone().into(), local.into()));
    }

    pub(super) async fn sockets(&self) -> Result<Sockets, NetError> {
        let namespace = self.host.network.namespace(&self.owner())?;
        let missing = || NetError::System {
            action: "find the task's network namespace",
            source: ErrorKind::NotFound.into(),
        };
        Sockets::open_in(&namespace.ok_or_else(missing)?).await
    }
}

async fn poll(
    sockets: &Sockets,
    listening: &mut ReadinessCheck,
    waited: Duration,
) -> Result<Readiness, NetError> {
    let open = sockets.listening_ports().await?;
    let open = OpenPorts {
        tcp: &open.tcp,
        udp: &open.udp,
    };
    Ok(listening.check(open, waited))
}
