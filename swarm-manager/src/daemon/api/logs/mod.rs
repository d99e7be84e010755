//! The logs service. The leader sends the agents a subscription, and merges what they send. It
//! stores nothing; a slow reader slows the agents down.

mod gaps;
mod progress;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use swarm_model::{
    error::{Code, ControlError},
    id::{NodeId, Random as _},
    logs::query::LogQuery,
    store::Store,
    time::Timestamp,
    types::Task,
};
use swarm_proto::{
    Wire,
    client::logs::{LogBatch, LogPublication, LogSelector, LogSubscription},
    convert::required,
    wire::{self, logs_server::Logs},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{
    agent_stream::{Listener, Listeners, Outgoing, ResponseStream, deposed, not_a_member},
    caller,
    logs::progress::Progress,
    malformed, refuse,
};
use crate::{
    clock::{SystemRandom, now},
    daemon::Manager,
};

/// Number of batches that may wait for a slow reader.
const READER_QUEUE: usize = 16;
/// Number of requests that may wait for a slow agent.
const AGENT_QUEUE: usize = 256;
/// How long an agent may take to send its first output.
const FIRST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(5);

type Agent = Listener<wire::LogSubscription>;

/// The requests of this leader and the agents that listen. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Broker {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    agents: Listeners<wire::LogSubscription>,
    requests: BTreeMap<String, LogRequest>,
}

#[derive(Debug)]
struct LogRequest {
    subscription: LogSubscription,
    /// Nodes that have not sent all of their output yet.
    open: BTreeSet<NodeId>,
    /// Nodes that have not sent anything yet.
    silent: BTreeSet<NodeId>,
    reader: Outgoing<wire::LogBatch>,
    /// Cancelled when the request is over, so that its stream ends.
    over: CancellationToken,
    opened: Timestamp,
    /// Nodes whose agents know of the request, or knew of it before they were restarted.
    subscribed: BTreeSet<NodeId>,
    progress: Progress,
}

impl LogRequest {
    /// The subscription for an agent that has just connected. It may have sent output before it was
    /// restarted.
    fn resumed(&mut self, node: &NodeId) -> LogSubscription {
        if self.subscribed.insert(node.clone()) {
            return self.subscription.clone();
        }
        let options = &self.subscription.options;
        let options = self.progress.resume(node, options, self.opened);
        LogSubscription {
            options,
            ..self.subscription.clone()
        }
    }
}

impl Broker {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Opens an agent's stream, which begins with the open requests.
    fn register(&self, node: NodeId) -> (Agent, ResponseStream<wire::LogSubscription>) {
        let mut state = self.state();
        let (agent, stream) = state.agents.register(node, AGENT_QUEUE);

        for request in state.requests.values_mut() {
            if !agent.offer(request.resumed(&agent.node).to_wire()) {
                tracing::warn!(node = %agent.node, "too many log requests for one agent");
            }
        }
        (agent, stream)
    }

    /// Removes an agent whose stream has ended, and returns the open requests. An agent that has
    /// connected again stays.
    fn forget(&self, agent: &Agent) -> Vec<String> {
        let mut state = self.state();
        if !state.agents.remove(agent) {
            return Vec::new();
        }
        state.requests.keys().cloned().collect()
    }

    /// Ends a request and notifies the agents, which stop sending.
    fn end(&self, id: &str) {
        let mut state = self.state();
        let Some(request) = state.requests.remove(id) else {
            return;
        };
        request.over.cancel();
        let close = LogSubscription {
            close: true,
            ..request.subscription
        };
        for agent in state.agents.iter() {
            // An agent whose queue is full is not notified. It stops when its next output is
            // refused.
            if !agent.offer(close.to_wire()) {
                let node = &agent.node;
                tracing::debug!(%node, "cannot notify the agent that a log request has ended");
            }
        }
    }

    /// Notes that a node has gone before it had sent everything. A reader that follows the logs
    /// gets the rest when the agent is back; any other gets a warning that output is missing.
    async fn lost(&self, id: &str, node: &NodeId) {
        let waiting = {
            let state = self.state();
            let request = state.requests.get(id);
            let request = request.filter(|request| {
                request.open.contains(node) && !request.subscription.options.follow
            });
            request.map(|request| request.reader.clone())
        };
        if let Some(reader) = waiting {
            let text = format!("node {node} was disconnected before it had sent all of its output");
            send_warning(&reader, text).await;
        }
        self.finished(id, node);
    }

