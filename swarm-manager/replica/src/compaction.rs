//! Makes snapshots and deletes old log entries according to the cluster's settings. openraft's own
//! policy cannot change after the start, but the settings can.

use openraft::{async_runtime::watch::WatchReceiver as _, type_config::TypeConfigExt as _};
use swarm_manager_core::log_compaction::{Compaction, LogExtent, compaction};

use crate::{node::RaftNode, platform::Platform, timing::METRICS_PAUSE};

/// Watches the log and the settings until Raft stops.
pub async fn run<P: Platform>(raft: RaftNode<P>) {
    let mut log = raft.raft().data_metrics();
    let mut asked = 0;
    loop {
        let extent = {
            let metrics = log.borrow_watched();
            LogExtent {
                applied: metrics.last_applied.as_ref().map_or(0, |id| id.index),
                snapshot: metrics.snapshot.as_ref().map_or(0, |id| id.index),
                purged: metrics.purged.as_ref().map_or(0, |id| id.index),
                asked,
            }
        };
        let spec = raft.store().read().cluster().map(|it| it.spec.clone());
        let next = {
            let mut sizes = raft.store().log_sizes();
            sizes.forget(extent.purged);
            compaction(extent, &sizes, &spec.unwrap_or_default())
        };
        let trigger = raft.raft().trigger();
        let done = match next {
            Some(Compaction::Snapshot) => {
                asked = extent.applied;
                tracing::info!(applied = asked, "making a snapshot");
                trigger.snapshot().await
            }
            Some(Compaction::Purge(upto)) => trigger.purge_log(upto).await,
            None => Ok(()),
        };
        if let Err(error) = done {
            tracing::debug!(%error, "compaction of the log has stopped");
            return;
        }
        P::Types::sleep(METRICS_PAUSE).await;
        if log.changed().await.is_err() {
            return;
        }
    }
}
