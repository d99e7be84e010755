//! Sends one request to the agents of many nodes, and names those that do not reply.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use swarm_api::{
    swarm::extensions::volume_home::hostname,
    traffic::{Failure, OfNode},
};
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, Reply},
    types::{Node, NodeState},
};

use crate::{Api, state::polls::Replies};

/// For a request that is repeated every few seconds, so that one silent node does not hold up the
/// figures of all.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of nodes that are called at the same time.
const CONCURRENT_CALLS: usize = 128;

/// Without a `timeout`, each call has that of the leader.
pub(super) async fn call(
    api: &Api,
    nodes: Vec<Node>,
    request: &AgentRequest,
    timeout: Option<Duration>,
) -> Replies {
    let calls = stream::iter(nodes).map(|node| async move {
        let reply = call_one(api, &node, request, timeout).await;
        (node, reply)
    });
    let mut all: Vec<_> = calls.buffer_unordered(CONCURRENT_CALLS).collect().await;
    all.sort_by_cached_key(|(node, _)| hostname(node));
    let mut replies = Replies::default();
    for (node, reply) in all {
        match reply {
            Ok(items) => replies.items.push((node, items)),
            Err(failure) => replies.failures.push(OfNode {
                node: hostname(&node),
                row: failure.into(),
            }),
        }
    }
    replies
}

async fn call_one(
    api: &Api,
    node: &Node,
    request: &AgentRequest,
    timeout: Option<Duration>,
) -> Reply {
    if node.status.state == NodeState::Down {
        return Err(CallFailure::NotConnected);
    }
    let reply = api.control.call_agent(&node.id, request);
    let Some(timeout) = timeout else {
        return reply.await;
    };
    let reply = tokio::time::timeout(timeout, reply).await;
    reply.unwrap_or(Err(CallFailure::Timeout))
}

/// A line of a warning for each node.
pub(super) fn failure_lines(failures: &[OfNode<Failure>]) -> Vec<String> {
    let line =
        |of: &OfNode<Failure>| format!("no report from node {}: {}", of.node, of.row.message);
    failures.iter().map(line).collect()
}
