//! The agent's session with a manager: a stream that brings assignments to the worker and takes its
//! reports back. When it ends, or when heartbeats are not acknowledged, the next one is opened with
//! whichever manager responds. Decides nothing about tasks.

mod heartbeat;
mod inbox;
mod outbox;
mod reconnect;
mod startup;

use std::{future::pending, io, net::SocketAddr, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use swarm_model::{
    assignments::Delta,
    error::{Code, ControlError, Reason},
    id::NodeId,
    requests::{ClockMonitor, ClockSkew},
    types::{Announcements, Condition, Drivers, HeldPort, NodeTls, Role, TunnelKey},
};
use swarm_proto::{
    client::{
        AgentEvent, DispatcherClient, Hello, ManagerEvent, SessionReceiver, SessionSender, Trust,
        Welcome,
        session::{AssignmentFilter, closed},
    },
    tls::Identity,
};
use tokio::{
    runtime,
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, timeout},
};
use tracing::{debug, info, warn};

pub use self::startup::{announce_start, announce_start_once};
use self::{heartbeat::Heartbeats, inbox::Inbox, outbox::Outbox, reconnect::Attempts};

/// How long a manager may take to receive the goodbye of a node that leaves.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a session that has ended with a refusal, as one with a leader below the floor
/// does. Each attempt keeps that leader from replacing the node's tasks, if the pause is shorter
/// than its grace period of at least 2.5 s.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// Whether the cluster does not know this node any more.
fn is_removal(error: &ControlError) -> bool {
    error.reason == Some(Reason::NotMember)
}

/// A manager of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownManager {
    /// Its node; empty until a session has reported it.
    pub node_id: NodeId,
    /// Where it is reached.
    pub addr: SocketAddr,
}

/// A command for the worker.
#[derive(Debug)]
pub enum WorkerCommand {
    /// A session was opened and takes the reports from now on.
    Connected(mpsc::UnboundedSender<AgentEvent>),
    /// The next change of the assignments.
    Assignments(Delta),
    /// End and forget every task. The reply comes when the last one has ended.
    Clear(oneshot::Sender<()>),
    /// The host goes down: stop every task and start none. The reply comes when all have ended.
    ShutDown(oneshot::Sender<()>),
}

/// The status of this node's sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionStatus {
    /// Sessions opened since the node was started. A manager opens one only after it is committed
    /// that the node is ready.
    pub opened: u64,
    /// Whether the last one is still open.
    pub open: bool,
    /// Why there is none; empty while one is open and before the first attempt.
    pub last_error: String,
    /// The cluster's port, once a manager has named it.
    pub data_path_port: Option<u16>,
    /// The time over which agents spread their reconnects, as the last leader has named it.
    pub reconnect_window: Duration,
    /// How far this host's clock is ahead of the leader's, if that is a problem.
    pub clock_skew: ClockSkew,
    /// The leader's refusal, once it has found that the node runs on another machine.
    pub duplicate: Option<String>,
    /// The leader's last refusal, if that was because another node has this one's address.
    pub taken_address: Option<ControlError>,
}

/// What the session reports to the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DesiredRole {
    /// The operator wants the node to have this role.
    Role(Role),
    /// The node was removed from the swarm.
    Removed,
    /// The node runs on another machine, see [`SessionStatus::duplicate`].
    Duplicate,
}

