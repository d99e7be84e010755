//! The service for calls to agents. The leader relays a call to the node's `Listen` stream, and the
//! node's `Reply` stream back to the caller. It holds only a few messages of each call, so a slow
//! caller slows the agent down.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use prost::Message as _;
use swarm_core::{
    agent_call::CallFailure,
    feature_level,
    id::{NodeId, Random as _},
    model::{Node, NodeState},
};
use swarm_proto::{
    Wire as _,
    client::AGENT_CALL_TIMEOUT,
    wire::{self, agents_server::Agents, reply_upload::Kind},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{agent_stream::until_closed, caller, malformed, refuse};
use crate::{
    clock::SystemRandom,
    daemon::{Manager, Running},
};

/// How long an agent may take to accept a call. It does so before it starts the work.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximal size of a reply. The largest report has about a quarter of it.
const MAX_REPLY_BYTES: usize = 128 * 1024 * 1024;
/// Number of calls that may wait for a slow agent.
const AGENT_QUEUE: usize = 64;
/// Number of parts of a reply that may wait for a slow caller.
const CALLER_QUEUE: usize = 2;

type Outgoing<T> = mpsc::Sender<Result<T, Status>>;

/// The agents that listen to this leader, and the calls that they have not accepted yet.
#[derive(Debug, Default)]
pub(crate) struct Relay(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    agents: BTreeMap<NodeId, Outgoing<wire::IncomingCall>>,
    /// By node and identifier, so that no node can accept the call for another one.
    pending: BTreeMap<(NodeId, u64), oneshot::Sender<Accepted>>,
}

/// The agent's side of an accepted call.
#[derive(Debug)]
struct Accepted {
    upload: Streaming<wire::ReplyUpload>,
    /// Dropping it ends the agent's `Reply`, which cancels its work.
    _open: oneshot::Sender<()>,
}

impl Relay {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a call to an agent and waits until it accepts. `None` if the agent does not listen.
    async fn offer(
        &self,
        node: &NodeId,
        request: Option<wire::AgentRequest>,
    ) -> Option<Result<Accepted, CallFailure>> {
        let agent = self.state().agents.get(node)?.clone();
        // Random, so that a late reply to an earlier leader matches no call of this one.
        let mut id = [0; 8];
        SystemRandom.fill(&mut id);
        let id = u64::from_ne_bytes(id);
        let (accept, accepted) = oneshot::channel();
        self.state().pending.insert((node.clone(), id), accept);
        let offered = async {
            let call = wire::IncomingCall { id, request };
            agent.send(Ok(call)).await.ok()?;
            tokio::select! {
                accepted = accepted => accepted.ok(),
                () = agent.closed() => None,
            }
        };
        let accepted = timeout(ACCEPT_TIMEOUT, offered).await;
        self.state().pending.remove(&(node.clone(), id));
        accepted.map_err(|_| CallFailure::Timeout).transpose()
    }
}

/// Relays one call, until its reply is complete or its caller has gone.
async fn relay(
    running: &Running,
    node: &NodeId,
    request: Option<wire::AgentRequest>,
    caller: &Outgoing<wire::ReplyPart>,
) -> Result<(), CallFailure> {
    let offered = running.agents.offer(node, request).await;
    let absent = || Err(why_absent(running.raft.store().read().node(node)));
    let mut accepted = offered.unwrap_or_else(absent)?;
    tokio::select! {
        copied = timeout(AGENT_CALL_TIMEOUT, copy(&mut accepted.upload, caller)) => {
            copied.unwrap_or(Err(CallFailure::Timeout))
        }
        () = caller.closed() => Ok(()),
        () = running.stop.cancelled() => Err(CallFailure::Error("the leader is stopping".to_owned())),
    }
}

/// Why the agent of a node does not listen.
fn why_absent(node: Option<&Node>) -> CallFailure {
    let ready = node.filter(|node| node.status.state == NodeState::Ready);
    match ready.and_then(|node| node.description.as_ref()) {
        Some(agent) if agent.feature_level < feature_level::AGENT_CALLS => CallFailure::Unsupported,
        Some(_) | None => CallFailure::NotConnected,
    }
}

/// Copies the parts of a reply to the caller, up to the last one.
async fn copy(
    upload: &mut Streaming<wire::ReplyUpload>,
    caller: &Outgoing<wire::ReplyPart>,
) -> Result<(), CallFailure> {
    let mut bytes = 0;
    while let Ok(Some(message)) = upload.message().await {
        let Some(Kind::Part(part)) = message.kind else {
            continue;
        };
        bytes += part.encoded_len();
        if bytes > MAX_REPLY_BYTES {
            let text = format!("the reply exceeds {} MiB", MAX_REPLY_BYTES >> 20);
            return Err(CallFailure::Error(text));
        }
        let is_last = part.last || part.failure.is_some();
        if caller.send(Ok(part)).await.is_err() || is_last {
            return Ok(());
        }
    }
    Err(CallFailure::NotConnected)
}

/// The service for calls to agents.
#[derive(Clone, Debug)]
pub(crate) struct AgentsApi {
    manager: Arc<Manager>,
}

impl AgentsApi {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self { manager }
    }
}

