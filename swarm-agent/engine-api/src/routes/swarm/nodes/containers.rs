//! `/swarm.v1/containers`: the standalone containers of all nodes.

use std::time::Duration;

use axum::{Extension, extract::State};
use swarm_api::{
    swarm::extensions::volume_home::hostname,
    traffic::{OfNode, Report},
};
use swarm_model::agent_call::{AgentRequest, ReplyItem};

use crate::{
    Api, Role,
    access::Caller,
    http::{
        error::ApiError,
        request::{HandlerResult, ok},
    },
    routes::{
        lookup,
        swarm::all_nodes::{self, POLL_TIMEOUT},
    },
};

/// Viewers share the nodes' replies for this long.
const MAX_AGE: Duration = Duration::from_secs(2);

pub(crate) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> HandlerResult {
    lookup::manager(&api).await?;
    let poll = async {
        let nodes = api.control.nodes().await?;
        let replies = all_nodes::call(&api, nodes, &AgentRequest::Containers, Some(POLL_TIMEOUT));
        Ok::<_, ApiError>(replies.await)
    };
    let replies = api.polls.containers.get((), MAX_AGE, poll).await?;
    let mut rows = Vec::new();
    for (node, items) in &replies.items {
        for item in items {
            let ReplyItem::Container(container) = item else {
                continue;
            };
            let (node, mut row) = (hostname(node), container.clone());
            // As in a service's specification, only an admin sees mounts.
            if caller.role != Role::Admin {
                row.volumes.clear();
            }
            rows.push(OfNode { node, row });
        }
    }
    let lines = all_nodes::failure_lines(&replies.failures);
    ok(&Report {
        rows,
        failures: replies.failures.clone(),
        omitted: 0,
        warning: (!lines.is_empty()).then(|| lines.join("\n")),
    })
}
