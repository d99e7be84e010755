//! Heartbeats of an agent that is still starting. On a busy host the kernel's verifier alone can
//! take longer than the managers wait, and they would replace tasks that run.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use swarm_proto::{client::DispatcherClient, tls::Identity};
use tokio::time::{sleep, timeout};
use tracing::debug;

/// Pause between two heartbeats. The shortest grace period is 2.5 s.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a manager may take. One that has lost the others waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Reports to the managers that this node's agent is starting. The caller drops the future when it
/// opens a session.
pub async fn announce_start(mut managers: Vec<SocketAddr>, identity: Arc<Identity>) {
    while !managers.is_empty() {
        sleep(PAUSE).await;
        if !announce(&managers, &identity).await {
            managers.rotate_left(1);
        }
    }
}

/// Sends one such report, through the first manager that takes it.
pub async fn announce_start_once(mut managers: Vec<SocketAddr>, identity: &Arc<Identity>) {
    for _ in 0..managers.len() {
        if announce(&managers, identity).await {
            return;
        }
        managers.rotate_left(1);
    }
}

/// Returns whether the leader has got the report.
async fn announce(managers: &[SocketAddr], identity: &Arc<Identity>) -> bool {
    let report = async {
        let (_manager, client) = DispatcherClient::connect(managers, identity).await?;
        client.starting().await
    };
    let announced = timeout(TIMEOUT, report).await;

    let has_arrived = matches!(announced, Ok(Ok(())));
    if !has_arrived {
        debug!(
            ?announced,
            "cannot report to the managers that this agent is starting"
        );
    }
    has_arrived
}
