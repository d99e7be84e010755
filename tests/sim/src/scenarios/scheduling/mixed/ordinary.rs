//! One of the ordinary stacks beside the other services, with its invariants before the faults.

use std::sync::Arc;

use super::super::{
    operator::{eventually, insist},
    stacks::{
        deployment::{Deployment, name},
        table::{Mode, STACKS, VOLUMES},
    },
};
use crate::{
    cluster::{Cluster, requests::Request},
    env::lock,
};

pub(super) async fn deploy(cluster: &Arc<Cluster>) -> Result<Deployment, String> {
    let env = &cluster.env;
    let stack = &STACKS[env.index(STACKS.len())];
    // The operator adopts copies at random, which would leave the other stacks waiting.
    let moves = stack.has_single_copies() && stack.has_simple_mounts() && env.chance(300);
    env.trace(format_args!("stack {}, moves: {moves}", stack.name));
    {
        let ledger = &mut lock(&cluster.history.inner).scheduling.promises.data;
        if !stack.has_single_copies() || !stack.has_simple_mounts() {
            ledger.scattered.extend(VOLUMES);
        }
    }
    let mut deployment = Deployment::new(cluster, stack, env.index(6), moves);
    let places = deployment.create().await?;
    deployment.crash(deployment.order[0], &places).await?;
    Ok(deployment)
}

/// Checks that a release after the faults runs whole, and removes what would never come to rest.
pub(super) async fn finish(mut deployment: Deployment) -> Result<(), String> {
    deployment.release = u64::MAX;
    deployment.deploy().await?;
    let cluster = &deployment.cluster;
    eventually(cluster, "without faults", |it| {
        deployment.check_runs(&it.store)
    })
    .await?;
    for member in &deployment.order {
        if matches!(member.mode, Mode::OneShot | Mode::Cron) {
            insist(cluster, Request::RemoveService { name: name(member) }).await?;
        }
    }
    Ok(())
}
