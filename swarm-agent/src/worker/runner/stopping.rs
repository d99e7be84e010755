//! The graceful stop of a task. Its signal waits until the task has accepted its connections, and
//! its network stays until the kernel has sent its last replies. [`SocketDrain`] decides for how
//! long.

use std::time::Duration;

use swarm_agent_core::worker::{Outcome, Pending, SocketDrain, Unfinished};
use swarm_agent_net::NetError;
use swarm_model::backoff::Backoff;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::{Runner, lifecycle::exit_code};

/// Pauses between polls of the task's sockets.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100));

impl Runner {
    /// Stops the container as the managers want.
    pub(super) async fn shutdown(&mut self) -> Outcome {
        let drain = SocketDrain::of(&self.task, self.local.status.state);
        if let Some(drain) = drain {
            self.wait_for(drain.for_connections()).await;
        }
        let signalled = Instant::now();
        if let Some(exit) = self.end_container().await {
            self.container_status().exit_code = exit_code(&exit);
        }
        if let Some(drain) = drain {
            self.wait_for(drain.for_unacked_bytes(signalled.elapsed()))
                .await;
        }
        Outcome::Done
    }

    async fn wait_for(&self, pending: Pending) {
        let (task, what) = (&self.task.id, describe(pending.what));
        match self.left_after(pending).await {
            Ok(0) => {}
            Ok(left) => warn!(%task, left, "stopping the task despite {what}"),
            Err(error) => warn!(%task, %error, "cannot check the task for {what}"),
        }
    }

    /// What is left when the wait is over.
    async fn left_after(&self, mut pending: Pending) -> Result<usize, NetError> {
        let sockets = self.sockets().await?;
        let (start, mut pauses, mut is_logged) = (Instant::now(), PAUSES, false);
        loop {
            let left = match pending.what {
                Unfinished::Connections => sockets.unaccepted().await?,
                Unfinished::Bytes => sockets.undelivered().await?,
            };
            if !pending.keep_waiting(left, start.elapsed()) {
                return Ok(left);
            }
            if !std::mem::replace(&mut is_logged, true) {
                info!(task = %self.task.id, left, "the stop waits for {}", describe(pending.what));
            }
            sleep(pauses.pause()).await;
        }
    }
}

fn describe(what: Unfinished) -> &'static str {
    match what {
        Unfinished::Connections => "connections that were not accepted",
        Unfinished::Bytes => "bytes that were not delivered",
    }
}
