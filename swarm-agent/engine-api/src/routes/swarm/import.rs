//! Passes a step of `import docker` to a node, and its reply back, one JSON value on each line.

use axum::extract::{Path, Request, State};
use swarm_api::HttpError;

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
    Ok(json_lines(api.control.import(&node.id, step).await))
}
