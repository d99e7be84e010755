//! An open session of an agent: sends it what changes in the store, and passes its reports on to
//! the leader's loop.

use std::{collections::BTreeMap, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use swarm_manager_core::{
    ca::trust_bundle,
    dispatch::{Cursor, HeartbeatTimes, Progress},
    leader::{Left, SessionId},
};
use swarm_manager_replica::drive::{DriveHandle, Event};
use swarm_model::{
    assignments::{Delta, Resume},
    ca::issuer,
    error::{Code, ControlError, Reason},
    id::NodeId,
    types::{Availability, CertificateIssuer, Role},
};
use swarm_proto::{
    Wire,
    client::session::{AgentEvent, ManagerInfo, Trust, Welcome, split_delta},
    tls, wire,
};
use tokio::{
    sync::{
        OwnedSemaphorePermit,
        mpsc::{self, error::SendTimeoutError},
    },
    task::JoinHandle,
};
use tonic::{Status, Streaming};

use crate::daemon::{Running, api::refuse};

/// How long a full queue may take to accept the reason why the session ends.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(15);
/// How long a full queue may take to accept another message. After that the session is closed, and
/// the agent reconnects.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn heartbeat_times(running: &Running) -> HeartbeatTimes {
    HeartbeatTimes::of(&running.raft.store().read())
}

/// The messages that the agent got last.
#[derive(Debug, Default)]
struct Sent {
    /// Store index that the assignments reflect; `None` before the first message.
    index: Option<u64>,
    cursor: Cursor<Bytes>,
    progress: Progress,
    managers: Vec<ManagerInfo>,
    /// Role, availability, and the node's number as a member of Raft.
    desired: Option<(Role, Availability, Option<u64>)>,
    heartbeat: Duration,
    reconnect_window: Option<Duration>,
    trust: Option<Trust>,
    data_path_port: Option<u16>,
}

/// What an agent does not know yet.
struct Update {
    /// Index of the store that this reflects.
    index: u64,
    settings: Option<Settings>,
    /// See [`Sent::desired`].
    desired: (Role, Availability, Option<u64>),
    /// With its digest.
    delta: Option<(Delta<Bytes>, Option<u64>)>,
}

/// What is the same for all agents.
struct Settings {
    managers: Vec<ManagerInfo>,
    trust: Option<Trust>,
    data_path_port: Option<u16>,
}

pub(super) struct Session {
    running: Arc<Running>,
    node: NodeId,
    id: SessionId,
    sender: mpsc::Sender<Result<wire::ManagerMessage, Status>>,
    /// The last heartbeat, until the leader's loop has counted it. The loop may have to wait for
    /// the disk.
    heartbeat: Option<JoinHandle<bool>>,
    sent: Sent,
}

/// Why a session is over.
enum End {
    /// The agent closed the session, or its stream ended.
    Agent(Left),
    /// The manager closes the session and sends this reason.
    Manager(ControlError),
}

impl Session {
    pub(super) fn new(
        running: Arc<Running>,
        welcome: &Welcome,
        resume: Option<Resume>,
        sender: mpsc::Sender<Result<wire::ManagerMessage, Status>>,
    ) -> Self {
        Self {
            running,
            node: welcome.node_id.clone(),
            id: SessionId(welcome.session_id.clone()),
            sender,
            heartbeat: None,
            sent: Sent {
                cursor: Cursor::new(resume),
                heartbeat: welcome.heartbeat_interval,
                ..Sent::default()
            },
        }
    }

