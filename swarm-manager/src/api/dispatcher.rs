//! The dispatcher service: sessions of agents with the leader. A session sends assignments as a snapshot and deltas, and
//! receives reports. It ends when the node is removed, the leader changes or a new session of the node replaces it.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures::Stream;
use swarm_core::{
    ca::{issuer, trust_bundle},
    control::{Code, ControlError, Reason},
    dispatch::{Cursor, Delta, Progress},
    id::{NodeId, Random as _},
    leader::{HeartbeatTimes, Left, SessionId},
    level,
    model::{Availability, CertificateIssuer, Role},
};
use swarm_manager_replica::drive::{DriveHandle, Event, Registration};
use swarm_proto::{
    Wire,
    client::session::{AgentEvent, Hello, ManagerInfo, Trust, Welcome, split_delta},
    tls,
    wire::{self, dispatcher_server::Dispatcher},
};
use tokio::{
    sync::{
        mpsc::{self, error::SendTimeoutError},
        watch,
    },
    task::JoinHandle,
    time::{Instant, sleep_until},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{caller, malformed, refuse};
use crate::{
    clock::SystemRandom,
    daemon::{Manager, Running},
};

/// After a look at the store, a session rests so long for each node of the swarm, and sends the changes of that time together. A message takes the
/// leader a third of this time, so the sessions leave it time for its decisions however many they are.
const REST_PER_NODE: Duration = Duration::from_micros(200);
/// How long a full queue may take to accept the reason why the session ends.
const LAST_WORDS: Duration = Duration::from_millis(15);
/// Number of messages that may wait for a slow agent.
const QUEUE: usize = 64;
/// How long a full queue may take to accept another message. After that the session is closed, and the agent reconnects for a
/// snapshot.
const SEND_PATIENCE: Duration = Duration::from_secs(10);
/// How long an agent may take to send its first message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The dispatcher service.
#[derive(Clone, Debug)]
pub(crate) struct DispatcherApi {
    manager: Arc<Manager>,
}

impl DispatcherApi {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self { manager }
    }
}

type Outgoing = Pin<Box<dyn Stream<Item = Result<wire::ManagerMessage, Status>> + Send>>;

#[tonic::async_trait]
impl Dispatcher for DispatcherApi {
    type SessionStream = Outgoing;

