//! The dispatcher service: sessions of agents with the leader. A session sends assignments as
//! deltas, after a snapshot unless it resumes, and receives reports. It ends when the node is
//! removed, the leader changes or a new session of the node replaces it.

mod duplicates;
mod rounds;
mod session;

use std::{pin::Pin, sync::Arc, time::Duration};

use futures::Stream;
use swarm_manager_core::leader::SessionId;
use swarm_manager_replica::drive::{Event, Registration};
use swarm_model::{
    assignments::{AttachRequest, Resume},
    error::{Code, ControlError, Reason},
    floor,
    id::{NodeId, Random as _},
};
use swarm_proto::{
    Wire,
    client::session::{ATTACH_WAIT, AgentEvent, Hello, Welcome},
    wire::{self, dispatcher_server::Dispatcher},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::session::{Session, heartbeat_times};
pub(crate) use self::{duplicates::Duplicates, rounds::Rounds};
use super::{caller, malformed, network_plugins, refuse};
use crate::{
    clock::SystemRandom,
    daemon::{Manager, Running},
};

/// Number of messages that may wait for a slow agent.
const QUEUE: usize = 64;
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

    async fn report_duplicate(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<wire::Empty>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let caller = caller::of_request(&request)?;
        running
            .duplicates
            .note(caller.node().map_err(refuse)?, caller.addr);
        Ok(Response::new(wire::Empty {}))
    }

    async fn attach(
        &self,
        request: Request<wire::AttachRequest>,
    ) -> Result<Response<wire::AttachedContainer>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let caller = caller::of_request(&request)?;
        let node = caller.node().map_err(refuse)?.clone();
        let request = AttachRequest::from_wire(request.into_inner()).map_err(malformed)?;
        let container = request.container.clone();
        // A request that changes nothing is not committed, so a deposed leader could grant it.
        running.raft.linearize().await.map_err(refuse)?;
        check_not_refused(&running, &node).map_err(refuse)?;
        let attached = network_plugins::attach(&running, node.clone(), request).await;
        attached.map_err(refuse)?;
        let (attached, index) = {
            let store = running.raft.store().read();
            let mut all = store.node(&node).into_iter().flat_map(|it| &it.containers);
            let attached = all.find(|it| it.id == container).cloned();
            (attached.unwrap_or_default(), store.index())
        };
        let networks = attached.attachments.iter().map(|it| it.network.clone());
        let programmed = running.drive.until_programmed(networks.collect(), index);
        if tokio::time::timeout(ATTACH_WAIT, programmed).await.is_err() {
            tracing::warn!(%node, container, "not all nodes have acknowledged a standalone container in time; its first packets may be lost");
        }
        Ok(Response::new(attached.to_wire()))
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
        let admission = running.rounds.admit().await;
        // A partitioned manager may believe that it still leads. Its state is older than what the
        // agent has already.
        running.raft.linearize().await.map_err(refuse)?;
        let session = new_session();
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
            .inspect_err(|error| {
                if error.reason == Some(Reason::DuplicateNode) {
                    running.duplicates.note(&node, caller.addr);
                }
            })
            .map_err(refuse)?;
        tracing::info!(%node, "agent session opened");
        let (sender, receiver) = mpsc::channel(QUEUE);
        let welcome = Welcome {
            node_id: node,
            session_id: session.0,
            heartbeat_interval: heartbeat_times(&running).interval,
            acks_heartbeats: true,
        };
        let session = Session::new(running, &welcome, hello.resume, sender);
        tokio::spawn(session.run(welcome, incoming, admission));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

/// Repeats the refusal of a node whose release is too old for a session.
fn check_not_refused(running: &Running, node: &NodeId) -> Result<(), ControlError> {
    let store = running.raft.store().read();
    match store.node(node).filter(|node| floor::is_refused(node)) {
        Some(node) => Err(ControlError::new(Code::Unavailable, &node.status.message)),
        None => Ok(()),
    }
}

async fn first_message(incoming: &mut Streaming<wire::AgentMessage>) -> Result<Hello, Status> {
    let mut first = tokio::time::timeout(HELLO_TIMEOUT, incoming.message())
        .await
        .map_err(|_| Status::deadline_exceeded("the agent sent no hello in time"))??
        .ok_or_else(|| Status::invalid_argument("the agent sent nothing"))?;
    if let Some(wire::agent_message::Kind::Hello(hello)) = &mut first.kind {
        // An agent of a later release may name unknown kinds of assignments. It gets a snapshot.
        let is_unknown = |resume: &mut wire::Resume| Resume::from_wire(resume.clone()).is_err();
        hello.resume.take_if(is_unknown);
    }
    match AgentEvent::from_wire(first).map_err(malformed)? {
        AgentEvent::Hello(hello) => Ok(hello),
        AgentEvent::Heartbeat
        | AgentEvent::TaskStatuses(_)
        | AgentEvent::Programmed(_)
        | AgentEvent::Description(_)
        | AgentEvent::Volume(_)
        | AgentEvent::Activities(_)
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
