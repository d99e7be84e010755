//! Replies to a manager of release 0.2.0, which requests flows and traffic as a log whose lines are
//! JSON. `engine::legacy_reports` is the other end.

use std::collections::BTreeMap;

use serde::Serialize;
use swarm_model::{
    id::{NodeId, ServiceId, TaskId},
    logs::query::LogSource,
};
use swarm_proto::client::{LogMessage, LogPublisher, LogSelector};

use crate::{config::Options, inspect::Inspector};

/// Lines in one message.
const BATCH_LINES: usize = 256;

/// Whether a log request is for a report of this node.
pub(super) fn is_requested(selector: &LogSelector, node: &NodeId) -> bool {
    selector.connections_of.contains(node) || selector.services_of.contains(node)
}

/// Sends the report, until it ends or the client has gone.
pub(super) async fn publish(
    publisher: &LogPublisher,
    selector: &LogSelector,
    node: &NodeId,
    options: Options,
) -> anyhow::Result<()> {
    let wants_flows = selector.connections_of.contains(node);
    let read = tokio::task::spawn_blocking(move || {
        let inspector = Inspector::open(&options)?;
        if wants_flows {
            json_lines(inspector.flows(None, usize::MAX)?.rows)
        } else {
            json_lines(inspector.traffic()?)
        }
    });
    let lines = read.await??;
    let timestamp = swarm_proto::now();
    for batch in lines.chunks(BATCH_LINES) {
        let messages = batch.iter().map(|data| LogMessage {
            service: ServiceId::default(),
            task: TaskId::default(),
            node: node.clone(),
            timestamp,
            stream: LogSource::Stdout,
            data: data.clone(),
            attributes: BTreeMap::new(),
        });
        if publisher.send(messages.collect()).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn json_lines<T: Serialize>(rows: Vec<T>) -> anyhow::Result<Vec<Vec<u8>>> {
    let lines = rows.into_iter().map(|row| serde_json::to_vec(&row));
    Ok(lines.collect::<Result<_, _>>()?)
}
