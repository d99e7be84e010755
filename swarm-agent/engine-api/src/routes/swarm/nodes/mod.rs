//! `/nodes`, and the routes that list or import what runs on the nodes.

pub(super) mod containers;
pub(super) mod import;
pub(super) mod stats;

use axum::{
    extract::{Path, Request, State},
    http::StatusCode,
};
use swarm_api::{
    filters, json,
    logs::flag,
    swarm::node::{Node, NodeSpec},
};
use swarm_model::labels::{review, table::Kind};

use crate::{
    Api,
    access::audit,
    http::request::{HandlerResult, Query, empty, json_request, object_version, ok, parse_filters},
    routes::{
        labels,
        lookup::{manager, node, node_to_remove},
    },
};

pub(crate) async fn list(State(api): State<Api>, query: Query) -> HandlerResult {
    let filters = parse_filters(&query, filters::NODES)?;
    manager(&api).await?;
    let mut listed = Vec::new();
    for node in api.control.nodes().await? {
        if filters::node(&filters, &node) {
            listed.push(Node::from_core(&node));
        }
    }
    ok(&listed)
}

pub(crate) async fn inspect(State(api): State<Api>, Path(id): Path<String>) -> HandlerResult {
    manager(&api).await?;
    ok(&Node::from_core(&node(&api, &id).await?))
}

pub(crate) async fn update(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let spec: NodeSpec = json::parse(&body)?;
    let version = object_version(&query, "node")?;
    manager(&api).await?;
    let spec = spec.into_core()?;
    let mut node = node(&api, &id).await?;
    let before = Node::from_core(&node).spec;
    node.spec.clone_from(&spec);
    audit::fields(&json::changed_members(
        &before,
        &Node::from_core(&node).spec,
    ));
    let warnings = review::warnings(Kind::Node, &spec.annotations.labels);
    api.control.update_node(&node.id, version, &spec).await?;
    labels::log(&format!("node {}", node.id), &warnings);
    empty(StatusCode::OK)
}

pub(crate) async fn remove(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> HandlerResult {
    manager(&api).await?;
    let node = node_to_remove(&api, &id).await?;
    api.control
        .remove_node(node.id.as_str(), flag(&query, "force"))
        .await?;
    empty(StatusCode::OK)
}
