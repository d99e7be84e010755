//! Both ends of a call from a manager to a node's agent: [`AgentsClient::call`] and
//! [`AgentsClient::open`] for the caller, [`AgentsClient::listen`] and [`IncomingCall`] for the
//! agent. A node also asks the leader here for the images and secrets of its tasks.

use std::time::Duration;

use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use swarm_model::{
    agent_call::{
        AgentRequest, CallFailure, CallInput, ImageInfo, NetworkTestReport, Reply, ReplyItem,
        VolumePass,
    },
    error::ControlError,
    id::{FileId, NodeId, TaskId},
    requests::{Findings, SecretReply},
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, transport::Channel};

use super::{CALL_TIMEOUT, read, within};
use crate::{
    ConvertError, MAX_MESSAGE_BYTES, Wire as _,
    convert::{list, required},
    status,
    wire::{self, open_upload, reply_upload::Kind},
};

/// How long the leader waits for a whole reply. Reading full conntrack tables takes seconds.
pub const AGENT_CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a test of all nodes may take. The leader's limits for its steps add up to less.
const NETWORK_TEST_TIMEOUT: Duration = Duration::from_mins(1);
/// How long the test of one node may delay its join.
const NODE_TEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximal number of items in one message.
const ITEMS_PER_PART: usize = 512;
/// Number of messages of a call that may wait in each direction.
const QUEUE: usize = 2;

/// The items of a reply as they arrive. One that is incomplete ends with a failure.
pub type ReplyStream = BoxStream<'static, Result<ReplyItem, CallFailure>>;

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
        let reply = async {
            let parts = rpc.call(request).await.map_err(failure)?;
            items(parts.into_inner()).try_collect().await
        };
        // The leader's own timeout comes first, unless the leader is stuck.
        let reply = timeout(CALL_TIMEOUT + AGENT_CALL_TIMEOUT, reply).await;
        reply.unwrap_or(Err(CallFailure::Timeout))
    }

    /// Calls the agent of a node without a time limit. The call is cancelled when `input` ends.
    /// Needs the rights of a manager, and a channel that serves nothing else.
    pub async fn open(
        mut self,
        node: &NodeId,
        request: &AgentRequest,
        input: mpsc::Receiver<CallInput>,
    ) -> Result<ReplyStream, CallFailure> {
        let call = open_upload::Kind::Call(wire::CallRequest {
            node: node.to_wire(),
            request: Some(request.to_wire()),
        });
        let input = ReceiverStream::new(input).map(|it| open_upload::Kind::Input(it.to_wire()));
        let upload = stream::iter([call]).chain(input);
        let upload = upload.map(|kind| wire::OpenUpload { kind: Some(kind) });
        let opened = timeout(CALL_TIMEOUT, self.inner.open(upload)).await;
        let opened = opened.map_err(|_| CallFailure::Timeout)?;
        Ok(items(opened.map_err(failure)?.into_inner()))
    }

    /// Another node that has the image of one of this node's tasks, and was not `tried`.
    pub async fn find_image_source(
        mut self,
        task: &TaskId,
        tried: &[NodeId],
    ) -> Result<Option<ImageInfo>, ControlError> {
        let request = wire::FindImageSourceRequest {
            task: task.to_wire(),
            tried: list(tried),
        };
        let search = self.inner.find_image_source(request);
        let found = within(CALL_TIMEOUT + AGENT_CALL_TIMEOUT, search).await?;
        found.source.map(read).transpose()
    }

    /// A blob of that image, from `offset` on. The leader lets it wait while other transfers run,
    /// and ends it if it stalls. Needs a channel that serves nothing else.
    pub async fn fetch_blob(
        mut self,
        task: &TaskId,
        source: &NodeId,
        digest: &str,
        offset: u64,
    ) -> Result<ReplyStream, CallFailure> {
        let request = wire::FetchBlobRequest {
            task: task.to_wire(),
            source: source.to_wire(),
            digest: digest.to_owned(),
            offset,
        };
        let parts = self.inner.fetch_blob(request).await.map_err(failure)?;
        Ok(items(parts.into_inner()))
    }

    /// A pass of a volume that moves to this node. Needs a channel that serves nothing else.
    pub async fn fetch_volume(mut self, pass: &VolumePass) -> Result<ReplyStream, CallFailure> {
        let opened = timeout(CALL_TIMEOUT, self.inner.fetch_volume(pass.to_wire())).await;
        let opened = opened.map_err(|_| CallFailure::Timeout)?;
        Ok(items(opened.map_err(failure)?.into_inner()))
    }

    /// The hostname of a volume's home if that is another node and has the data, or else empty.
    pub async fn other_home(mut self, name: &str) -> Result<String, ControlError> {
        let request = self.inner.get_other_home(wire::VolumeName {
            name: name.to_owned(),
        });
        Ok(within(CALL_TIMEOUT, request).await?.hostname)
    }

    /// The value of a secret with a driver, for one of this node's tasks.
    pub async fn get_secret(
        mut self,
        task: &TaskId,
        secret: &FileId,
    ) -> Result<SecretReply, ControlError> {
        let request = self.inner.get_secret(wire::GetSecretRequest {
            task: task.to_wire(),
            secret: secret.to_wire(),
        });
        read(within(CALL_TIMEOUT + AGENT_CALL_TIMEOUT, request).await?)
    }

    /// Sends probes between all nodes. Needs the rights of a manager.
    pub async fn test_network(mut self) -> Result<NetworkTestReport, ControlError> {
        read(
            within(
                NETWORK_TEST_TIMEOUT,
                self.inner.test_network(wire::Empty {}),
            )
            .await?,
        )
    }

    /// Sends probes between the node whose certificate the channel has and a few others.
    pub async fn test_node(mut self) -> Result<NetworkTestReport, ControlError> {
        read(within(NODE_TEST_TIMEOUT, self.inner.test_node(wire::Empty {})).await?)
    }

    /// The state of the swarm, and its problems.
    pub async fn findings(mut self) -> Result<Findings, ControlError> {
        read(within(CALL_TIMEOUT, self.inner.get_findings(wire::Empty {})).await?)
    }

    /// Subscribes to the calls for the node whose certificate the channel has.
    pub async fn listen(&self) -> Result<IncomingCalls, ControlError> {
        let mut rpc = self.inner.clone();
        let stream = within(CALL_TIMEOUT, rpc.listen(wire::Empty {})).await?;
        let client = self.clone();
        Ok(IncomingCalls { client, stream })
    }
}

