//! The loop of [`TrialClock`]: reads the nodes' traffic counters when a timed trial needs them, and
//! stores its verdicts.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use swarm_manager_core::orchestrator::TrialClock;
use swarm_manager_replica::write;
use swarm_model::{
    agent_call::{AgentRequest, ReplyItem, ServiceTraffic},
    id::NodeId,
    requests::port_conflicts::is_up,
};
use swarm_proto::Wire as _;
use tokio::time::{Instant, sleep, timeout};

use super::relay::{begin, next_part};
use crate::daemon::Running;

/// The time between two looks at the store.
const PACE: Duration = Duration::from_secs(1);
/// How long a node may take for its report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of nodes that are asked at the same time.
const CONCURRENT_CALLS: usize = 64;

/// Runs a clock for as long as this manager leads.
pub(crate) async fn run(running: Arc<Running>) {
    let mut leading = running.drive.leading();
    loop {
        let is_leader = *leading.borrow_and_update();
        tokio::select! {
            changed = leading.changed() => if changed.is_err() { return },
            () = keep_time(&running), if is_leader => {}
        }
    }
}

async fn keep_time(running: &Running) {
    let mut clock = TrialClock::default();
    let began = Instant::now();
    loop {
        sleep(PACE).await;
        let uptime = began.elapsed();
        if !clock.needs_traffic(&running.raft.store().read(), uptime) {
            continue;
        }

        let reports = traffic_of_all(running).await;
        let verdicts = clock.judge(&running.raft.store().read(), &reports, uptime);
        for verdict in verdicts {
            let record = write(&running.raft, |store, now| {
                Ok(((), verdict.transaction(store, now)))
            });
            if let Err(error) = record.await {
                tracing::debug!(%error, "cannot store the verdict of a trial; it is judged again");
            }
        }
    }
}

async fn traffic_of_all(running: &Running) -> Vec<(NodeId, Option<Vec<ServiceTraffic>>)> {
    let nodes: Vec<NodeId> = {
        let store = running.raft.store().read();
        let up = store.nodes().filter(|node| is_up(node));
        up.map(|node| node.id.clone()).collect()
    };
    let calls = stream::iter(nodes).map(|node| async move {
        let rows = timeout(REPORT_TIMEOUT, traffic_of(running, &node)).await;
        (node, rows.ok().flatten())
    });
    calls.buffer_unordered(CONCURRENT_CALLS).collect().await
}

/// `None` if the node's reply is incomplete.
async fn traffic_of(running: &Running, node: &NodeId) -> Option<Vec<ServiceTraffic>> {
    /// Far more rows than a node's map of counters has.
    const MAX_ROWS: usize = 1_000_000;

    let request = AgentRequest::Traffic.to_wire();
    let mut call = begin(running, node, Some(request)).await.ok()?;
    let mut rows = Vec::new();
    while rows.len() < MAX_ROWS {
        let part = next_part(&mut call.upload).await.ok();
        let part = part.filter(|part| part.failure.is_none())?;
        for item in part.items {
            if let ReplyItem::Traffic(row) = ReplyItem::from_wire(item).ok()? {
                rows.push(row);
            }
        }
        if part.last {
            return Some(rows);
        }
    }
    None
}
