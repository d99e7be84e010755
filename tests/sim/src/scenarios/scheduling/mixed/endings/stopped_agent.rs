//! The agent of the writer of a share stops, and its container runs on. The replacement waits until
//! the agent returns, or the operator runs the command that `status` gives.

use std::{sync::Arc, time::Duration};

use super::super::{
    super::operator::{count, recovered},
    observe, remedies,
};
use crate::{
    cluster::Cluster, env::sleep, invariants::promises::writers::SHARE, scenarios::nemesis,
};

/// The node is down after 15 s, and a lost one would have lost its tasks by then.
const WAIT: Duration = Duration::from_secs(20);
const OUTAGE: Duration = Duration::from_secs(30);

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    let host = cluster
        .host_running(SHARE)
        .ok_or("the share has no writer")?;
    nemesis::kill_agent(cluster, host.id, OUTAGE);
    sleep(WAIT).await;

    if cluster.env.chance(500) {
        let remedy = remedies::advised(cluster, "service", SHARE);
        remedies::run(
            cluster,
            &remedy.ok_or("the wait for a writer is no problem")?,
        )
        .await?;
        observe(cluster, "a drain does not end the wait", |_, containers| {
            let mut others = containers.iter().filter(|task| task.node != host.node_id);
            let is_replaced = others.any(|task| task.service_annotations.name == SHARE);
            (is_replaced && !host.has_agent()).ok_or_else(|| format!("{SHARE} waits for the agent"))
        })
        .await?;
        nemesis::activate_everything(cluster).await;
    }
    count(cluster, "stopped agents of a share");
    recovered(cluster).await
}
