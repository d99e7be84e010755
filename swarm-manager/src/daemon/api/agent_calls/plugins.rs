//! Calls a plugin of this host through its agent, which listens to the leader like every other.

use std::time::Duration;

use serde::{Serialize, de::DeserializeOwned};
use swarm_model::agent_call::{
    AgentRequest, CallFailure, MAX_PLUGIN_REPLY_BYTES, PLUGIN_TIMEOUT, PluginCall, PluginFailure,
    PluginFault, PluginMethod, ReplyItem,
};
use swarm_proto::Wire as _;
use tokio::time::timeout;

use super::relay::{ACCEPT_TIMEOUT, Accepted, begin_when_connected, next_part};
use crate::daemon::Running;

/// The agent's own timeout comes first, unless the agent is stuck.
const REPLY_TIMEOUT: Duration = PLUGIN_TIMEOUT.saturating_add(ACCEPT_TIMEOUT);

/// Calls a plugin, and ends within 25 s. Works only on the leader. No lock is held meanwhile, and a
/// request that was sent is never repeated.
pub(crate) async fn call_plugin<Q: Serialize + Sync, R: DeserializeOwned>(
    running: &Running,
    plugin: &str,
    method: PluginMethod,
    request: &Q,
) -> Result<R, PluginFailure> {
    let failed = |fault, reason: String| PluginFailure::new(fault, plugin, method, &reason);
    let of_agent = |fault, failure: CallFailure| {
        failed(fault, format!("manager {}: {failure}", hostname(running)))
    };
    let body = serde_json::to_string(request);
    let call = PluginCall {
        plugin: plugin.to_owned(),
        method,
        body: body.map_err(|error| failed(PluginFault::NotSent, error.to_string()))?,
    };
    let (node, request) = (running.node_id(), AgentRequest::Plugin(call));
    let accepted = timeout(
        ACCEPT_TIMEOUT,
        begin_when_connected(running, &node, &request),
    )
    .await;
    let accepted = accepted.unwrap_or(Err(CallFailure::NotConnected));
    let accepted = accepted.map_err(|failure| of_agent(PluginFault::NotSent, failure))?;
    let reply = timeout(REPLY_TIMEOUT, read_reply(accepted)).await;
    match reply.unwrap_or(Err(CallFailure::Timeout)) {
        Ok(Ok(body)) => serde_json::from_slice(&body)
            .map_err(|error| failed(PluginFault::Unknown, format!("invalid reply: {error}"))),
        Ok(Err(mut failure)) => {
            if failure.fault == PluginFault::NotSent {
                failure.message = format!("{failure} on manager {}", hostname(running));
            }
            Err(failure)
        }
        Err(failure) => Err(of_agent(PluginFault::Unknown, failure)),
    }
}

/// The plugin's JSON, or its failure.
async fn read_reply(mut call: Accepted) -> Result<Result<Vec<u8>, PluginFailure>, CallFailure> {
    let invalid = || CallFailure::Error("its agent has sent an invalid reply".to_owned());
    let mut body = Vec::new();
    loop {
        let part = next_part(&mut call.upload).await?;
        if let Some(failure) = part.failure {
            return Err(CallFailure::from_wire(failure).unwrap_or_else(|_| invalid()));
        }
        for item in part.items {
            match ReplyItem::from_wire(item) {
                Ok(ReplyItem::Data(bytes)) if body.len() < MAX_PLUGIN_REPLY_BYTES => {
                    body.extend(bytes);
                }
                Ok(ReplyItem::PluginFailure(failure)) => return Ok(Err(failure)),
                Ok(_) | Err(_) => return Err(invalid()),
            }
        }
        if part.last {
            return Ok(Ok(body));
        }
    }
}

fn hostname(running: &Running) -> String {
    let (id, store) = (running.node_id(), running.raft.store().read());
    let description = store.node(&id).and_then(|node| node.description.as_ref());
    description.map_or_else(|| id.to_string(), |it| it.hostname.clone())
}