    /// Notes that a node has sent everything. Unless it follows the logs, the request ends with the
    /// last node.
    fn finished(&self, id: &str, node: &NodeId) {
        let mut state = self.state();
        let Some(request) = state.requests.get_mut(id) else {
            return;
        };
        request.open.remove(node);
        request.silent.remove(node);
        let done = request.open.is_empty() && !request.subscription.options.follow;
        drop(state);
        if done {
            self.end(id);
        }
    }
}

/// The logs service.
#[derive(Clone, Debug)]
pub(crate) struct LogsApi {
    manager: Arc<Manager>,
}

impl LogsApi {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self { manager }
    }
}

fn tasks_of<'a>(store: &'a Store, selector: &'a LogSelector) -> impl Iterator<Item = &'a Task> {
    let services = selector
        .services
        .iter()
        .flat_map(|service| store.tasks_of_service(service));
    let tasks = selector.tasks.iter().filter_map(|task| store.task(task));
    services.chain(tasks)
}

/// The nodes with output of the selected tasks.
fn nodes_of(store: &Store, selector: &LogSelector) -> BTreeSet<NodeId> {
    let placed = tasks_of(store, selector).map(|task| task.node.clone());
    placed
        .chain(selector.nodes.iter().cloned())
        .filter(|node| !node.is_empty())
        .collect()
}

#[tonic::async_trait]
impl Logs for LogsApi {
    type SubscribeStream = ResponseStream<wire::LogBatch>;
    type ListenStream = ResponseStream<wire::LogSubscription>;

