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
        let announce = async {
            DispatcherClient::connect(&managers, &identity)
                .await?
                .1
                .starting()
                .await
        };
        let announced = timeout(TIMEOUT, announce).await;
        if !matches!(announced, Ok(Ok(()))) {
            debug!(
                ?announced,
                "cannot report to the managers that this agent is starting"
            );
            managers.rotate_left(1);
        }
    }
}
