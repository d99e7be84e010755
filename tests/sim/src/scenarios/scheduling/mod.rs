//! A scenario for each scheduling feature. Each deploys its services, lets an operator use the
//! feature while the nemesis works, and then checks what the feature promises once the faults end.

mod cron;
mod operator;
mod rebalancing;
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
    chaos::form(cluster).await?;
    let level = || feature_level::of(&lock(&cluster.history.inner).store);
    let is_current = || level() == feature_level::CURRENT;
    chaos::until(cluster, "the feature level", is_current).await?;
    lock(&cluster.history.inner).scheduling.feature = Some(feature);
    match feature {
        Feature::Versions => versions::run(cluster).await?,
        Feature::Cron => cron::run(cluster, seed).await?,
        Feature::StartOrder => start_order::run(cluster).await?,
        Feature::Rebalancing => rebalancing::run(cluster).await?,
    }
    chaos::come_to_rest(cluster).await
}
