//! The settings of `swarm init --force-new-cluster` on a member, whose swarm has settings already.
//! Those that the request omits stay.

use swarm_api::{HttpError, swarm::cluster::InitRequest};
use swarm_model::{
    id::NodeId,
    requests::{ClusterChange, TokenRotation},
    types::{Availability, DEFAULT_SUBNET_SIZE},
};

use crate::{Api, http::error::ApiError};

/// Refuses the settings that a swarm cannot change in this request.
pub(super) fn check(request: &InitRequest) -> Result<(), HttpError> {
    let refusal = if request.data_path_port != 0 {
        "--data-path-port: omit it, and run `swarm update --data-path-port` afterwards"
    } else if !request.default_addr_pool.is_empty() {
        "--default-addr-pool: the swarm keeps its pools, so omit it"
    } else if request.subnet_size() != DEFAULT_SUBNET_SIZE {
        "--default-addr-pool-mask-length: the swarm keeps its pools, so omit it"
    } else {
        return Ok(());
    };
    Err(HttpError::invalid(format!(
        "--force-new-cluster cannot apply {refusal}"
    )))
}

/// Applies the other settings, once the node leads its new cluster.
pub(super) async fn apply(
    api: &Api,
    request: InitRequest,
    node: &NodeId,
    availability: Option<Availability>,
) -> Result<(), ApiError> {
    let cluster = api.control.cluster_view().await?.cluster;
    let mut given = request.spec;
    let mut labels = cluster.spec.annotations.labels.clone();
    labels.extend(given.labels.unwrap_or_default());
    given.labels = Some(labels);
    // A request cannot tell an omitted autolock from one that is turned off.
    given.encryption_config.auto_lock_managers |= cluster.spec.auto_lock_managers;

    let spec = given.into_core(&cluster.spec)?;
    if spec != cluster.spec {
        let change = ClusterChange {
            version: cluster.meta.version,
            spec,
            rotation: TokenRotation::default(),
            root: None,
        };
        api.control.update_cluster(&change).await?;
    }

    if let Some(availability) = availability {
        let mut node = crate::routes::lookup::node(api, node.as_str()).await?;
        node.spec.availability = availability;
        let version = node.meta.version;
        api.control
            .update_node(&node.id, version, &node.spec)
            .await?;
    }
    Ok(())
}
