//! The output of tasks on its way from the agents to the client that requested it.

use std::collections::BTreeMap;

use swarm_model::{
    error::{Code, ControlError},
    id::{NodeId, ServiceId, TaskId},
    logs::query::{LogQuery, LogSource},
    time::Timestamp,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Channel};

use crate::{
    MAX_MESSAGE_BYTES, Wire,
    client::{CALL_TIMEOUT, read, within},
    status, wire,
};

/// Maximal number of log batches that wait for the connection.
const OUTGOING_QUEUE: usize = 16;

/// Selects tasks. A service or a node selects all its tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct LogSelector {
    /// Select the tasks of these services.
    pub services: Vec<ServiceId>,
    /// Select these tasks.
    pub tasks: Vec<TaskId>,
    /// Select the tasks on these nodes.
    pub nodes: Vec<NodeId>,
}

/// One line of output.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct LogMessage {
    /// The task's service.
    pub service: ServiceId,
    /// The task.
    pub task: TaskId,
    /// The task's node.
    pub node: NodeId,
    /// When the line was written, by the node's clock.
    pub timestamp: Timestamp,
    /// The stream that it was written to.
    pub stream: LogSource,
    /// The line with its newline.
    pub data: Vec<u8>,
    /// What the log driver adds to the line.
    pub attributes: BTreeMap<String, String>,
}

/// A part of the output for a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct LogBatch {
    /// The lines.
    pub messages: Vec<LogMessage>,
    /// A warning for users that output is missing.
    pub warning: Option<String>,
}

/// A request for output that concerns an agent's tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct LogSubscription {
    /// Identifier of the request.
    pub id: String,
    /// The selected tasks.
    pub selector: LogSelector,
    /// The selected part of their output.
    pub options: LogQuery,
    /// Whether the client no longer reads.
    pub close: bool,
}

/// A part of an agent's output for a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct LogPublication {
    /// Identifier of the subscription.
    pub subscription: String,
    /// The lines.
    pub messages: Vec<LogMessage>,
    /// Whether this is the last part.
    pub last: bool,
    /// The reason if output is missing.
    pub error: Option<String>,
}

/// Client of `swarm.v1.Logs`.
#[derive(Clone, Debug)]
pub struct LogsClient {
    inner: wire::logs_client::LogsClient<Channel>,
}

impl LogsClient {
    /// Makes a client that uses a channel from [`crate::tls`].
    pub fn new(channel: Channel) -> Self {
        Self {
            inner: wire::logs_client::LogsClient::new(channel)
                .max_decoding_message_size(MAX_MESSAGE_BYTES),
        }
    }

    /// Requests output. Used by the Engine API.
    pub async fn subscribe(
        &self,
        selector: &LogSelector,
        query: &LogQuery,
    ) -> Result<LogReader<LogBatch>, ControlError> {
        let request = wire::LogRequest {
            selector: Some(selector.to_wire()),
            options: Some(query.to_wire()),
        };
        let mut rpc = self.inner.clone();
        let stream = within(CALL_TIMEOUT, rpc.subscribe(request)).await?;
        Ok(LogReader { stream })
    }

    /// Gets the subscriptions that concern this node's tasks. Used by agents.
    pub async fn listen(&self) -> Result<LogReader<LogSubscription>, ControlError> {
        let mut rpc = self.inner.clone();
        let stream = within(CALL_TIMEOUT, rpc.listen(wire::ListenRequest {})).await?;
        Ok(LogReader { stream })
    }

    /// Starts to send output for a subscription. Used by agents.
    pub fn publish(&self, subscription: &str) -> LogPublisher {
        let (sender, outgoing) = mpsc::channel(OUTGOING_QUEUE);
        let mut rpc = self.inner.clone();
        let reply = tokio::spawn(async move {
            rpc.publish(ReceiverStream::new(outgoing))
                .await
                .map(|_| ())
                .map_err(|refusal| status::from_status(&refusal))
        });
        LogPublisher {
            subscription: subscription.to_owned(),
            outgoing: sender,
            reply,
        }
    }
}

/// A stream of batches or subscriptions.
#[derive(Debug)]
pub struct LogReader<T: Wire> {
    stream: Streaming<T::Message>,
}

impl<T: Wire> LogReader<T> {
    /// The next item. `None` at the end. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<T>, ControlError> {
        self.stream
            .message()
            .await
            .map_err(|refusal| status::from_status(&refusal))?
            .map(read)
            .transpose()
    }
}

/// Sends an agent's output for one subscription.
#[derive(Debug)]
pub struct LogPublisher {
    subscription: String,
    outgoing: mpsc::Sender<wire::LogPublication>,
    reply: tokio::task::JoinHandle<Result<(), ControlError>>,
}

impl LogPublisher {
    /// Sends lines. Fails if the client no longer reads.
    pub async fn send(&self, messages: Vec<LogMessage>) -> Result<(), ControlError> {
        self.publish(messages, false, None).await
    }

    /// Ends the output and waits until it has been delivered.
    pub async fn finish(self, error: Option<String>) -> Result<(), ControlError> {
        self.publish(Vec::new(), true, error).await?;
        drop(self.outgoing);
        match self.reply.await {
            Ok(result) => result,
            Err(error) => Err(ControlError::new(Code::Unknown, error.to_string())),
        }
    }

    async fn publish(
        &self,
        messages: Vec<LogMessage>,
        last: bool,
        error: Option<String>,
    ) -> Result<(), ControlError> {
        let publication = LogPublication {
            subscription: self.subscription.clone(),
            messages,
            last,
            error,
        };
        self.outgoing
            .send(publication.to_wire())
            .await
            .map_err(|_| {
                ControlError::new(Code::Unavailable, "the client no longer reads this log")
            })
    }
}