fn items(parts: Streaming<wire::ReplyPart>) -> ReplyStream {
    let parts = stream::try_unfold(Some(parts), |parts| async {
        let Some(mut parts) = parts else {
            return Ok(None);
        };
        let Some(part) = parts.message().await.map_err(failure)? else {
            return Err(CallFailure::Error("the manager ended the call".to_owned()));
        };
        let rest = (!part.last).then_some(parts);
        Ok(Some((read_part(part)?, rest)))
    });
    let items = parts.map_ok(|items| stream::iter(items).map(Ok));
    items.try_flatten().boxed()
}

fn read_part(part: wire::ReplyPart) -> Reply {
    let malformed = |error: ConvertError| CallFailure::Error(format!("invalid reply: {error}"));
    if let Some(failure) = part.failure {
        return Err(CallFailure::from_wire(failure).unwrap_or_else(malformed));
    }
    let known = part.items.into_iter().filter(|item| item.kind.is_some());
    let items = known.map(|item| ReplyItem::from_wire(item).map_err(malformed));
    items.collect()
}

/// The failure for a status of the manager. An older leader may not know the call.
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
    /// Whether the reply needs a connection of its own, see [`AgentRequest::is_stream`].
    pub fn is_stream(&self) -> bool {
        let request = required::<AgentRequest>(self.message.request.clone(), "request");
        request.is_ok_and(|request| request.is_stream())
    }

    /// The same call, to be replied to through another connection.
    pub fn through(self, client: AgentsClient) -> Self {
        Self { client, ..self }
    }

    /// Accepts the call at once, and runs `handler`, which sends the reply. The handler is dropped
    /// if the call is cancelled or times out.
    pub async fn serve<F: Future<Output = Result<(), CallFailure>>>(
        mut self,
        handler: impl FnOnce(AgentRequest, ReplySender, mpsc::Receiver<CallInput>) -> F,
    ) -> Result<(), ControlError> {
        let (parts, queued) = mpsc::channel(QUEUE);
        let accept = stream::iter([Kind::Accept(self.message.id)]);
        let upload = accept.chain(ReceiverStream::new(queued).map(Kind::Part));
        let upload = upload.map(|kind| wire::ReplyUpload { kind: Some(kind) });
        let response = within(CALL_TIMEOUT, self.client.inner.reply(upload)).await?;
        let (inputs, input) = mpsc::channel(QUEUE);
        let handle = async {
            let outcome = match required(self.message.request, "request") {
                Ok(request) => handler(request, ReplySender(parts.clone()), input).await,
                Err(_unknown) => Err(CallFailure::Unsupported),
            };
            let end = wire::ReplyPart {
                items: Vec::new(),
                last: outcome.is_ok(),
                failure: outcome.err().map(|failure| failure.to_wire()),
            };
            drop(parts.send(end).await); // fails only if the upload has ended
            std::future::pending().await
        };
        tokio::select! {
            ended = pass_input(response, inputs) => ended.map_err(|it| status::from_status(&it)),
            never = handle => never,
        }
    }
}

/// Passes the caller's input to the handler, until the leader ends the call.
async fn pass_input(
    mut response: Streaming<wire::CallInput>,
    handler: mpsc::Sender<CallInput>,
) -> Result<(), Status> {
    while let Some(message) = response.message().await? {
        if let Ok(input) = CallInput::from_wire(message) {
            drop(handler.send(input).await); // the handler may take no input
        }
    }
    Ok(())
}

/// Sends the items of a reply.
#[derive(Clone, Debug)]
pub struct ReplySender(mpsc::Sender<wire::ReplyPart>);

impl ReplySender {
    /// Waits while the caller is behind. Fails if the call has ended.
    pub async fn send(&self, items: &[ReplyItem]) -> Result<(), CallFailure> {
        for chunk in items.chunks(ITEMS_PER_PART) {
            let part = wire::ReplyPart {
                items: list(chunk),
                ..wire::ReplyPart::default()
            };
            let sent = self.0.send(part).await;
            sent.map_err(|_| CallFailure::NotConnected)?;
        }
        Ok(())
    }
}