    pub(super) async fn run(
        mut self,
        welcome: Welcome,
        mut incoming: Streaming<wire::AgentMessage>,
        admission: Option<OwnedSemaphorePermit>,
    ) {
        let end = match self.serve(welcome, &mut incoming, admission).await {
            Ok(never) => match never {},
            Err(end) => end,
        };
        let why = match end {
            End::Agent(why) => why,
            End::Manager(error) => {
                tracing::info!(node = %self.node, %error, "closing an agent session");
                let sent = self
                    .sender
                    .send_timeout(Err(refuse(error)), CLOSE_TIMEOUT)
                    .await;
                if sent.is_err() {
                    tracing::debug!(node = %self.node, "cannot send the agent the reason why its session ends");
                }
                Left::Closed
            }
        };
        let closed = Event::Closed {
            node: self.node.clone(),
            session: self.id.clone(),
            why,
        };
        if let Err(error) = self.running.drive.send(closed).await {
            tracing::debug!(node = %self.node, %error, "cannot record the end of a session");
        }
    }

    async fn serve(
        &mut self,
        welcome: Welcome,
        incoming: &mut Streaming<wire::AgentMessage>,
        admission: Option<OwnedSemaphorePermit>,
    ) -> Result<std::convert::Infallible, End> {
        let welcome = wire::manager_message::Kind::Welcome(welcome.to_wire());
        self.send(welcome).await?;
        let mut ended = pin!(until_ended(Arc::clone(&self.running)));
        let awaited = self.running.drive.awaited();
        let mut turns = self.running.rounds.join(self.node.clone(), self.id.clone());
        let first = self.collect()?;
        drop(admission); // an agent that does not read must not keep others out
        self.send_update(first).await?;
        loop {
            let wanted = *awaited.borrow();
            self.report_programmed(wanted).await?;
            tokio::select! {
                message = incoming.message() => self.receive(message).await?,
                is_current = counted(&mut self.heartbeat) => {
                    self.heartbeat = None;
                    if !is_current {
                        return Err(replaced());
                    }
                }
                turn = turns.next() => {
                    let update = self.collect()?;
                    drop(turn);
                    self.send_update(update).await?;
                }
                end = &mut ended => return Err(end),
            }
        }
    }

    /// Sends the agent everything that has changed for it since the last message.
    async fn send_update(&mut self, update: Update) -> Result<(), End> {
        if let Some(settings) = update.settings {
            self.send_settings(settings).await?;
        }
        if self.sent.desired != Some(update.desired) {
            let message = wire::NodeChanged {
                role: update.desired.0.to_wire(),
                availability: update.desired.1.to_wire(),
            };
            self.send(wire::manager_message::Kind::NodeChanged(message))
                .await?;
            self.sent.desired = Some(update.desired);
        }
        if let Some((delta, digest)) = update.delta {
            for part in split_delta(delta, digest) {
                self.send_message(part).await?;
            }
            self.sent.progress.sent(update.index);
        } else {
            self.sent.progress.unchanged(update.index);
        }
        self.sent.index = Some(update.index);
        Ok(())
    }

    /// What the agent does not know yet.
    fn collect(&mut self) -> Result<Update, End> {
        let store = self.running.raft.store().read();
        let Some(node) = store.node(&self.node) else {
            let text = format!("node {} was removed from the swarm", self.node);
            let removed = ControlError::new(Code::PermissionDenied, text);
            return Err(End::Manager(removed.because(Reason::NotMember)));
        };
        // A node that was demoted and promoted again is no member of Raft. Its agent learns that
        // from the number, and lets the manager join again.
        let member = node.manager.as_ref().map(|manager| manager.raft_id);
        let desired = (node.role_now(), node.spec.availability, member);
        let mut feed = self.running.rounds.feed();
        let delta = feed.next(&store, &self.node, &mut self.sent.cursor);
        let delta = delta.map(|delta| (delta, feed.digest(&self.sent.cursor)));
        let is_known = |since| !feed.has_new_settings(since);
        let settings = (!self.sent.index.is_some_and(is_known)).then(|| Settings {
            managers: self.running.managers(feed.managers()),
            data_path_port: store.cluster().map(|cluster| cluster.data_path_port),
            trust: store.cluster().map(|cluster| Trust {
                ca_pem: trust_bundle(&cluster.root_ca),
                issuer: issuer(&cluster.root_ca).clone(),
            }),
        });
        Ok(Update {
            index: store.index(),
            settings,
            desired,
            delta,
        })
    }

