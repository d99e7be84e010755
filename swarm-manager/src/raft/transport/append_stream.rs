//! The gRPC stream on which a leader sends entries to one follower. A unary call for each append
//! costs both sides headers, tasks and three TCP segments instead of one.
//!
//! The stream only saves time. Until it is open, and when it fails, an append is a call of its own,
//! whose error is the one that counts. Raft allows a message to arrive twice.

use futures::FutureExt as _;
use swarm_proto::wire::{RaftMessage, raft_client::RaftClient};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Response, Status, Streaming, transport::Channel};
use tracing::debug;

/// The stream to one follower.
#[derive(Debug, Default)]
pub(super) enum AppendStream {
    #[default]
    Closed,
    Opening(AbortOnDropHandle<Option<Box<Open>>>),
    Open(Box<Open>),
}

/// A stream on which every message so far has had its reply.
#[derive(Debug)]
pub(super) struct Open {
    messages: mpsc::Sender<RaftMessage>,
    replies: Streaming<RaftMessage>,
}

impl AppendStream {
    /// Sends an append and returns the reply. If the caller stops waiting, the stream is closed, so
    /// a late reply is never taken for that of the next append.
    pub(super) async fn append(
        &mut self,
        mut client: RaftClient<Channel>,
        message: RaftMessage,
    ) -> Result<Response<RaftMessage>, Status> {
        if let Some(mut open) = self.take(&client)
            && let Some(reply) = open.exchange(message.clone()).await
        {
            *self = Self::Open(open);
            return Ok(Response::new(reply));
        }
        client.append_entries(message).await
    }

    /// Takes the stream out if it is open. Begins to open one if there is none.
    fn take(&mut self, client: &RaftClient<Channel>) -> Option<Box<Open>> {
        match std::mem::take(self) {
            Self::Open(open) => return Some(open),
            Self::Opening(mut opening) => match (&mut opening).now_or_never() {
                Some(opened) => return opened.ok().flatten(),
                None => *self = Self::Opening(opening),
            },
            Self::Closed => {
                let opening = tokio::spawn(Open::new(client.clone()));
                *self = Self::Opening(AbortOnDropHandle::new(opening));
            }
        }
        None
    }
}

impl Open {
    async fn new(mut client: RaftClient<Channel>) -> Option<Box<Self>> {
        let (messages, queue) = mpsc::channel(1);
        let replies = client.append_stream(ReceiverStream::new(queue)).await;
        let replies = replies.inspect_err(
            |status| debug!(%status, "cannot open the append stream; using unary calls"),
        );
        let replies = replies.ok()?.into_inner();
        Some(Box::new(Self { messages, replies }))
    }

    async fn exchange(&mut self, message: RaftMessage) -> Option<RaftMessage> {
        self.messages.send(message).await.ok()?;
        let reply = self.replies.message().await;
        let reply = reply
            .inspect_err(|status| debug!(%status, "the append stream failed; using unary calls"));
        reply.ok()?
    }
}
