//! Both ends of a call from a manager to a node's agent: [`AgentsClient::call`] for the caller,
//! [`AgentsClient::listen`] and [`IncomingCall::serve`] for the agent.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use swarm_core::{
    agent_call::{AgentRequest, CallFailure, Reply, ReplyItem},
    control::ControlError,
    id::NodeId,
};
use tokio::time::timeout;
use tonic::{Status, Streaming, transport::Channel};

use super::{CALL_TIMEOUT, within};
use crate::{
    ConvertError, MAX_MESSAGE_BYTES, Wire as _,
    convert::{list, required},
    status,
    wire::{self, reply_upload::Kind},
};

/// How long the leader waits for a whole reply. Reading full conntrack tables takes seconds.
pub const AGENT_CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximal number of items in one message.
const ITEMS_PER_PART: usize = 512;

/// Client of `swarm.v1.Agents`.
#[derive(Clone, Debug)]
pub struct AgentsClient {
    inner: wire::agents_client::AgentsClient<Channel>,
}

impl AgentsClient {
    /// Makes a client that uses a channel from [`crate::tls`].
    pub fn new(channel: Channel) -> Self {
        Self {
            inner: wire::agents_client::AgentsClient::new(channel)
                .max_decoding_message_size(MAX_MESSAGE_BYTES),
        }
    }

    /// Calls the agent of a node and collects its reply. Needs the rights of a manager.
    pub async fn call(&self, node: &NodeId, request: &AgentRequest) -> Reply {
        let request = wire::CallRequest {
            node: node.to_wire(),
            request: Some(request.to_wire()),
        };
        let mut rpc = self.inner.clone();
        let reply = async { collect(rpc.call(request).await.map_err(failure)?.into_inner()).await };
        // The leader's own timeout comes first, unless the leader is stuck.
        let reply = timeout(CALL_TIMEOUT + AGENT_CALL_TIMEOUT, reply).await;
        reply.unwrap_or(Err(CallFailure::Timeout))
    }

    /// Subscribes to the calls for the node whose certificate the channel has.
    pub async fn listen(&self) -> Result<IncomingCalls, ControlError> {
        let mut rpc = self.inner.clone();
        let stream = within(CALL_TIMEOUT, rpc.listen(wire::Empty {})).await?;
        let client = self.clone();
        Ok(IncomingCalls { client, stream })
    }
}

async fn collect(mut parts: Streaming<wire::ReplyPart>) -> Reply {
    let malformed = |error: ConvertError| CallFailure::Error(format!("invalid reply: {error}"));
    let mut items = Vec::new();
    while let Some(part) = parts.message().await.map_err(failure)? {
        if let Some(failure) = part.failure {
            return Err(CallFailure::from_wire(failure).unwrap_or_else(malformed));
        }
        for item in part.items.into_iter().filter(|item| item.kind.is_some()) {
            items.push(ReplyItem::from_wire(item).map_err(malformed)?);
        }
        if part.last {
            return Ok(items);
        }
    }
    Err(CallFailure::Error("the manager ended the call".to_owned()))
}

/// The failure for a status of the manager. One of release 0.2.0 does not have the service.
#[expect(clippy::needless_pass_by_value, reason = "used as `map_err(failure)`")]
fn failure(refusal: Status) -> CallFailure {
    if refusal.code() == tonic::Code::Unimplemented {
        return CallFailure::Unsupported;
    }
    CallFailure::Error(status::from_status(&refusal).message)
}

/// The calls for this node.
#[derive(Debug)]
pub struct IncomingCalls {
    client: AgentsClient,
    stream: Streaming<wire::IncomingCall>,
}

impl IncomingCalls {
    /// The next call; `None` when the leader has closed the stream. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<IncomingCall>, ControlError> {
        let message = self.stream.message().await;
        let message = message.map_err(|refusal| status::from_status(&refusal))?;
        let client = self.client.clone();
        Ok(message.map(|message| IncomingCall { client, message }))
    }
}

/// A call that this node has not accepted yet.
#[derive(Debug)]
pub struct IncomingCall {
    client: AgentsClient,
    message: wire::IncomingCall,
}

impl IncomingCall {
    /// Accepts the call at once, and sends the reply of `handler`. The handler is dropped if the
    /// call is cancelled or times out.
    pub async fn serve<F: Future<Output = Reply>>(
        mut self,
        handler: impl FnOnce(AgentRequest) -> F,
    ) -> Result<(), ControlError> {
        let (replied, reply) = futures::channel::oneshot::channel();
        let accept = stream::iter([Kind::Accept(self.message.id)]);
        let parts = stream::once(reply).flat_map(|reply| {
            let reply = reply.unwrap_or(Err(CallFailure::NotConnected));
            stream::iter(split(reply).map(Kind::Part))
        });
        let upload = accept.chain(parts);
        let upload = upload.map(|kind| wire::ReplyUpload { kind: Some(kind) });
        let handle = async {
            let reply = match required(self.message.request, "request") {
                Ok(request) => handler(request).await,
                Err(_unknown) => Err(CallFailure::Unsupported),
            };
            drop(replied.send(reply)); // fails only if the upload has ended
            std::future::pending().await
        };
        tokio::select! {
            ended = within(CALL_TIMEOUT + AGENT_CALL_TIMEOUT, self.client.inner.reply(upload)) => {
                ended.map(drop)
            }
            never = handle => never,
        }
    }
}

/// The messages of a reply, converted as they are sent.
fn split(reply: Reply) -> impl Iterator<Item = wire::ReplyPart> {
    let end = wire::ReplyPart {
        items: Vec::new(),
        last: reply.is_ok(),
        failure: reply.as_ref().err().map(CallFailure::to_wire),
    };
    let mut items = reply.unwrap_or_default().into_iter();
    let parts = std::iter::from_fn(move || {
        let chunk: Vec<_> = items.by_ref().take(ITEMS_PER_PART).collect();
        (!chunk.is_empty()).then(|| wire::ReplyPart {
            items: list(&chunk),
            ..wire::ReplyPart::default()
        })
    });
    parts.chain([end])
}
