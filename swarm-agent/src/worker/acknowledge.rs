//! Tells the leader that assignments are in the kernel's maps. It stops a draining task once all
//! nodes have done so.
//!
//! A socket that has got its backend cannot get another one. So while one is still connecting to a
//! draining task, the acknowledgement waits, for a few seconds at most.

use std::time::Duration;

use swarm_proto::client::AgentEvent;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use crate::network::DataPlane;

/// A handshake between nodes takes less than this, unless a segment was lost.
const POLL: Duration = Duration::from_millis(10);

/// Acknowledges at once, or returns the task that will. A later index replaces that task.
pub(super) async fn send(
    plane: DataPlane,
    session: UnboundedSender<AgentEvent>,
    index: u64,
) -> Option<AbortOnDropHandle<()>> {
    let acknowledge = move || {
        if session.send(AgentEvent::Programmed(index)).is_err() {
            debug!("the session has ended before its assignments were acknowledged");
        }
    };
    if !delays_drain(&plane).await {
        acknowledge();
        return None;
    }
    Some(AbortOnDropHandle::new(swarm_loops::spawn(
        "acknowledgement",
        async move {
            let mut ticks = tokio::time::interval(POLL);
            while delays_drain(&plane).await {
                ticks.tick().await;
            }
            acknowledge();
        },
    )))
}

async fn delays_drain(plane: &DataPlane) -> bool {
    let delays = plane.delays_drain().await;
    delays
        .inspect_err(|error| warn!(%error, "cannot list the sockets; a drain waits for none"))
        .unwrap_or(false)
}
