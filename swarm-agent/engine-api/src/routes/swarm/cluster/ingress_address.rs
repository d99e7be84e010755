//! Has the nodes probe for a new ingress address before the swarm takes it.

use std::time::Duration;

use swarm_api::HttpError;
use swarm_model::{
    agent_call::{AgentRequest, ReplyItem},
    labels::ingress_address::{addresses, check_free, constraints},
    types::ClusterSpec,
};

use crate::{Api, http::error::ApiError, routes::swarm::all_nodes};

const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Refuses an address that is in use, or that no node can hold.
pub(super) async fn probe_new(
    api: &Api,
    before: &ClusterSpec,
    spec: &ClusterSpec,
) -> Result<(), ApiError> {
    let labels = &spec.annotations.labels;
    let [known, wanted] =
        [&before.annotations.labels, labels].map(|it| addresses(it).unwrap_or_default());
    for address in wanted.into_iter().filter(|it| !known.contains(it)) {
        let constraints =
            constraints(labels).map_err(|error| HttpError::invalid(error.to_string()))?;
        let (nodes, request) = (
            api.control.nodes().await?,
            AgentRequest::ProbeAddress(address),
        );
        let replies = all_nodes::call(api, nodes, &request, Some(NODE_TIMEOUT)).await;
        let reports = replies.items.iter().filter_map(|(node, items)| {
            let ReplyItem::Address(report) = items.first()? else {
                return None;
            };
            Some((node, report))
        });
        let reports: Vec<_> = reports.collect();
        if let Some(failure) = replies.failures.first().filter(|_| reports.is_empty()) {
            let text = format!("no node can probe for {address}: {}", failure.row.message);
            return Err(HttpError::new(503, text).into());
        }
        check_free(address, &constraints, &reports).map_err(HttpError::invalid)?;
    }
    Ok(())
}
