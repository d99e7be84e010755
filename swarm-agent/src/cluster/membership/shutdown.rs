//! `swarm-agent shutdown`, which systemd runs at a reboot or power-off while the network is still
//! up. The node stays a member, and the next agent starts it again.
//!
//! ```text
//!   announce ─► tasks drain ─► stop signal, grace period ─► report ─► node is down ─► manager ends
//! ```

use std::time::Duration;

use swarm_agent_engine_api::HostError;
use swarm_model::{id::NodeId, types::NodeState};
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use crate::{
    cluster::{
        cleanup,
        membership::{Member, failed_text, phase::Phase},
    },
    worker,
};

/// How long this host's manager may take to commit that its node is down.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two polls of the manager's state.
const POLL: Duration = Duration::from_millis(20);

impl Member {
    /// Stops tasks, `standalone` containers, data path and manager in order: the tasks may need a
    /// standalone database until they have drained. A step that fails does not prevent the others.
    pub(crate) async fn shut_down(
        &self,
        standalone: impl Future<Output = Vec<String>>,
    ) -> Result<(), HostError> {
        self.shutting_down.cancel();
        let mut phase = self.phase.lock().await;
        info!("shutting down: stopping the containers and the manager");
        let stopped = Phase::Error {
            text: String::from("this node was shut down; restart swarm-agent to start it again"),
            expired: false,
        };
        let mut manager = None;
        if !matches!(*phase, Phase::Inactive | Phase::Pending(_))
            && let Phase::Active(node) = std::mem::replace(&mut *phase, stopped)
        {
            let (id, had_session) = (node.state.node_id.clone(), node.sessions.borrow().open);
            manager = node.shut_down().await;
            if manager.is_some() && had_session {
                self.until_down(&id).await;
            }
        }
        // Those that no runner has: the node could not start, or has lost its assignments.
        let mut problems = worker::stop_containers(self.parts().executor.as_ref()).await;
        problems.extend(standalone.await);
        problems.extend(self.parts().network.shut_down().await);
        match manager {
            Some(manager) => manager.stop().await,
            None => cleanup::stop_manager(self.parts()).await,
        }
        if !problems.is_empty() {
            return Err(failed_text("shutting down", &problems.join("; ")));
        }
        info!("shut down");
        Ok(())
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutting_down.is_cancelled()
    }

    /// The only manager has to notify the other nodes before it ends, or they would go on sending
    /// to this one, and would not start the replacements of its tasks.
    async fn until_down(&self, id: &NodeId) {
        let is_up = async || {
            let node = self.control().node(id.as_str()).await;
            node.is_ok_and(|node| node.status.state != NodeState::Down)
        };
        let down = async {
            while is_up().await {
                sleep(POLL).await;
            }
        };
        if timeout(COMMIT_TIMEOUT, down).await.is_err() {
            debug!("the managers have not committed the shutdown");
        }
    }
}
