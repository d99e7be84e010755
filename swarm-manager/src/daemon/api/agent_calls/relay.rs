//! Relays a call to the node's `Listen` stream, and the node's `Reply` stream back to the caller.
//! The leader holds only a few messages of each call, so a slow caller slows the agent down.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use swarm_model::{
    agent_call::{AgentRequest, CallFailure},
    id::{NodeId, Random as _},
};
use swarm_proto::{
    Wire as _,
    wire::{self, reply_upload::Kind},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{backups::BackupJobs, images::TransferSlots, network_test::NetworkTests};
use crate::{
    clock::SystemRandom,
    daemon::{
        Running,
        api::agent_stream::{Listeners, Outgoing, ResponseStream},
    },
};

/// How long an agent may take to accept a call. It does so before it starts the work.
pub(super) const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to check whether an agent listens. After an election it needs about a second.
const LISTEN_POLL: Duration = Duration::from_millis(100);
/// Number of messages of a call that may wait in each direction.
pub(super) const CALL_QUEUE: usize = 2;

pub(super) type Parts = ResponseStream<wire::ReplyPart>;

/// The agents that listen to this leader, and the calls that they have not accepted yet.
#[derive(Debug, Default)]
pub(crate) struct Relay {
    state: Mutex<State>,
    pub(super) transfers: TransferSlots,
    pub(super) tests: NetworkTests,
    pub(crate) backups: BackupJobs,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) agents: Listeners<wire::IncomingCall>,
    /// By node and identifier, so that no node can accept the call for another one.
    pub(super) pending: BTreeMap<(NodeId, u64), oneshot::Sender<Accepted>>,
}

/// The agent's side of an accepted call.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) upload: Streaming<wire::ReplyUpload>,
    /// Dropping it ends the agent's `Reply`, which cancels its work.
    pub(super) input: Outgoing<wire::CallInput>,
}

impl Relay {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Sends a call to an agent and waits until it accepts. `None` if the agent does not listen.
    async fn offer(
        &self,
        node: &NodeId,
        request: Option<wire::AgentRequest>,
    ) -> Option<Result<Accepted, CallFailure>> {
        let agent = self.state().agents.get(node)?.sender.clone();
        // Random, so that a late reply to an earlier leader matches no call of this one.
        let mut id = [0; 8];
        SystemRandom.fill(&mut id);
        let id = u64::from_ne_bytes(id);
        let (accept, accepted) = oneshot::channel();
        // Calls that were cancelled before their agent accepted them.
        self.state().pending.retain(|_, call| !call.is_closed());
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

/// Begins a call.
pub(super) async fn begin(
    running: &Running,
    node: &NodeId,
    request: Option<wire::AgentRequest>,
) -> Result<Accepted, CallFailure> {
    let offered = running.agents.offer(node, request).await;
    offered.unwrap_or(Err(CallFailure::NotConnected))
}

/// Begins a call once the agent listens.
pub(super) async fn begin_when_connected(
    running: &Running,
    node: &NodeId,
    request: &AgentRequest,
) -> Result<Accepted, CallFailure> {
    loop {
        match begin(running, node, Some(request.to_wire())).await {
            Err(CallFailure::NotConnected) => sleep(LISTEN_POLL).await,
            offered => return offered,
        }
    }
}

/// The response to a caller, to which `relay` sends the reply. `relay` is dropped when the caller
/// has gone or this manager stops. A call that has begun needs no leadership.
pub(super) fn respond<F>(
    running: Arc<Running>,
    relay: impl FnOnce(Arc<Running>, Outgoing<wire::ReplyPart>) -> F,
) -> Parts
where
    F: Future<Output = Result<(), CallFailure>> + Send + 'static,
{
    let (caller, parts) = mpsc::channel(CALL_QUEUE);
    let relay = relay(Arc::clone(&running), caller.clone());
    tokio::spawn(async move {
        let stopping = || CallFailure::Error("the leader is stopping".to_owned());
        let outcome = tokio::select! {
            outcome = relay => outcome,
            () = caller.closed() => Ok(()),
            () = running.stop.cancelled() => Err(stopping()),
        };
        if let Err(failure) = outcome {
            tracing::debug!(%failure, "call to an agent failed");
            let part = wire::ReplyPart {
                failure: Some(failure.to_wire()),
                ..wire::ReplyPart::default()
            };
            // A caller that does not read sees the stream end without a last part.
            drop(caller.send_timeout(Ok(part), ACCEPT_TIMEOUT).await);
        }
    });
    ReceiverStream::new(parts)
}

/// The next part of a reply.
pub(super) async fn next_part(
    upload: &mut Streaming<wire::ReplyUpload>,
) -> Result<wire::ReplyPart, CallFailure> {
    while let Ok(Some(message)) = upload.message().await {
        if let Some(Kind::Part(part)) = message.kind {
            return Ok(part);
        }
    }
    Err(CallFailure::NotConnected)
}

/// Copies the parts of a reply to the caller, up to the last one, and counts their bytes.
pub(super) async fn copy(
    upload: &mut Streaming<wire::ReplyUpload>,
    caller: &Outgoing<wire::ReplyPart>,
    max_bytes: usize,
    copied: &AtomicUsize,
) -> Result<(), CallFailure> {
    loop {
        let part = next_part(upload).await?;
        let bytes = part.encoded_len();
        if copied.fetch_add(bytes, Ordering::Relaxed) + bytes > max_bytes {
            let text = format!("the reply exceeds {} MiB", max_bytes >> 20);
            return Err(CallFailure::Error(text));
        }
        let is_last = part.last || part.failure.is_some();
        if caller.send(Ok(part)).await.is_err() || is_last {
            return Ok(());
        }
    }
}
