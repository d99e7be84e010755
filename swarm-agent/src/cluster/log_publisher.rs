//! Publishes the output of this node's tasks for `service logs`. It waits for the leader's
//! requests, reads the containers' logs, and sends lines until they end or the client has gone.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt, stream::SelectAll};
use swarm_agent_executor::{Error, Executor, LogLine};
use swarm_model::{error::ControlError, id::NodeId};
use swarm_proto::{
    client::{LogMessage, LogPublisher, LogSubscription, LogsClient},
    tls::Identity,
};
use tokio::{sync::watch, task::AbortHandle};
use tracing::debug;

use super::{
    leader_stream,
    log_sources::{Lines, LogSources, Owner},
};
use crate::state::KnownManager;

/// Lines sent in one message.
const BATCH_LINES: usize = 256;

/// Publishes this node's logs.
#[derive(Debug)]
pub(crate) struct LogPublishing {
    /// This node.
    pub(crate) node: NodeId,
    /// Its certificate.
    pub(crate) identity: Arc<Identity>,
    /// Managers to connect to; the first one is tried.
    pub(crate) managers: watch::Receiver<Vec<KnownManager>>,
    /// Reads the containers' logs.
    pub(crate) executor: Arc<dyn Executor>,
}

impl LogPublishing {
    /// Listens for requests until `stop` becomes true.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        let publishing = Arc::new(self);
        let listen = |channel| publishing.listen(LogsClient::new(channel));
        let (identity, managers) = (&publishing.identity, publishing.managers.clone());
        tokio::select! {
            () = leader_stream::keep_open("logs", identity, managers, listen) => {}
            ended = stop.wait_for(|stop| *stop) => drop(ended),
        }
    }

    async fn listen(self: &Arc<Self>, client: LogsClient) -> Result<(), ControlError> {
        let mut requests = client.listen().await?;
        let mut running: BTreeMap<String, AbortHandle> = BTreeMap::new();
        while let Some(request) = requests.next().await? {
            if request.close {
                if let Some(publisher) = running.remove(&request.id) {
                    publisher.abort();
                }
                continue;
            }
            let (publishing, client) = (Arc::clone(self), client.clone());
            let id = request.id.clone();
            let task = tokio::spawn(async move { publishing.publish(&client, request).await });
            running.retain(|_, publisher| !publisher.is_finished());
            running.insert(id, task.abort_handle());
        }
        for publisher in running.values() {
            publisher.abort();
        }
        Ok(())
    }

    async fn publish(&self, client: &LogsClient, request: LogSubscription) {
        let publisher = client.publish(&request.id);
        let problem = self.send_lines(&publisher, &request).await;
        if let Err(error) = publisher.finish(problem).await {
            debug!(id = request.id, %error, "log request was cancelled");
        }
    }

    /// Sends the requested lines. Returns an error for the client if some could not be read.
    async fn send_lines(
        &self,
        publisher: &LogPublisher,
        request: &LogSubscription,
    ) -> Option<String> {
        // Subscribed before the list is made, so that no container that starts meanwhile is missed.
        let mut events = self.executor.events();
        let mut sources = LogSources::new(&*self.executor, &self.node, request);
        let mut streams: SelectAll<Lines> = match sources.open_all().await {
            Ok(streams) => streams.into_iter().collect(),
            Err(error) => return Some(error.to_string()),
        };
        loop {
            let batch = tokio::select! {
                batch = next_batch(&mut streams), if !streams.is_empty() => batch,
                Some(event) = events.next(), if request.options.follow => {
                    streams.extend(sources.open_after(event).await);
                    continue;
                }
                else => return sources.problem,
            };
            let mut messages = Vec::new();
            for (owner, line) in batch {
                match line {
                    Ok(line) => messages.push(self.message(owner, line)),
                    Err(error) => sources.problem = Some(error.to_string()),
                }
            }
            if !messages.is_empty() && publisher.send(messages).await.is_err() {
                return sources.problem; // the client has gone
            }
        }
    }

    fn message(&self, owner: Owner, line: LogLine) -> LogMessage {
        LogMessage {
            service: owner.service,
            task: owner.task,
            node: self.node.clone(),
            timestamp: line.time,
            stream: line.source,
            data: line.text.into_bytes(),
            attributes: line.attributes,
        }
    }
}

/// Waits for lines and takes those that are ready, at most [`BATCH_LINES`].
async fn next_batch(streams: &mut SelectAll<Lines>) -> Vec<(Owner, Result<LogLine, Error>)> {
    streams
        .ready_chunks(BATCH_LINES)
        .next()
        .await
        .unwrap_or_default()
}
