//! Sends the output of this node's tasks to the manager that a client asked for it (`service logs`). It waits for requests, reads the
//! containers' logs, and sends lines until the logs end or the client has gone.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream::SelectAll};
use serde::Serialize;
use swarm_agent_executor::{Container, Error, Event, Executor, LogLine};
use swarm_core::{
    control::ControlError,
    id::{NodeId, ServiceId, TaskId},
    logs::query::LogSource,
};
use swarm_proto::{
    client::{LogMessage, LogPublisher, LogSelector, LogSubscription, LogsClient},
    tls::{self, Identity},
};
use tokio::{sync::watch, task::AbortHandle, time::sleep};
use tracing::{debug, warn};

use crate::{cli::datapath, config::Options, state::KnownManager, worker::spec::TASK_LABEL};

/// Pause before listening again after the connection broke.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// Lines sent in one message.
const BATCH_LINES: usize = 256;
/// Label that names a container's service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.id";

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
    /// Where the data path is.
    pub(crate) options: Options,
}

/// One container's lines, each with the task it belongs to.
type Lines = futures::stream::BoxStream<'static, (Owner, Result<LogLine, Error>)>;

/// The task that printed a line.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Owner {
    service: ServiceId,
    task: TaskId,
}

impl LogPublishing {
    /// Listens for requests until `stop` becomes true.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        let publishing = Arc::new(self);
        tokio::select! {
            () = publishing.keep_listening() => {}
            ended = stop.wait_for(|stop| *stop) => drop(ended),
        }
    }

    async fn keep_listening(self: &Arc<Self>) {
        loop {
            let manager = self
                .managers
                .borrow()
                .first()
                .map(|manager| manager.addr.to_string());
            if let Some(manager) = manager {
                match tls::any_manager(&manager, &self.identity) {
                    Ok(channel) => {
                        let ended = self.listen(LogsClient::new(channel)).await;
                        debug!(%manager, ?ended, "log requests end");
                    }
                    Err(error) => warn!(%error, "certificate cannot be used"),
                }
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    async fn listen(self: &Arc<Self>, client: LogsClient) -> Result<(), ControlError> {
        let mut requests = client.listen().await?;
        let mut under_way: BTreeMap<String, AbortHandle> = BTreeMap::new();
        while let Some(request) = requests.next().await? {
            if request.close {
                if let Some(publisher) = under_way.remove(&request.id) {
                    publisher.abort();
                }
                continue;
            }
            let (publishing, client) = (Arc::clone(self), client.clone());
            let id = request.id.clone();
            let task = tokio::spawn(async move { publishing.publish(&client, request).await });
            under_way.retain(|_, publisher| !publisher.is_finished());
            under_way.insert(id, task.abort_handle());
        }
        for publisher in under_way.values() {
            publisher.abort();
        }
        Ok(())
    }

    async fn publish(&self, client: &LogsClient, request: LogSubscription) {
        let publisher = client.publish(&request.id);
        let problem = self.send_lines(&publisher, &request).await;
        if let Err(error) = publisher.finish(problem).await {
            debug!(id = request.id, %error, "log request was given up");
        }
    }

    /// Sends the lines that the request asks for. Returns a text for the client if some could not be read.
    async fn send_lines(
        &self,
        publisher: &LogPublisher,
        request: &LogSubscription,
    ) -> Option<String> {
        if let Some(report) = report(&request.selector) {
            return self.send_report(publisher, request, report).await;
        }
        // Subscribed before the list is made, so that no container that starts meanwhile is missed.
        let mut events = self.executor.events();
        let containers = match self.executor.list().await {
            Ok(containers) => containers,
            Err(error) => return Some(error.to_string()),
        };
        let mut problem = None;
        let mut streams: SelectAll<Lines> = SelectAll::new();
        for container in &containers {
            match self.lines(container, request).await {
                Ok(lines) => streams.extend(lines),
                Err(error) => problem = Some(error.to_string()),
            }
        }
        loop {
            let batch = tokio::select! {
                batch = next_batch(&mut streams), if !streams.is_empty() => batch,
                event = events.next(), if request.options.follow => {
                    streams.extend(self.lines_after(event, request).await);
                    continue;
                }
                else => return problem,
            };
            let mut messages = Vec::new();
            for (owner, line) in batch {
                match line {
                    Ok(line) => messages.push(self.message(owner, line)),
                    Err(error) => problem = Some(error.to_string()),
                }
            }
            if !messages.is_empty() && publisher.send(messages).await.is_err() {
                return problem; // the client has gone
            }
        }
    }

    /// Sends what the data path says. Returns a text for the client if it could not be read.
    async fn send_report(
        &self,
        publisher: &LogPublisher,
        request: &LogSubscription,
        report: Report,
    ) -> Option<String> {
        let selector = &request.selector;
        let mut asked = selector.connections_of.iter().chain(&selector.services_of);
        if !asked.any(|node| *node == self.node) {
            return None;
        }
        let options = self.options.clone();
        let rows = match tokio::task::spawn_blocking(move || report(&options)).await {
            Ok(Ok(rows)) => rows,
            Ok(Err(error)) => return Some(format!("{error:#}")),
            Err(error) => return Some(error.to_string()),
        };
        let now = swarm_proto::now();
        let rows: Vec<_> = rows
            .into_iter()
            .map(|data| LogMessage {
                service: ServiceId::default(),
                task: TaskId::default(),
                node: self.node.clone(),
                timestamp: now,
                stream: LogSource::Stdout,
                data,
                attributes: BTreeMap::new(),
            })
            .collect();
        for batch in rows.chunks(BATCH_LINES) {
            if publisher.send(batch.to_vec()).await.is_err() {
                return None; // the client has gone
            }
        }
        None
    }

    /// The lines of a container that has just started, if the request includes it.
    async fn lines_after(&self, event: Option<Event>, request: &LogSubscription) -> Option<Lines> {
        let Some(Event::Started { id, .. }) = event else {
            return None;
        };
        let container = self.executor.inspect(&id).await.ok()?;
        self.lines(&container, request).await.ok().flatten()
    }

    /// The lines of a container, if the request includes it.
    async fn lines(
        &self,
        container: &Container,
        request: &LogSubscription,
    ) -> Result<Option<Lines>, Error> {
        let Some(owner) = owner(container).filter(|owner| self.wanted(owner, &request.selector))
        else {
            return Ok(None);
        };
        let lines = self.executor.logs(&container.id, &request.options).await?;
        Ok(Some(lines.map(move |line| (owner.clone(), line)).boxed()))
    }

    fn wanted(&self, owner: &Owner, selector: &LogSelector) -> bool {
        selector.services.contains(&owner.service)
            || selector.tasks.contains(&owner.task)
            || selector.nodes.contains(&self.node)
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

/// Reads rows for [`swarm_api::traffic`], each as JSON.
type Report = fn(&Options) -> anyhow::Result<Vec<Vec<u8>>>;

/// What a request wants to know of the data path; `None` if it is about output.
fn report(selector: &LogSelector) -> Option<Report> {
    fn json<T: Serialize>(rows: &[T]) -> anyhow::Result<Vec<Vec<u8>>> {
        let rows = rows.iter().map(serde_json::to_vec);
        Ok(rows.collect::<Result<_, _>>()?)
    }
    if !selector.connections_of.is_empty() {
        Some(|options| json(&datapath::connections(options)?))
    } else if !selector.services_of.is_empty() {
        Some(|options| json(&datapath::services(options)?))
    } else {
        None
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

fn owner(container: &Container) -> Option<Owner> {
    let label = |name: &str| container.spec.labels.get(name);
    Some(Owner {
        service: label(SERVICE_LABEL)?.parse().ok()?,
        task: label(TASK_LABEL)?.parse().ok()?,
    })
}
