//! Warns the reader of a followed log that a node is down, and its output missing.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use swarm_model::{
    id::NodeId,
    logs::query::LogSource,
    store::Store,
    types::{NodeState, Task},
};
use swarm_proto::{
    Wire as _,
    client::{LogBatch, LogMessage, LogSelector},
    wire,
};
use tokio::sync::mpsc;
use tonic::Status;

use super::tasks_of;
use crate::{clock::now, daemon::Running};

/// How often a log that is followed is checked for nodes that are down.
const GAP_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Reports the nodes of a followed log that are down, once for each outage, until the reader has
/// gone. Docker's clients stop reading at an error, and take only lines of tasks. So this is a line
/// on the standard error of the node's newest task.
pub(super) async fn report_gaps(
    running: &Running,
    followed: Option<LogSelector>,
    reader: &mpsc::Sender<Result<wire::LogBatch, Status>>,
) {
    let Some(selector) = followed else {
        return reader.closed().await;
    };
    let mut reported = BTreeSet::new();
    loop {
        let batch = LogBatch {
            messages: new_gaps(&running.raft.store().read(), &selector, &mut reported),
            warning: None,
        };
        if !batch.messages.is_empty() && reader.send(Ok(batch.to_wire())).await.is_err() {
            return;
        }
        tokio::time::sleep(GAP_CHECK_PERIOD).await;
    }
}

/// A line for each node with selected tasks that is down and not among the `reported` ones.
fn new_gaps(
    store: &Store,
    selector: &LogSelector,
    reported: &mut BTreeSet<NodeId>,
) -> Vec<LogMessage> {
    let is_down = |node: &NodeId| {
        let node = store.node(node);
        node.is_some_and(|node| node.status.state == NodeState::Down)
    };
    reported.retain(is_down);
    let mut tasks: Vec<&Task> = tasks_of(store, selector)
        .filter(|task| is_down(&task.node))
        .collect();
    tasks.sort_by_key(|task| std::cmp::Reverse(task.meta.created_at));
    tasks.retain(|task| reported.insert(task.node.clone()));
    let line = |task: &Task| {
        let node = task.node.clone();
        let text = format!(
            "warning: incomplete log stream. node {node} is down, and the output of its tasks is missing\n"
        );
        LogMessage {
            service: task.service.clone(),
            task: task.id.clone(),
            node,
            timestamp: now(),
            stream: LogSource::Stderr,
            data: text.into_bytes(),
            attributes: BTreeMap::new(),
        }
    };
    tasks.into_iter().map(line).collect()
}
