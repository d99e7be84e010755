//! The last part of a run: one situation in a healthy swarm, whose outcome other faults would blur.

mod lost_host;
mod old_disk;
mod rest;
mod stopped_agent;

use std::sync::Arc;

use swarm_model::types::{Availability, FileKind};

use super::{
    super::operator::{count, insist},
    check_placements,
};
use crate::{
    cluster::{
        Cluster,
        requests::{OFF_SITE, Request},
    },
    env::lock,
    invariants::promises::writers::SHARE,
};

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    let (has_backups, has_share) = {
        let store = &lock(&cluster.history.inner).store;
        let secret = store.file_by_name(FileKind::Secret, OFF_SITE);
        (secret.is_some(), store.service_by_name(SHARE).is_some())
    };
    match cluster.env.below(10) {
        0..3 if !has_backups => rest::run(cluster).await,
        0..3 => drain(cluster).await,
        3..5 => old_disk::run(cluster).await,
        5..8 if has_share => stopped_agent::run(cluster).await,
        _ => lost_host::run(cluster).await,
    }
}

/// Drains the node of a container with a mount.
async fn drain(cluster: &Arc<Cluster>) -> Result<(), String> {
    let mut containers = cluster.containers();
    containers.retain(|task| !task.spec.container.mounts.is_empty());
    let task = cluster.env.pick(&containers).ok_or("no mount")?;

    let (node, availability) = (task.node.clone(), Availability::Drain);
    insist(cluster, Request::SetAvailability { node, availability }).await?;
    check_placements(cluster).await?;
    count(cluster, "drains without faults");
    Ok(())
}