    async fn subscribe(
        &self,
        request: Request<wire::LogRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let request = request.into_inner();
        let selector: LogSelector = required(request.selector, "selector").map_err(malformed)?;
        let options: LogQuery = required(request.options, "options").map_err(malformed)?;
        running.raft.linearize().await.map_err(refuse)?;
        let nodes = nodes_of(&running.raft.store().read(), &selector);
        let (reader, receiver) = mpsc::channel(READER_QUEUE);
        let mut bytes = [0; 12];
        SystemRandom.fill(&mut bytes);
        let id = hex::encode(bytes);
        let broker = running.logs.clone();
        let over = CancellationToken::new();
        let followed = (options.follow && options.stderr).then(|| selector.clone());
        let subscription = LogSubscription {
            id: id.clone(),
            selector,
            options,
            close: false,
        };
        let absent = open_request(&broker, subscription, &nodes, reader.clone(), over.clone());
        let stop = running.stop.clone();
        tokio::spawn(async move {
            // There may be more of them than the reader's queue holds, and it is read only after
            // this call has returned.
            for warning in absent {
                send_warning(&reader, warning).await;
            }
            tokio::select! {
                () = gaps::report_gaps(&running, followed, &reader) => broker.end(&id),
                () = watch_request(&broker, &id, &reader) => {}
                () = over.cancelled() => {}
                () = deposed(&running) => broker.end(&id),
                () = stop.cancelled() => broker.end(&id),
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn listen(
        &self,
        request: Request<wire::ListenRequest>,
    ) -> Result<Response<Self::ListenStream>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let (agent, subscriptions) = running.logs.register(node);

        tokio::spawn(async move {
            agent.until_closed(&running).await;
            for id in running.logs.forget(&agent) {
                running.logs.lost(&id, &agent.node).await;
            }
        });
        Ok(Response::new(subscriptions))
    }

    async fn publish(
        &self,
        request: Request<Streaming<wire::LogPublication>>,
    ) -> Result<Response<wire::PublishReply>, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let node = caller::node_of(&request)?;
        let mut incoming = request.into_inner();
        let mut id = String::new();
        let result = loop {
            match incoming.message().await {
                Ok(Some(message)) => {
                    if running.raft.store().read().node(&node).is_none() {
                        break Err(refuse(not_a_member(&node)));
                    }
                    let publication = match LogPublication::from_wire(message) {
                        Ok(publication) => publication,
                        Err(error) => break Err(malformed(error)),
                    };
                    id.clone_from(&publication.subscription);
                    let last = publication.last;
                    let delivered = deliver(&running.logs, &node, publication).await;
                    if last || delivered.is_err() {
                        running.logs.finished(&id, &node);
                        break delivered;
                    }
                }
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        running.logs.lost(&id, &node).await;
        result.map(|()| Response::new(wire::PublishReply {}))
    }
}

/// Opens a request and sends it to the agents concerned. Returns a warning for each node without a
/// connection.
fn open_request(
    broker: &Broker,
    subscription: LogSubscription,
    nodes: &BTreeSet<NodeId>,
    reader: Outgoing<wire::LogBatch>,
    over: CancellationToken,
) -> Vec<String> {
    let mut state = broker.state();
    let mut open = BTreeSet::new();
    let mut subscribed = BTreeSet::new();
    let mut absent = Vec::new();
    for node in nodes {
        match state.agents.get(node) {
            Some(agent) if agent.offer(subscription.to_wire()) => {
                open.insert(node.clone());
            }
            Some(_) | None => absent.push(format!("node {node} is not available")),
        }
    }
    if subscription.options.follow {
        // New tasks may start on other nodes later.
        for agent in state.agents.iter() {
            let node = &agent.node;
            if nodes.contains(node) {
                continue;
            }
            if agent.offer(subscription.to_wire()) {
                subscribed.insert(node.clone());
            } else {
                absent.push(format!("node {node} is not available"));
            }
        }
    }
    subscribed.extend(open.iter().cloned());
    let id = subscription.id.clone();
    let request = LogRequest {
        subscription,
        silent: open.clone(),
        open,
        reader,
        over,
        opened: now(),
        subscribed,
        progress: Progress::default(),
    };
    state.requests.insert(id, request);
    absent
}

/// Waits until the reader has gone or every node has finished. Nodes that send nothing in time are
/// no longer waited for.
async fn watch_request(broker: &Broker, id: &str, reader: &Outgoing<wire::LogBatch>) {
    let nothing_to_wait_for = broker
        .state()
        .requests
        .get(id)
        .is_some_and(|request| request.open.is_empty() && !request.subscription.options.follow);
    if nothing_to_wait_for {
        broker.end(id);
        return;
    }
    if tokio::time::timeout(FIRST_OUTPUT_TIMEOUT, reader.closed())
        .await
        .is_ok()
    {
        broker.end(id);
        return;
    }
    let silent: Vec<NodeId> = {
        let state = broker.state();
        let silent = state.requests.get(id).map(|request| &request.silent);
        silent.into_iter().flatten().cloned().collect()
    };
    for node in silent {
        let follows = broker
            .state()
            .requests
            .get(id)
            .is_some_and(|request| request.subscription.options.follow);
        if !follows {
            send_warning(reader, format!("node {node} did not respond")).await;
        }
        broker.finished(id, &node);
    }
    reader.closed().await;
    broker.end(id);
}

async fn send_warning(reader: &Outgoing<wire::LogBatch>, warning: String) {
    let batch = LogBatch {
        messages: Vec::new(),
        warning: Some(warning),
    };
    if reader.send(Ok(batch.to_wire())).await.is_err() {
        tracing::debug!("cannot send a warning: the reader of the log has gone");
    }
}

/// Forwards output to its reader. Refuses lines that name another node as their origin.
async fn deliver(
    broker: &Broker,
    node: &NodeId,
    mut publication: LogPublication,
) -> Result<(), Status> {
    if publication.messages.iter().any(|line| line.node != *node) {
        return Err(refuse(ControlError::new(
            Code::PermissionDenied,
            "a node publishes only its own tasks' output",
        )));
    }
    let reader = {
        let mut state = broker.state();
        let request = state.requests.get_mut(&publication.subscription);
        request.map(|request| {
            request.silent.remove(node);
            request.progress.take(&mut publication.messages);
            request.reader.clone()
        })
    };
    let gone = || {
        refuse(ControlError::new(
            Code::NotFound,
            "the reader of this log has gone",
        ))
    };
    let reader = reader.ok_or_else(gone)?;
    if publication.messages.is_empty() && publication.error.is_none() {
        return Ok(());
    }
    let batch = LogBatch {
        messages: publication.messages,
        warning: publication.error,
    };
    reader.send(Ok(batch.to_wire())).await.map_err(|_| gone())
}