    /// Sends what is the same for all agents, as far as it is new for this one.
    async fn send_settings(&mut self, settings: Settings) -> Result<(), End> {
        let Settings {
            managers,
            trust,
            data_path_port,
        } = settings;
        let trust = trust.map(named_issuer).transpose()?;
        if let Some(trust) = trust
            && self.sent.trust.as_ref() != Some(&trust)
        {
            self.send(wire::manager_message::Kind::Trust(trust.to_wire()))
                .await?;
            self.sent.trust = Some(trust);
        }
        if self.sent.managers != managers {
            let message = wire::Managers {
                managers: managers.iter().map(Wire::to_wire).collect(),
            };
            self.send(wire::manager_message::Kind::Managers(message))
                .await?;
            self.sent.managers = managers;
        }
        let times = heartbeat_times(&self.running);
        let (heartbeat, window) = (times.interval, times.reconnect_window);
        if self.sent.heartbeat != heartbeat {
            let message = wire::HeartbeatChanged {
                heartbeat_interval_ns: heartbeat.to_wire(),
            };
            self.send(wire::manager_message::Kind::HeartbeatChanged(message))
                .await?;
            self.sent.heartbeat = heartbeat;
        }
        if self.sent.reconnect_window != Some(window) {
            let message = wire::manager_message::Kind::ReconnectWindowNs(window.to_wire());
            self.send(message).await?;
            self.sent.reconnect_window = Some(window);
        }
        if let Some(port) = data_path_port.filter(|port| self.sent.data_path_port != Some(*port)) {
            self.send(wire::manager_message::Kind::DataPathPort(port.to_wire()))
                .await?;
            self.sent.data_path_port = data_path_port;
        }
        Ok(())
    }

    /// Reports to the leader which state of the store the node's kernel reflects, if the leader
    /// waits for it.
    async fn report_programmed(&mut self, awaited: u64) -> Result<(), End> {
        let Some(index) = self.sent.progress.take_update(awaited) else {
            return Ok(());
        };
        let node = self.node.clone();
        let event = Event::Programmed { node, index };
        self.running.drive.send(event).await.map_err(End::Manager)
    }

    /// Handles a message of the agent.
    async fn receive(
        &mut self,
        message: Result<Option<wire::AgentMessage>, Status>,
    ) -> Result<(), End> {
        let Ok(Some(message)) = message else {
            return Err(End::Agent(Left::Closed));
        };
        if message.kind.is_none() {
            return Ok(()); // of a kind that a later release added
        }
        let event = AgentEvent::from_wire(message)
            .map_err(|error| End::Manager(swarm_proto::status::malformed(&error)))?;
        let (drive, node): (&DriveHandle, NodeId) = (&self.running.drive, self.node.clone());
        let event = match event {
            AgentEvent::Heartbeat => return self.ack_heartbeat().await,
            AgentEvent::TaskStatuses(reports) => Event::Statuses { node, reports },
            AgentEvent::Programmed(index) => {
                self.sent.progress.acknowledged(index);
                return Ok(());
            }
            AgentEvent::Description(description) => Event::Description {
                node,
                description: Box::new(description),
            },
            AgentEvent::Volume(report) => Event::Volume { node, report },
            AgentEvent::Activities(reports) => Event::Activities { node, reports },
            AgentEvent::Goodbye => return Err(End::Agent(Left::ForGood)),
            AgentEvent::Hello(_) => {
                let text = "a session has one hello";
                return Err(End::Manager(ControlError::new(Code::InvalidArgument, text)));
            }
        };
        drive.send(event).await.map_err(End::Manager)
    }

