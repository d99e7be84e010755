//! Passes a step of `import docker` to a node, and its reply back, one JSON value on each line.

use axum::extract::{Path, Request, State};
use futures::StreamExt as _;
use swarm_api::HttpError;
use swarm_model::agent_call::{AgentRequest, ImportReply, ReplyItem};

use crate::{
    Api,
    http::request::{HandlerResult, json_lines, json_request},
    routes::lookup,
};

pub(crate) async fn step(
    State(api): State<Api>,
    Path(node): Path<String>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let step = serde_json::from_slice(&body);
    let step = step.map_err(|error| HttpError::invalid(format!("invalid step: {error}")))?;
    lookup::manager(&api).await?;
    let node = lookup::node(&api, &node).await?;
    let request = AgentRequest::Import(step);
    let items = api.control.open_agent(&node.id, &request).await;
    Ok(json_lines(items.filter_map(|item| {
        std::future::ready(match item {
            Ok(ReplyItem::Import(reply)) => Some(reply),
            Ok(_) => None,
            Err(failure) => Some(ImportReply::Failed(failure.to_string())),
        })
    })))
}