/// What a session needs.
#[derive(Debug)]
pub struct Session {
    /// Our certificate.
    pub identity: Arc<Identity>,
    /// The description of this host for the managers.
    pub hello: Hello,
    /// Managers to try, in this order. A manager sends the list whenever it changes.
    pub managers: watch::Sender<Vec<KnownManager>>,
    /// A change ends the open session, because the operator has named other managers.
    pub redirected: watch::Receiver<()>,
    /// Where assignments go.
    pub worker: mpsc::UnboundedSender<WorkerCommand>,
    /// For a worker that needs only some of them, such as thousands of simulated ones in a process.
    pub filter: Option<AssignmentFilter>,
    /// Our certificate's issuer and root, for the managers.
    pub facts: watch::Receiver<NodeTls>,
    /// The ports that the host's processes have bound, for the managers to detect port conflicts.
    pub held_ports: watch::Receiver<Vec<HeldPort>>,
    /// Warnings about this host for operators.
    pub warnings: watch::Receiver<Vec<Condition>>,
    /// The tasks to which this node sends no new connections.
    pub ejections: watch::Receiver<Vec<swarm_model::types::Ejection>>,
    /// The faults that the agent has found.
    pub findings: watch::Receiver<swarm_model::types::HostFindings>,
    pub tunnel_keys: watch::Receiver<Vec<TunnelKey>>,
    /// The multicast groups and floating addresses of the containers, for the other nodes.
    pub announcements: watch::Receiver<Announcements>,
    /// The host's addresses.
    pub addresses: watch::Receiver<Vec<std::net::IpAddr>>,
    /// The engine labels that replace those of the hello.
    pub engine_labels: watch::Receiver<swarm_model::types::Labels>,
    /// The plugins that the node can use.
    pub plugins: watch::Receiver<Drivers>,
    /// The devices that the node offers, but does not have now.
    pub missing_devices: watch::Receiver<Vec<String>>,
    /// Becomes true when the host reboots or powers off.
    pub shutting_down: watch::Receiver<bool>,
    /// Takes the roots to trust and the issuer that our certificate must have, as the managers send
    /// them.
    pub trust: watch::Sender<Option<Trust>>,
    /// Takes changes of the node's role.
    pub roles: mpsc::UnboundedSender<DesiredRole>,
    /// Takes the status of the sessions.
    pub sessions: watch::Sender<SessionStatus>,
    /// Becomes true when the node leaves the swarm, or has shut down.
    pub stop: watch::Receiver<bool>,
}