#[tonic::async_trait]
impl Agents for AgentsApi {
    type CallStream = ReceiverStream<Result<wire::ReplyPart, Status>>;
    type ListenStream = ReceiverStream<Result<wire::IncomingCall, Status>>;

    async fn call(
        &self,
        request: Request<wire::CallRequest>,
    ) -> Result<Response<Self::CallStream>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let wire::CallRequest { node, request } = request.into_inner();
        let node = NodeId::from_wire(node).map_err(malformed)?;
        let (caller, parts) = mpsc::channel(CALLER_QUEUE);
        tokio::spawn(async move {
            if let Err(failure) = relay(&running, &node, request, &caller).await {
                tracing::debug!(%node, %failure, "call to an agent failed");
                let part = wire::ReplyPart {
                    failure: Some(failure.to_wire()),
                    ..wire::ReplyPart::default()
                };
                // A caller that does not read sees the stream end without a last part.
                drop(caller.send_timeout(Ok(part), ACCEPT_TIMEOUT).await);
            }
        });
        Ok(Response::new(ReceiverStream::new(parts)))
    }

    async fn listen(
        &self,
        request: Request<wire::Empty>,
    ) -> Result<Response<Self::ListenStream>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let (agent, calls) = mpsc::channel(AGENT_QUEUE);
        running
            .agents
            .state()
            .agents
            .insert(node.clone(), agent.clone());
        tokio::spawn(async move {
            until_closed(&running, &node, &agent).await;
            let agents = &mut running.agents.state().agents;
            // The agent may have opened another stream meanwhile.
            if agents.get(&node).is_some_and(|it| it.same_channel(&agent)) {
                agents.remove(&node);
            }
        });
        Ok(Response::new(ReceiverStream::new(calls)))
    }

    async fn reply(
        &self,
        request: Request<Streaming<wire::ReplyUpload>>,
    ) -> Result<Response<wire::Empty>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let mut upload = request.into_inner();
        let first = timeout(ACCEPT_TIMEOUT, upload.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("the reply names no call"))??;
        let Some(Kind::Accept(id)) = first.and_then(|message| message.kind) else {
            return Err(Status::invalid_argument("the reply names no call"));
        };
        let pending = running.agents.state().pending.remove(&(node, id));
        let (open, closed) = oneshot::channel();
        let accepted = Accepted {
            upload,
            _open: open,
        };
        if pending.is_none_or(|call| call.send(accepted).is_err()) {
            return Err(Status::not_found("this node has no such call"));
        }
        closed.await.unwrap_or_default();
        Ok(Response::new(wire::Empty {}))
    }
}