    /// Acknowledges a heartbeat at once, so that the agent does not take a leader with a slow disk
    /// for lost.
    async fn ack_heartbeat(&mut self) -> Result<(), End> {
        let ack = wire::HeartbeatAck {
            now_ns: Some(crate::clock::now().0),
        };
        self.send(wire::manager_message::Kind::HeartbeatAck(ack))
            .await?;

        if self.heartbeat.is_none() {
            let (drive, node) = (self.running.drive.clone(), self.node.clone());
            let session = self.id.clone();
            let counted = async move { drive.heartbeat(node, session).await };
            self.heartbeat = Some(tokio::spawn(counted));
        }
        Ok(())
    }

    async fn send(&self, kind: wire::manager_message::Kind) -> Result<(), End> {
        self.send_message(wire::ManagerMessage { kind: Some(kind) })
            .await
    }

    async fn send_message(&self, message: wire::ManagerMessage) -> Result<(), End> {
        match self.sender.send_timeout(Ok(message), SEND_TIMEOUT).await {
            Ok(()) => Ok(()),
            Err(SendTimeoutError::Closed(_)) => Err(End::Agent(Left::Closed)),
            Err(SendTimeoutError::Timeout(_)) => {
                let text = "timeout sending to the agent: it does not read its session";
                Err(End::Manager(ControlError::new(
                    Code::DeadlineExceeded,
                    text,
                )))
            }
        }
    }
}

/// The issuer that the node's certificate must have. A state that an older version stored does not
/// contain it; then it is read from the root certificate. Without an issuer the node would renew
/// its certificate again and again.
fn named_issuer(trust: Trust) -> Result<Trust, End> {
    if trust.issuer != CertificateIssuer::default() {
        return Ok(trust);
    }
    let unreadable = |error: tls::TlsError| {
        let text = format!("the root certificate cannot be read: {error}");
        End::Manager(ControlError::new(Code::FailedPrecondition, text))
    };
    let issuer = tls::root_issuer(&trust.ca_pem).map_err(unreadable)?;
    Ok(Trust { issuer, ..trust })
}

/// Returns when this manager no longer leads, or stops.
async fn until_ended(running: Arc<Running>) -> End {
    let mut leading = running.drive.leading();
    let deposed = async { leading.wait_for(|leads| !leads).await.is_ok() };
    if running.stop.run_until_cancelled(deposed).await != Some(true) {
        return stopping();
    }
    let text = "this manager no longer leads";
    End::Manager(ControlError::new(Code::Unavailable, text))
}

/// Whether the session was the current one when the leader counted its heartbeat.
async fn counted(heartbeat: &mut Option<JoinHandle<bool>>) -> bool {
    match heartbeat {
        Some(heartbeat) => heartbeat.await.unwrap_or(false),
        None => std::future::pending().await,
    }
}

fn replaced() -> End {
    let text = "another session of this node replaced this one, or the leader changed";
    End::Manager(ControlError::new(Code::Aborted, text))
}

fn stopping() -> End {
    End::Manager(ControlError::new(
        Code::Unavailable,
        "the manager is stopping",
    ))
}

impl Running {
    /// The addresses of the managers.
    fn managers(&self, known: &BTreeMap<NodeId, SocketAddr>) -> Vec<ManagerInfo> {
        let this = self.node_id();
        let managers = known.iter().map(|(node, addr)| ManagerInfo {
            node_id: node.clone(),
            addr: *addr,
            leader: *node == this, // only the leader has sessions
        });
        managers.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::new_root;

    #[test]
    fn the_issuer_is_sent_also_if_the_state_does_not_name_it() {
        let root = new_root().unwrap().cert_pem;
        let expected = tls::root_issuer(&root).unwrap();
        for issuer in [CertificateIssuer::default(), expected.clone()] {
            let trust = Trust {
                ca_pem: root.clone(),
                issuer,
            };
            let sent = named_issuer(trust).map(|trust| trust.issuer);
            assert!(sent.is_ok_and(|issuer| issuer == expected));
        }
    }
}
