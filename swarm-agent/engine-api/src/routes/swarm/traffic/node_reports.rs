//! `/traffic`: calls the agents of the selected nodes, and merges their replies into one report.

use std::collections::BTreeMap;

use axum::{Extension, extract::State};
use serde::Serialize;
use swarm_api::{
    swarm::extensions::volume_home::hostname,
    traffic::{self, Failure, OfNode, Report},
};
use swarm_model::{
    agent_call::{AgentRequest, ReplyItem},
    types::{Node, NodeState, UserRole},
};

use crate::{
    Api,
    access::Caller,
    http::{
        error::ApiError,
        request::{HandlerResult, Query, ok},
    },
    routes::{lookup, swarm::all_nodes},
    state::polls::Replies,
};

/// Maximal number of connections in a report. Each node gets an equal part: the conntrack tables
/// of one node alone can hold more than a million.
const MAX_CONNECTIONS: usize = 250_000;

/// Unwraps the items of one variant of [`ReplyItem`].
macro_rules! rows_of {
    ($variant:ident) => {
        |item| {
            let ReplyItem::$variant(row) = item else {
                return None;
            };
            Some(row)
        }
    };
}

pub(crate) async fn connections(State(api): State<Api>, query: Query) -> HandlerResult {
    let nodes = selected(&api, &query).await?;
    let request = AgentRequest::Flows {
        service: parameter(&query, traffic::SERVICE).map(str::to_owned),
        limit: (MAX_CONNECTIONS / nodes.len().max(1)) as u64,
    };
    report(&api, nodes, &request, rows_of!(Connection)).await
}

pub(crate) async fn services(State(api): State<Api>, query: Query) -> HandlerResult {
    let nodes = selected(&api, &query).await?;
    report(&api, nodes, &AgentRequest::Traffic, rows_of!(Traffic)).await
}

pub(crate) async fn drops(State(api): State<Api>, query: Query) -> HandlerResult {
    let nodes = selected(&api, &query).await?;
    report(&api, nodes, &AgentRequest::Drops, rows_of!(Drops)).await
}

/// A name that a task has queried can carry data.
pub(crate) async fn policy(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> HandlerResult {
    let nodes = selected(&api, &query).await?;
    let row_of = |item| {
        let ReplyItem::Policy(mut row) = item else {
            return None;
        };
        row.names.retain(|_| caller.role == UserRole::Admin);
        Some(row)
    };
    report(&api, nodes, &AgentRequest::Policy, row_of).await
}

pub(crate) async fn verify(State(api): State<Api>, query: Query) -> HandlerResult {
    let nodes = selected(&api, &query).await?;
    report(&api, nodes, &AgentRequest::Verify, rows_of!(Verification)).await
}

fn parameter<'a>(query: &'a Query, name: &str) -> Option<&'a str> {
    let value = query.get(name).map(String::as_str);
    value.filter(|value| !value.is_empty())
}

/// The nodes that the request names, each once, or else those that are ready.
async fn selected(api: &Api, query: &Query) -> Result<Vec<Node>, ApiError> {
    lookup::manager(api).await?;
    let Some(names) = parameter(query, traffic::NODES) else {
        let mut nodes = api.control.nodes().await?;
        nodes.retain(|node| node.status.state == NodeState::Ready);
        return Ok(nodes);
    };
    let mut nodes = BTreeMap::new();
    for name in names.split(',') {
        let node = lookup::node(api, name).await?;
        nodes.insert(node.id.clone(), node);
    }
    Ok(nodes.into_values().collect())
}

async fn report<T: Serialize>(
    api: &Api,
    nodes: Vec<Node>,
    request: &AgentRequest,
    row_of: impl Fn(ReplyItem) -> Option<T>,
) -> HandlerResult {
    let Replies { items, failures } = all_nodes::call(api, nodes, request, None).await;
    let (mut rows, mut omitted) = (Vec::new(), 0_u64);
    for (node, items) in items {
        for item in items {
            if let ReplyItem::Omitted(count) = item {
                omitted = omitted.saturating_add(count);
            } else if let Some(row) = row_of(item) {
                let node = hostname(&node);
                rows.push(OfNode { node, row });
            }
        }
    }
    let warning = warning(&failures, omitted);
    ok(&Report {
        rows,
        failures,
        omitted,
        warning,
    })
}

fn warning(failures: &[OfNode<Failure>], omitted: u64) -> Option<String> {
    let mut lines = all_nodes::failure_lines(failures);
    if omitted > 0 {
        lines.push(format!(
            "{omitted} more connections are not listed: select a service or fewer nodes, or run \
             `swarm-agent datapath flows` on a node"
        ));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}