    async fn starting(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<wire::Empty>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::of_request(&request)?
            .node()
            .map_err(refuse)?
            .clone();
        running
            .drive
            .send(Event::Starting(node))
            .await
            .map_err(refuse)?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn session(
        &self,
        request: Request<Streaming<wire::AgentMessage>>,
    ) -> Result<Response<Outgoing>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let caller = caller::of_request(&request)?;
        let node = caller.node().map_err(refuse)?.clone();
        let mut incoming = request.into_inner();
        let hello = first_message(&mut incoming).await?;
        // A partitioned manager may believe that it still leads. Its state is older than what the agent has already.
        running.raft.linearize().await.map_err(refuse)?;
        let session = new_session();
        // An agent of the first release ends its session when it gets a message that it does not know.
        let answers_heartbeats = hello.description.feature_level > level::FIRST;
        running
            .drive
            .register(|reply| Registration {
                node: node.clone(),
                session: session.clone(),
                description: hello.description,
                addr: caller.addr,
                data_path_addr: hello.data_path_addr.or(caller.addr),
                relay: caller.via.clone(),
                reply,
            })
            .await
            .map_err(refuse)?;
        tracing::info!(%node, "session of an agent begins");
        let (sender, receiver) = mpsc::channel(QUEUE);
        let welcome = Welcome {
            node_id: node,
            session_id: session.0,
            heartbeat_interval: heartbeat_interval(&running),
            answers_heartbeats,
        };
        let session = Session::new(running, &welcome, sender);
        tokio::spawn(session.run(welcome, incoming));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

async fn first_message(incoming: &mut Streaming<wire::AgentMessage>) -> Result<Hello, Status> {
    let first = tokio::time::timeout(HELLO_TIMEOUT, incoming.message())
        .await
        .map_err(|_| Status::deadline_exceeded("the agent did not introduce itself"))??
        .ok_or_else(|| Status::invalid_argument("the agent sent nothing"))?;
    match AgentEvent::from_wire(first).map_err(malformed)? {
        AgentEvent::Hello(hello) => Ok(hello),
        AgentEvent::Heartbeat
        | AgentEvent::TaskStatuses(_)
        | AgentEvent::Programmed(_)
        | AgentEvent::Description(_)
        | AgentEvent::Goodbye => Err(Status::invalid_argument(
            "the first message of a session must be a hello",
        )),
    }
}

fn new_session() -> SessionId {
    let mut bytes = [0; 16];
    SystemRandom.fill(&mut bytes);
    SessionId(hex::encode(bytes))
}

fn heartbeat_interval(running: &Running) -> Duration {
    let store = running.raft.store().read();
    let spec = store.cluster().map(|cluster| cluster.spec.clone());
    HeartbeatTimes::new(&spec.unwrap_or_default()).interval
}

/// The messages that the agent got last.
#[derive(Debug, Default)]
struct Sent {
    /// Store index that the assignments reflect; `None` before the first message.
    index: Option<u64>,
    cursor: Cursor<Bytes>,
    progress: Progress,
    managers: Vec<ManagerInfo>,
    /// The last part is the node's number as a member of Raft.
    wishes: Option<(Role, Availability, Option<u64>)>,
    heartbeat: Duration,
    trust: Option<Trust>,
}

/// What an agent does not know yet.
struct News {
    /// Index of the store that this reflects.
    index: u64,
    /// The size of the swarm.
    nodes: u32,
    settings: Option<Settings>,
    /// See [`Sent::wishes`].
    wishes: (Role, Availability, Option<u64>),
    delta: Option<Delta<Bytes>>,
}

/// What is the same for all agents.
struct Settings {
    managers: Vec<ManagerInfo>,
    trust: Option<Trust>,
}

struct Session {
    running: Arc<Running>,
    applied: watch::Receiver<u64>,
    node: NodeId,
    id: SessionId,
    sender: mpsc::Sender<Result<wire::ManagerMessage, Status>>,
    /// The last heartbeat, until the leader's loop has counted it. The loop may have to wait for the disk.
    heartbeat: Option<JoinHandle<bool>>,
    answers_heartbeats: bool,
    sent: Sent,
}

/// Why a session is over.
enum Over {
    /// The agent closed the session, or its stream ended.
    Agent(Left),
    /// The manager closes the session and sends this reason.
    Us(ControlError),
}

impl Session {
    fn new(
        running: Arc<Running>,
        welcome: &Welcome,
        sender: mpsc::Sender<Result<wire::ManagerMessage, Status>>,
    ) -> Self {
        Self {
            applied: running.raft.store().watch(),
            running,
            node: welcome.node_id.clone(),
            id: SessionId(welcome.session_id.clone()),
            sender,
            heartbeat: None,
            answers_heartbeats: welcome.answers_heartbeats,
            sent: Sent {
                heartbeat: welcome.heartbeat_interval,
                ..Sent::default()
            },
        }
    }

    async fn run(mut self, welcome: Welcome, mut incoming: Streaming<wire::AgentMessage>) {
        let over = match self.serve(welcome, &mut incoming).await {
            Ok(never) => match never {},
            Err(over) => over,
        };
        let why = match over {
            Over::Agent(why) => why,
            Over::Us(error) => {
                tracing::info!(node = %self.node, %error, "session of an agent is ended");
                let told = self
                    .sender
                    .send_timeout(Err(refuse(error)), LAST_WORDS)
                    .await;
                if told.is_err() {
                    tracing::debug!(node = %self.node, "the agent was not told why");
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
            tracing::debug!(node = %self.node, %error, "end of a session was not recorded");
        }
    }

    async fn serve(
        &mut self,
        welcome: Welcome,
        incoming: &mut Streaming<wire::AgentMessage>,
    ) -> Result<std::convert::Infallible, Over> {
        let welcome = wire::manager_message::Kind::Welcome(welcome.to_wire());
        self.tell(welcome).await?;
        let mut leading = self.running.drive.leading();
        let stop = self.running.stop.clone();
        let mut awaited = self.running.drive.awaited();
        let mut rested = self.update().await?;
        loop {
            let wanted = *awaited.borrow_and_update();
            self.report_programmed(wanted).await?;
            tokio::select! {
                message = incoming.message() => self.hear(message).await?,
                is_current = counted(&mut self.heartbeat) => {
                    self.heartbeat = None;
                    if !is_current {
                        return Err(replaced());
                    }
                }
                changed = awaited.changed() => changed.map_err(|_| stopping())?,
                changed = changed_after(&mut self.applied, rested) => {
                    changed?;
                    rested = self.update().await?;
                }
                ended = async { leading.wait_for(|leads| !leads).await.map(drop) } => {
                    ended.map_err(|_| stopping())?;
                    let text = "this manager no longer leads";
                    return Err(Over::Us(ControlError::new(Code::Unavailable, text)));
                }
                () = stop.cancelled() => return Err(stopping()),
            }
        }
    }

    /// Sends the agent everything that has changed for it since the last message. Returns when the next look is due at the earliest.
    async fn update(&mut self) -> Result<Instant, Over> {
        let applied = *self.applied.borrow_and_update();
        let news = self.look()?;
        if let Some(settings) = news.settings {
            self.tell_settings(settings).await?;
        }
        if self.sent.wishes != Some(news.wishes) {
            let message = wire::NodeChanged {
                role: news.wishes.0.to_wire(),
                availability: news.wishes.1.to_wire(),
            };
            self.tell(wire::manager_message::Kind::NodeChanged(message))
                .await?;
            self.sent.wishes = Some(news.wishes);
        }
        if let Some(delta) = news.delta {
            for part in split_delta(delta) {
                self.pass(part).await?;
            }
            self.sent.progress.sent(news.index);
        } else {
            self.sent.progress.unchanged(news.index);
        }
        self.sent.index = Some(applied);
        Ok(Instant::now() + REST_PER_NODE * news.nodes)
    }

    /// What the agent does not know yet.
    fn look(&mut self) -> Result<News, Over> {
        let store = self.running.raft.store().read();
        let Some(node) = store.node(&self.node) else {
            let text = format!("node {} was removed from the swarm", self.node);
            let removed = ControlError::new(Code::PermissionDenied, text);
            return Err(Over::Us(removed.because(Reason::NotMember)));
        };
        // A node that was demoted and promoted again is no member of Raft. Its agent learns that from the number, and lets the
        // manager join again.
        let member = node.manager.as_ref().map(|manager| manager.raft_id);
        let wishes = (node.role_now(), node.spec.availability, member);
        let mut feed = self
            .running
            .feed
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let delta = feed.next(&store, &self.node, &mut self.sent.cursor);
        let is_known = |since| !feed.has_new_settings(since);
        let settings = (!self.sent.index.is_some_and(is_known)).then(|| Settings {
            managers: self.running.managers(feed.managers()),
            trust: store.cluster().map(|cluster| Trust {
                ca_pem: trust_bundle(&cluster.root_ca),
                issuer: issuer(&cluster.root_ca).clone(),
            }),
        });
        Ok(News {
            index: store.index(),
            nodes: u32::try_from(store.nodes().len()).unwrap_or(u32::MAX),
            settings,
            wishes,
            delta,
        })
    }

    /// Tells what is the same for all agents, as far as it is new for this one.
    async fn tell_settings(&mut self, settings: Settings) -> Result<(), Over> {
        let Settings { managers, trust } = settings;
        let trust = trust.map(named_issuer).transpose()?;
        if let Some(trust) = trust
            && self.sent.trust.as_ref() != Some(&trust)
        {
            self.tell(wire::manager_message::Kind::Trust(trust.to_wire()))
                .await?;
            self.sent.trust = Some(trust);
        }
        if self.sent.managers != managers {
            let message = wire::Managers {
                managers: managers.iter().map(Wire::to_wire).collect(),
            };
            self.tell(wire::manager_message::Kind::Managers(message))
                .await?;
            self.sent.managers = managers;
        }
        let heartbeat = heartbeat_interval(&self.running);
        if self.sent.heartbeat != heartbeat {
            let message = wire::HeartbeatChanged {
                heartbeat_interval_ns: heartbeat.to_wire(),
            };
            self.tell(wire::manager_message::Kind::HeartbeatChanged(message))
                .await?;
            self.sent.heartbeat = heartbeat;
        }
        Ok(())
    }

    /// Tells the leader which state of the store the node's kernel reflects, if the leader waits for it.
    async fn report_programmed(&mut self, awaited: u64) -> Result<(), Over> {
        let Some(index) = self.sent.progress.news(awaited) else {
            return Ok(());
        };
        let node = self.node.clone();
        let event = Event::Programmed { node, index };
        self.running.drive.send(event).await.map_err(Over::Us)
    }

    /// Handles a message of the agent.
    async fn hear(
        &mut self,
        message: Result<Option<wire::AgentMessage>, Status>,
    ) -> Result<(), Over> {
        let Ok(Some(message)) = message else {
            return Err(Over::Agent(Left::Closed));
        };
        if message.kind.is_none() {
            return Ok(()); // of a kind that a later release added
        }
        let event = AgentEvent::from_wire(message)
            .map_err(|error| Over::Us(swarm_proto::status::malformed(&error)))?;
        let (drive, node): (&DriveHandle, NodeId) = (&self.running.drive, self.node.clone());
        let event = match event {
            AgentEvent::Heartbeat => return self.answer_heartbeat().await,
            AgentEvent::TaskStatuses(reports) => Event::Statuses { node, reports },
            AgentEvent::Programmed(index) => {
                self.sent.progress.acknowledged(index);
                return Ok(());
            }
            AgentEvent::Description(description) => Event::Description {
                node,
                description: Box::new(description),
            },
            AgentEvent::Goodbye => return Err(Over::Agent(Left::ForGood)),
            AgentEvent::Hello(_) => {
                let text = "a session has one hello";
                return Err(Over::Us(ControlError::new(Code::InvalidArgument, text)));
            }
        };
        drive.send(event).await.map_err(Over::Us)
    }

    /// Answers a heartbeat at once, so that the agent does not take a leader with a slow disk for lost.
    async fn answer_heartbeat(&mut self) -> Result<(), Over> {
        if self.answers_heartbeats {
            let answer = wire::HeartbeatAnswer {};
            self.tell(wire::manager_message::Kind::HeartbeatAnswer(answer))
                .await?;
        }
        if self.heartbeat.is_none() {
            let (drive, node) = (self.running.drive.clone(), self.node.clone());
            let session = self.id.clone();
            let counted = async move { drive.heartbeat(node, session).await };
            self.heartbeat = Some(tokio::spawn(counted));
        }
        Ok(())
    }

    async fn tell(&self, kind: wire::manager_message::Kind) -> Result<(), Over> {
        self.pass(wire::ManagerMessage { kind: Some(kind) }).await
    }

    async fn pass(&self, message: wire::ManagerMessage) -> Result<(), Over> {
        match self.sender.send_timeout(Ok(message), SEND_PATIENCE).await {
            Ok(()) => Ok(()),
            Err(SendTimeoutError::Closed(_)) => Err(Over::Agent(Left::Closed)),
            Err(SendTimeoutError::Timeout(_)) => {
                let text = "the agent does not read what it is sent";
                Err(Over::Us(ControlError::new(Code::DeadlineExceeded, text)))
            }
        }
    }
}

/// The issuer that the node's certificate must have. A state that an older version stored does not contain it; then it is read from the
/// root certificate. Without an issuer the node would renew its certificate again and again.
fn named_issuer(trust: Trust) -> Result<Trust, Over> {
    if trust.issuer != CertificateIssuer::default() {
        return Ok(trust);
    }
    let unreadable = |error: tls::TlsError| {
        let text = format!("the root certificate cannot be read: {error}");
        Over::Us(ControlError::new(Code::FailedPrecondition, text))
    };
    let issuer = tls::root_issuer(&trust.ca_pem).map_err(unreadable)?;
    Ok(Trust { issuer, ..trust })
}

/// Returns when the store has changed, but not before a time. Safe to cancel.
async fn changed_after(applied: &mut watch::Receiver<u64>, rested: Instant) -> Result<(), Over> {
    if rested > Instant::now() {
        sleep_until(rested).await;
    }
    applied.changed().await.map_err(|_| stopping())
}

/// Whether the session was the current one when the leader counted its heartbeat.
async fn counted(heartbeat: &mut Option<JoinHandle<bool>>) -> bool {
    match heartbeat {
        Some(heartbeat) => heartbeat.await.unwrap_or(false),
        None => std::future::pending().await,
    }
}

fn replaced() -> Over {
    let text = "another session of this node replaced this one, or the leader changed";
    Over::Us(ControlError::new(Code::Aborted, text))
}

fn stopping() -> Over {
    Over::Us(ControlError::new(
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
    fn the_issuer_is_told_also_if_the_state_does_not_name_it() {
        let root = new_root().unwrap().cert_pem;
        let expected = tls::root_issuer(&root).unwrap();
        for issuer in [CertificateIssuer::default(), expected.clone()] {
            let trust = Trust {
                ca_pem: root.clone(),
                issuer,
            };
            let told = named_issuer(trust).map(|trust| trust.issuer);
            assert!(told.is_ok_and(|issuer| issuer == expected));
        }
    }
}
