//! `/traffic/matrix`: the sum of what all nodes have counted. Requests that arrive together share
//! one poll of the nodes.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use axum::extract::State;
use swarm_api::{
    HttpError,
    swarm::extensions::volume_home::hostname,
    traffic::{
        Failure, OfNode,
        matrix::{self, History, MAX_SINCE, Matrix},
    },
};
use swarm_model::{
    agent_call::{AgentRequest, ReplyItem},
    matrix::{Coverage, EdgeFilter, EdgeRow, MatrixQuery, SAMPLE_PERIOD, Sample, merge, steps},
    requests::ServiceSelection,
};

use crate::{
    Api,
    http::{
        error::ApiError,
        request::{HandlerResult, Query, ok},
    },
    routes::{
        lookup,
        swarm::all_nodes::{self, POLL_TIMEOUT, failure_lines},
    },
};

/// A node is named in the warning if its history is shorter than the others' by so many seconds.
const SHORTER_BY: u64 = 60;

pub(crate) async fn edges(State(api): State<Api>, query: Query) -> HandlerResult {
    lookup::manager(&api).await?;
    let since_s = since(&query)?;
    let poll = async {
        api.matrix.pace(since_s).await;
        poll_edges(&api, since_s).await
    };
    let all = api.matrix.edges.get(since_s, Duration::ZERO, poll).await?;
    let stack = text(&query, matrix::STACK);
    if stack.is_empty() {
        return ok(&*all);
    }
    let mut some = Arc::unwrap_or_clone(all);
    some.retain_stack(stack);
    ok(&some)
}

pub(crate) async fn history(State(api): State<Api>, query: Query) -> HandlerResult {
    lookup::manager(&api).await?;
    let port = match text(&query, matrix::PORT) {
        "" => None,
        port => Some((port.parse()).map_err(|_| HttpError::invalid_value(matrix::PORT, port))?),
    };
    let query = MatrixQuery {
        since_s: since(&query)?,
        samples_of: Some(EdgeFilter {
            source: text(&query, matrix::SOURCE).to_owned(),
            destination: text(&query, matrix::DESTINATION).to_owned(),
            protocol: text(&query, matrix::PROTOCOL).to_owned(),
            port,
        }),
    };
    let poll = poll_history(&api, query.clone());
    let history = api.matrix.histories.get(query, Duration::ZERO, poll);
    ok(&*history.await?)
}

fn text<'a>(query: &'a Query, name: &str) -> &'a str {
    query.get(name).map_or("", String::as_str)
}

/// In whole samples, so that similar requests share a poll.
fn since(query: &Query) -> Result<u32, HttpError> {
    let seconds = match text(query, matrix::SINCE) {
        "" => MAX_SINCE,
        given => (given.parse::<u64>().ok().filter(|seconds| *seconds > 0))
            .ok_or_else(|| HttpError::invalid_value(matrix::SINCE, given))?,
    };
    let rounded = seconds
        .min(MAX_SINCE)
        .next_multiple_of(SAMPLE_PERIOD.as_secs());
    Ok(u32::try_from(rounded).unwrap_or(u32::MAX))
}

async fn poll_edges(api: &Api, since_s: u32) -> Result<Matrix, ApiError> {
    let query = MatrixQuery {
        since_s,
        samples_of: None,
    };
    let (polled, services) = (
        poll(api, query).await?,
        api.control.services(ServiceSelection::ALL).await?,
    );
    let rows = polled.nodes.iter();
    let rows = rows.flat_map(|node| node.edges.iter().map(|row| (node.coverage, row)));
    Ok(Matrix {
        window: polled.window_s(),
        overflow: polled.overflow(),
        warning: polled.warning(),
        failures: polled.failures.clone(),
        ..Matrix::of(&merge(rows), &services)
    })
}

async fn poll_history(api: &Api, query: MatrixQuery) -> Result<History, ApiError> {
    // A silent node delays the end of the poll, but not the others' readings.
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let since_s = u64::from(query.since_s);
    let polled = poll(api, query).await?;
    let samples = polled.nodes.iter().flat_map(|node| &node.samples);
    let window = Duration::from_secs(polled.window_s().min(since_s));
    Ok(History {
        warning: polled.warning(),
        failures: polled.failures.clone(),
        ..History::of(&steps(samples, window), now.as_secs())
    })
}

/// The replies of all nodes.
struct Polled {
    nodes: Vec<NodeReply>,
    failures: Vec<OfNode<Failure>>,
}

#[derive(Default)]
struct NodeReply {
    hostname: String,
    coverage: Coverage,
    edges: Vec<EdgeRow>,
    samples: Vec<Sample>,
}

async fn poll(api: &Api, query: MatrixQuery) -> Result<Polled, ApiError> {
    let (nodes, request) = (api.control.nodes().await?, AgentRequest::Matrix(query));
    let replies = all_nodes::call(api, nodes, &request, Some(POLL_TIMEOUT)).await;
    let nodes = replies.items.into_iter().map(|(node, items)| {
        let mut reply = NodeReply {
            hostname: hostname(&node),
            ..NodeReply::default()
        };
        for item in items {
            if let ReplyItem::Coverage(coverage) = item {
                reply.coverage = coverage;
            } else if let ReplyItem::Edge(row) = item {
                reply.edges.push(*row);
            } else if let ReplyItem::EdgeSample(sample) = item {
                reply.samples.push(sample);
            }
        }
        reply
    });
    Ok(Polled {
        nodes: nodes.collect(),
        failures: replies.failures,
    })
}

impl NodeReply {
    const fn window_s(&self) -> u64 {
        self.coverage.window_ms.div_ceil(1000)
    }
}

impl Polled {
    fn window_s(&self) -> u64 {
        let windows = self.nodes.iter().map(NodeReply::window_s);
        windows.max().unwrap_or_default()
    }

    fn overflow(&self) -> u64 {
        let packets = self.nodes.iter().map(|node| node.coverage.overflow);
        packets.fold(0, u64::saturating_add)
    }

    fn warning(&self) -> Option<String> {
        let (mut lines, longest) = (failure_lines(&self.failures), self.window_s());
        for node in &self.nodes {
            let (name, window, overflow) =
                (&node.hostname, node.window_s(), node.coverage.overflow);
            if longest - window > SHORTER_BY {
                lines.push(format!(
                    "node {name} has counts of only the last {window} s"
                ));
            }
            if overflow > 0 {
                lines.push(format!(
                    "{overflow} packets are in no edge: the traffic matrix of node {name} was full"
                ));
            }
        }
        (!lines.is_empty()).then(|| lines.join("\n"))
    }
}
