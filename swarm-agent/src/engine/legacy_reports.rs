//! Requests flows and traffic as release 0.2.0 does: as a log whose lines are JSON. Used when the
//! node or the leader is of that release. `cluster::legacy_reports` is the other end.

use swarm_model::{
    agent_call::{AgentRequest, CallFailure, Connection, Reply, ReplyItem},
    error::ControlError,
    id::NodeId,
    logs::query::LogQuery,
};
use swarm_proto::client::{AGENT_CALL_TIMEOUT, LogSelector, LogsClient};
use tokio::time::timeout;

/// The reply that the node would give to a call.
pub(super) async fn request(logs: &LogsClient, node: &NodeId, request: &AgentRequest) -> Reply {
    let mut selector = LogSelector::default();
    match request {
        AgentRequest::Flows { .. } => selector.connections_of.push(node.clone()),
        AgentRequest::Traffic => selector.services_of.push(node.clone()),
        AgentRequest::Drops
        | AgentRequest::Verify
        | AgentRequest::Policy
        | AgentRequest::Matrix(_)
        | AgentRequest::Exec(_)
        | AgentRequest::Import(_)
        | AgentRequest::Volumes { .. }
        | AgentRequest::ReadVolume(_)
        | AgentRequest::ProbeAddress(_)
        | AgentRequest::FindImage { .. }
        | AgentRequest::Probe(_)
        | AgentRequest::Plugin(_)
        | AgentRequest::Backup(_)
        | AgentRequest::Usage
        | AgentRequest::Capture(_)
        | AgentRequest::Containers
        | AgentRequest::Diagnostics { .. }
        | AgentRequest::ReadBlob { .. } => return Err(CallFailure::Unsupported),
    }
    let reply = timeout(AGENT_CALL_TIMEOUT, read(logs, &selector, request)).await;
    reply.unwrap_or(Err(CallFailure::Timeout))
}

async fn read(logs: &LogsClient, selector: &LogSelector, request: &AgentRequest) -> Reply {
    let failed = |error: ControlError| CallFailure::Error(error.message);
    let query = LogQuery::default();
    let mut reader = logs.subscribe(selector, &query).await.map_err(failed)?;
    let (mut items, mut omitted) = (Vec::new(), 0);
    while let Some(batch) = reader.next().await.map_err(failed)? {
        if let Some(warning) = batch.warning {
            return Err(CallFailure::Error(warning));
        }
        for line in batch.messages {
            let AgentRequest::Flows { service, limit } = request else {
                items.push(ReplyItem::Traffic(parse(&line.data)?));
                continue;
            };
            // The node sends all connections, so the filter and the limit apply here.
            let row: Connection = parse(&line.data)?;
            if service.is_some() && row.service != *service {
                continue;
            }
            if (items.len() as u64) < *limit {
                items.push(ReplyItem::Connection(row));
            } else {
                omitted += 1;
            }
        }
    }
    items.extend((omitted > 0).then_some(ReplyItem::Omitted(omitted)));
    Ok(items)
}

fn parse<T: serde::de::DeserializeOwned>(line: &[u8]) -> Result<T, CallFailure> {
    serde_json::from_slice(line)
        .map_err(|error| CallFailure::Error(format!("invalid row: {error}")))
}