impl Session {
    /// Keeps a session open until the node leaves the swarm. It has a thread of its own: the rest
    /// of the agent may wait for a slow disk, and the managers would take a node without heartbeats
    /// for dead.
    pub async fn run(self) -> io::Result<()> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (done, ended) = oneshot::channel::<()>();
        let mut stop = self.stop.clone();
        let timed_out = async move {
            drop(stop.wait_for(|stop| *stop).await);
            sleep(GOODBYE_TIMEOUT).await;
        };
        let work = async move {
            tokio::select! {
                () = self.keep_open() => {}
                () = timed_out => {}
            }
        };
        swarm_loops::spawn_thread("session", move || {
            runtime.block_on(work);
            drop(done);
        })?;
        drop(ended.await); // nothing is ever sent
        Ok(())
    }

    /// The work of [`Self::run`], on the thread of the caller.
    pub async fn keep_open(&self) {
        let inbox = Inbox::new(self.worker.clone());
        let mut attempts = self.attempts();
        let mut opened = None;
        let mut last = None;
        loop {
            let next = match opened.take() {
                Some(next) => Some(next),
                None => self.open(last, &mut attempts, &inbox).await,
            };
            let Some(next) = next else {
                sleep(attempts.pause(fastrand::f64())).await;
                continue;
            };
            let (manager, welcome) = (next.manager, &next.welcome);
            last = Some(manager);
            let heartbeats = Heartbeats::new(welcome.heartbeat_interval);
            match Box::pin(self.serve(next, &heartbeats, &inbox)).await {
                End::Moved(other) => opened = Some(*other),
                // A manager closes the session when it has received the goodbye. After any other
                // end the goodbye is repeated.
                End::Over(error) if *self.stop.borrow() && error == closed() => return,
                End::Over(error) => {
                    self.sessions.send_modify(|sessions| sessions.open = false);
                    self.record_failure(manager, &error);
                    attempts = self.attempts();
                    let delay = attempts.delay(heartbeats.spare(), fastrand::f64());
                    let pause = if error.code == Code::FailedPrecondition {
                        REFUSAL_PAUSE
                    } else {
                        attempts.pause(0.0)
                    };
                    sleep(pause + delay).await;
                }
            }
        }
    }

    fn attempts(&self) -> Attempts {
        Attempts::new(self.sessions.borrow().reconnect_window)
    }

    /// Opens a session with the first manager that responds. The one of the `last` session is tried
    /// last, because it may be gone.
    async fn open(
        &self,
        last: Option<SocketAddr>,
        attempts: &mut Attempts,
        inbox: &Inbox,
    ) -> Option<Opened> {
        let (limit, tolerance) = (attempts.timeout(), attempts.tolerance());
        let known = self.managers.borrow().clone();
        let mut managers: Vec<SocketAddr> = known.iter().map(|manager| manager.addr).collect();
        managers.sort_by_key(|manager| Some(*manager) == last);
        if managers.is_empty() {
            warn!("no manager is known: `swarm leave` and join again");
        }
        while !managers.is_empty() {
            let connected =
                DispatcherClient::connect_busy(&managers, &self.identity, tolerance).await;
            let (manager, client) = match connected {
                Ok(connected) => connected,
                Err(error) => {
                    self.record_failure(managers[0], &error);
                    break;
                }
            };
            let hello = Hello {
                resume: inbox.resume(),
                ..self.hello()
            };
            match timeout(limit, client.open(hello)).await {
                Ok(Ok((welcome, sender, receiver))) => {
                    return Some(Opened {
                        manager,
                        welcome,
                        sender,
                        receiver: receiver.filtered(self.filter),
                    });
                }
                Ok(Err(error)) if error.reason == Some(Reason::DuplicateNode) => {
                    self.sessions
                        .send_modify(|it| it.duplicate = Some(error.message));
                    let _has_left = self.roles.send(DesiredRole::Duplicate);
                    // Another attempt would succeed while the other machine reboots.
                    return pending().await;
                }
                Ok(Err(error)) => self.record_failure(manager, &error),
                Err(_elapsed) => {
                    let text = "the manager did not open a session in time";
                    let timed_out = ControlError::new(Code::DeadlineExceeded, text);
                    self.record_failure(manager, &timed_out);
                }
            }
            managers.retain(|other| *other != manager);
        }
        None
    }

    /// Logs and records why there is no session with a manager.
    fn record_failure(&self, manager: SocketAddr, error: &ControlError) {
        let last_error = format!("{manager}: {error}");
        // An outage would otherwise fill the journal with a line a second.
        if self.sessions.borrow().last_error == last_error {
            debug!(%manager, %error, "no session");
        } else {
            warn!(%manager, %error, "no session");
        }
        self.sessions.send_modify(|sessions| {
            if !sessions.open {
                sessions.last_error = last_error;
                let is_taken = error.reason == Some(Reason::AddressTaken);
                sessions.taken_address = is_taken.then(|| error.clone());
            }
        });
        if is_removal(error) && self.roles.send(DesiredRole::Removed).is_err() {
            warn!("cannot report the node's removal: the membership has ended");
        }
    }

    /// The hello, with the current state of our certificate and of the host's ports.
    fn hello(&self) -> Hello {
        let mut hello = self.hello.clone();
        let description = &mut hello.description;
        description.tls = self.facts.borrow().clone();
        description.ejections.clone_from(&self.ejections.borrow());
        description.findings.clone_from(&self.findings.borrow());
        description.set_conditions(self.warnings.borrow().clone());
        description.held_ports.clone_from(&self.held_ports.borrow());
        description
            .tunnel_keys
            .clone_from(&self.tunnel_keys.borrow());
        description.announcements = self.announcements.borrow().clone();
        description.addresses.clone_from(&self.addresses.borrow());
        (description.engine_labels).extend(self.engine_labels.borrow().clone());
        description.plugins.clone_from(&self.plugins.borrow());
        (description.devices.missing).clone_from(&self.missing_devices.borrow());
        description.shutting_down = *self.shutting_down.borrow();
        hello
    }

    /// Puts this manager at the head of the list, so that it is tried first the next time.
    fn prefer(&self, manager: SocketAddr) {
        self.managers.send_if_modified(|known| {
            let position = known.iter().position(|other| other.addr == manager);
            if let Some(index) = position {
                known.swap(0, index);
            }
            position.is_some_and(|index| index > 0)
        });
    }

    /// Serves a session until it ends, or until another one is open because the heartbeats have
    /// timed out.
    async fn serve(&self, opened: Opened, heartbeats: &Heartbeats, inbox: &Inbox) -> End {
        let Opened {
            manager,
            welcome,
            sender,
            mut receiver,
        } = opened;
        let (reports, outbox) = Outbox::new();
        let receive = async {
            if let Err(error) = receiver.check_leader().await {
                return error;
            }
            info!(%manager, session = welcome.session_id, "session opened");
            self.note_opened(manager);

            // Before the first delta, or the worker would acknowledge that to the last session.
            if self.worker.send(WorkerCommand::Connected(reports)).is_err() {
                return closed();
            }
            self.receive(receiver, heartbeats, inbox).await
        };
        tokio::select! {
            error = self.send(&sender, outbox, heartbeats) => End::Over(error),
            error = receive => End::Over(error),
            other = self.fail_over(manager, heartbeats, inbox) => End::Moved(Box::new(other)),
        }
    }

    fn note_opened(&self, manager: SocketAddr) {
        self.prefer(manager);
        self.sessions.send_modify(|sessions| {
            sessions.opened += 1;
            sessions.open = true;
            sessions.last_error.clear();
            sessions.taken_address = None;
        });
    }

    /// Opens another session once the manager stops acknowledging heartbeats. The present one
    /// continues meanwhile, and stays if the manager responds after all.
    async fn fail_over(
        &self,
        manager: SocketAddr,
        heartbeats: &Heartbeats,
        inbox: &Inbox,
    ) -> Opened {
        loop {
            heartbeats.until_timed_out().await;
            warn!(%manager, "heartbeat timeout; trying other managers");
            tokio::select! {
                other = self.replace(manager, heartbeats.spare(), inbox) => return other,
                () = heartbeats.until_acked() => {
                    info!(%manager, "the manager acknowledges heartbeats again");
                }
            }
        }
    }

    /// Tries until there is another session than the one with `manager`, which is still open.
    async fn replace(&self, manager: SocketAddr, spare: Duration, inbox: &Inbox) -> Opened {
        let mut attempts = self.attempts();
        sleep(attempts.delay(spare, fastrand::f64())).await;
        loop {
            let pause = inbox.pause();
            if let Some(other) = self.open(Some(manager), &mut attempts, inbox).await {
                pause.discard();
                return other;
            }
            drop(pause);
            sleep(attempts.pause(fastrand::f64())).await;
        }
    }

    /// Sends heartbeats, the worker's reports and facts about the host until the session ends.
    async fn send(
        &self,
        sender: &SessionSender,
        mut outbox: Outbox,
        heartbeats: &Heartbeats,
    ) -> ControlError {
        let (mut facts, mut warnings) = (self.facts.clone(), self.warnings.clone());
        let mut held_ports = self.held_ports.clone();
        held_ports.mark_unchanged();
        let (mut tunnel_keys, mut ejections) = (self.tunnel_keys.clone(), self.ejections.clone());
        let (mut announcements, mut addresses) =
            (self.announcements.clone(), self.addresses.clone());
        let (mut shutting_down, mut stop) = (self.shutting_down.clone(), self.stop.clone());
        let (mut plugins, mut findings) = (self.plugins.clone(), self.findings.clone());
        plugins.mark_unchanged();
        let mut engine_labels = self.engine_labels.clone();
        let mut missing_devices = self.missing_devices.clone();
        missing_devices.mark_unchanged();
        let mut redirected = self.redirected.clone();
        redirected.mark_unchanged();
        facts.mark_changed(); // the certificate may have changed since the hello, and the ports as well
        loop {
            let event = tokio::select! {
                biased; // the last reports go before the goodbye
                Ok(()) = redirected.changed() => {
                    return ControlError::new(Code::Unavailable, "other managers were named");
                }
                () = heartbeats.beat() => AgentEvent::Heartbeat,
                Ok(()) = facts.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = held_ports.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = warnings.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = ejections.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = findings.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = tunnel_keys.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = announcements.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = addresses.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = engine_labels.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = plugins.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = missing_devices.changed() => AgentEvent::Description(self.hello().description),
                Ok(()) = shutting_down.changed() => AgentEvent::Description(self.hello().description),
                Some(report) = outbox.next() => report,
                // Without it, the managers would wait for the node, and send connections to its
                // tasks. An agent that only ends drops the sender, and the node stays a member.
                Ok(()) = async { stop.wait_for(|stop| *stop).await.map(drop) } => AgentEvent::Goodbye,
            };
            if let Err(error) = sender.send(&event).await {
                return error;
            }
            if event == AgentEvent::Goodbye {
                return pending().await; // the manager ends the session
            }
        }
    }

    /// Takes the manager's messages until the session ends.
    async fn receive(
        &self,
        mut receiver: SessionReceiver,
        heartbeats: &Heartbeats,
        inbox: &Inbox,
    ) -> ControlError {
        let mut is_first = true;
        let (mut clocks, began) = (ClockMonitor::default(), Instant::now());
        loop {
            match receiver.next().await {
                Ok(Some(ManagerEvent::HeartbeatChanged(period))) => heartbeats.set_period(period),
                Ok(Some(ManagerEvent::HeartbeatAcked)) => {
                    heartbeats.acked();
                    let own = swarm_proto::now();
                    let sample = ClockSkew::between(own, receiver.leader_clock().unwrap_or(own));
                    let skew = clocks.observe(sample, began.elapsed());
                    self.sessions
                        .send_if_modified(|it| std::mem::replace(&mut it.clock_skew, skew) != skew);
                }
                Ok(Some(ManagerEvent::Assignments(delta))) => {
                    let (index, changes) =
                        (delta.index, delta.upserts.len() + delta.removals.len());
                    if delta.snapshot {
                        info!(index, count = changes, "got all assignments");
                    } else if is_first {
                        info!(index, changes, "resumed the assignments");
                    }
                    is_first = false;
                    inbox.deliver(delta, receiver.digest());
                }
                Ok(Some(event)) => self.deliver(event),
                Ok(None) => return closed(),
                Err(error) => return error,
            }
        }
    }

    fn deliver(&self, event: ManagerEvent) {
        match event {
            ManagerEvent::Managers(managers) => {
                let (leaders, others): (Vec<_>, Vec<_>) =
                    managers.into_iter().partition(|manager| manager.leader);
                let known: Vec<KnownManager> = leaders
                    .into_iter()
                    .chain(others)
                    .map(|manager| KnownManager {
                        node_id: manager.node_id,
                        addr: manager.addr,
                    })
                    .collect();
                if !known.is_empty() {
                    self.managers.send_replace(known);
                }
            }
            // `receive` handles them.
            ManagerEvent::Assignments(_)
            | ManagerEvent::HeartbeatChanged(_)
            | ManagerEvent::HeartbeatAcked => {}
            ManagerEvent::ReconnectWindow(window) => {
                self.sessions.send_modify(|it| it.reconnect_window = window);
            }
            ManagerEvent::DataPathPort(port) => {
                self.sessions
                    .send_modify(|it| it.data_path_port = Some(port));
            }
            ManagerEvent::Trust(trust) => {
                self.trust.send_replace(Some(trust));
            }
            ManagerEvent::NodeChanged { role, .. } => {
                if self.roles.send(DesiredRole::Role(role)).is_err() {
                    warn!("ignoring a role change: the membership has ended");
                }
            }
        }
    }
}

/// An open session.
#[derive(Debug)]
struct Opened {
    manager: SocketAddr,
    welcome: Welcome,
    sender: SessionSender,
    receiver: SessionReceiver,
}

/// How the service of a session ended.
enum End {
    /// The session ended for this reason.
    Over(ControlError),
    /// Another session replaces it.
    Moved(Box<Opened>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_is_recognised_by_its_reason_not_by_its_text() {
        let denied = |text: &str| ControlError::new(Code::PermissionDenied, text);
        let words = denied("node n1 was removed from the swarm");
        for (error, removed) in [
            (words.clone(), false),
            (words.because(Reason::NotMember), true),
            (denied("anything").because(Reason::NotMember), true),
            (ControlError::no_leader(), false),
            (closed(), false),
        ] {
            assert_eq!(is_removal(&error), removed, "{error:?}");
        }
    }
}
