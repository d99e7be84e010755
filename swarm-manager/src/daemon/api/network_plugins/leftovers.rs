//! Returns allocations to plugins that a deposed leader could not store.

use std::{sync::Arc, time::Duration};

use swarm_model::{
    error::{Code, ControlError},
    requests::Leftover,
};
use swarm_proto::{client::ControlClient, tls};
use tokio::time::sleep;

use super::worker;
use crate::{daemon::Running, raft::node::Leadership};

/// The pause between attempts to reach the leader.
const PAUSE: Duration = Duration::from_millis(500);

/// Sends a leftover to the leader in the background, until one takes it.
pub(super) fn hand_over(running: &Arc<Running>, leftover: Leftover) {
    let manager = Arc::clone(running);
    tokio::spawn(running.stop.clone().run_until_cancelled_owned(async move {
        while let Err(error) = send(&manager, &leftover).await {
            tracing::debug!(?leftover, %error, "cannot pass a plugin's allocation to the leader; retrying");
            sleep(PAUSE).await;
        }
    }));
}

async fn send(running: &Arc<Running>, leftover: &Leftover) -> Result<(), ControlError> {
    match running.raft.leadership() {
        Leadership::Here { .. } => take(running, leftover.clone()).await,
        Leadership::Elsewhere(leader) => {
            let channel = tls::any_manager(leader.addr, &running.identity)
                .map_err(|error| ControlError::new(Code::Unavailable, error.to_string()))?;
            ControlClient::new(channel).release_leftover(leftover).await
        }
        Leadership::Unknown => Err(ControlError::no_leader()),
    }
}

/// Takes a leftover as the leader. It is released in the background, because a plugin may hang.
pub(crate) async fn take(running: &Arc<Running>, leftover: Leftover) -> Result<(), ControlError> {
    running.raft.linearize().await?;
    let manager = Arc::clone(running);
    tokio::spawn(running.stop.clone().run_until_cancelled_owned(async move {
        let worker = worker(&manager, leftover.network.clone());
        worker.release(&manager, leftover).await;
    }));
    Ok(())
}
