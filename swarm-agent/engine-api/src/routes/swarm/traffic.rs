//! `/traffic`: what passes all nodes. It comes the way that logs come.

use axum::extract::State;
use futures::StreamExt as _;
use serde::{Serialize, de::DeserializeOwned};
use swarm_api::{
    logs::LogQuery,
    traffic::{Connection, OfNode, Report, ServiceTraffic},
};
use swarm_core::{
    id::NodeId,
    model::{Node, NodeState},
};

use crate::{
    Api, LogSelector,
    http::request::{HandlerResult, ok},
    routes::lookup::manager,
};

pub(crate) async fn connections(State(api): State<Api>) -> HandlerResult {
    report::<Connection>(&api, LogSelector::Connections).await
}

pub(crate) async fn services(State(api): State<Api>) -> HandlerResult {
    report::<ServiceTraffic>(&api, LogSelector::Services).await
}

async fn report<T: DeserializeOwned + Serialize>(
    api: &Api,
    of: fn(Vec<NodeId>) -> LogSelector,
) -> HandlerResult {
    manager(api).await?;
    let mut nodes = api.control.nodes().await?;
    nodes.retain(|node| node.status.state == NodeState::Ready);
    let asked = nodes.iter().map(|node| node.id.clone()).collect();
    let mut lines = api.control.logs(of(asked), LogQuery::default()).await?;
    let mut report = Report {
        rows: Vec::new(),
        warning: None,
    };
    while let Some(line) = lines.next().await {
        match line {
            Ok(line) => {
                let from = line.origin.and_then(|origin| name(&nodes, &origin.node));
                // A later release may tell something else.
                if let (Some(node), Ok(row)) = (from, serde_json::from_slice::<T>(&line.data)) {
                    report.rows.push(OfNode { node, row });
                }
            }
            Err(error) => {
                let reasons = error.message.rsplit_once("reasons: ");
                let reasons = reasons.map_or(error.message.as_str(), |(_, reasons)| reasons);
                report.warning = Some(format!("not all nodes have answered: {reasons}"));
            }
        }
    }
    ok(&report)
}

fn name(nodes: &[Node], id: &NodeId) -> Option<String> {
    let node = nodes.iter().find(|node| node.id == *id)?;
    Some(node.description.as_ref()?.hostname.clone())
}
