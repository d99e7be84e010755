//! What the warnings about labels need of the swarm, and where those go that no client prints.

use swarm_model::{
    labels::policy,
    requests::ServiceSelection,
    types::{Annotations, Labels},
};
use tracing::warn;

use crate::{Api, http::error::ApiError};

/// The services that the rules among these labels may select. None are read without a policy.
pub(super) async fn selectable(api: &Api, labels: &Labels) -> Result<Vec<Annotations>, ApiError> {
    if !policy::is_set(labels) {
        return Ok(Vec::new());
    }
    let services = api
        .control
        .services(ServiceSelection::ALL)
        .await?
        .into_iter();
    Ok(services.map(|service| service.spec.annotations).collect())
}

/// Docker's client prints no warning about a network, and the API has none for nodes and volumes.
pub(super) fn log(object: &str, warnings: &[String]) {
    for warning in warnings {
        warn!(object, "{}", warning.escape_debug());
    }
}
