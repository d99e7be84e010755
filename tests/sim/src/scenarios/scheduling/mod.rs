//! A scenario for each scheduling feature, and `mixed` for all together. Each deploys its services, lets an operator use the
//! feature while the nemesis works, and then checks what the feature promises once the faults end.

mod cron;
mod mixed;
mod operator;
mod rebalancing;
mod releases;
pub(crate) mod stacks;
mod start_order;
mod versions;

use std::sync::Arc;

use swarm_model::feature_level;

use crate::{
    cluster::Cluster,
    env::{Feature, lock},
    scenarios::chaos,
};

pub(super) async fn whole_life(
    cluster: &Arc<Cluster>,
    feature: Feature,
    seed: u64,
) -> Result<(), String> {
    if feature == Feature::Mixed {
        // A single manager loses its quorum to a voter that is behind.
        chaos::form_with(cluster, |env| 2 * env.below(2)).await?;
    } else {
        chaos::form(cluster).await?;
    }
    await_feature_level(cluster).await?;
    lock(&cluster.history.inner).scheduling.feature = Some(feature);
    match feature {
        Feature::Versions => versions::run(cluster).await?,
        Feature::Cron => cron::run(cluster, seed).await?,
        Feature::StartOrder => start_order::run(cluster).await?,
        Feature::Rebalancing => rebalancing::run(cluster).await?,
        Feature::Releases => releases::run(cluster).await?,
        Feature::Mixed => mixed::run(cluster).await?,
    }
    chaos::come_to_rest(cluster).await
}

async fn await_feature_level(cluster: &Cluster) -> Result<(), String> {
    let level = || feature_level::of(&lock(&cluster.history.inner).store);
    let is_current = || level() == feature_level::CURRENT;
    chaos::until(cluster, "the feature level", is_current).await
}
