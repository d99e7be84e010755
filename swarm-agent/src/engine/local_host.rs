//! The type that implements the traits of the host, and what those implementations share.

use std::sync::Arc;

use swarm_agent_executor as executor;
use swarm_model::assignments::Assignments;
use tokio::sync::{Mutex, Notify};

use crate::{
    cluster::{context::Parts, membership::Member},
    standalone::{containers::Containers, networks::Networks},
};

/// Coordinates requests with the task that hands pending bans to the swarm.
#[derive(Default)]
pub(super) struct PendingBans {
    /// Held during a handover, which would otherwise undo a removal or drop an addition.
    pub(super) lock: Mutex<()>,
    pub(super) added: Notify,
}

/// This host.
#[derive(Clone)]
pub(crate) struct LocalHost {
    pub(crate) member: Arc<Member>,
    pub(super) containers: Arc<Containers>,
    pub(super) networks: Arc<Networks>,
    pub(super) pending_bans: Arc<PendingBans>,
}

impl LocalHost {
    /// Continues with the node and the standalone containers of an earlier agent. The containers
    /// that run are known before the node plans the data path, or the plan would cut them off.
    pub(crate) async fn resume(parts: Parts) -> anyhow::Result<Self> {
        let (options, executor) = (&parts.options, Arc::clone(&parts.executor));
        let networks = Networks::open(options, &parts.facts, Arc::clone(&parts.network))?;
        let networks = Arc::new(networks);
        let containers = Containers::open(options, executor, Arc::clone(&networks)).await?;
        let containers = Arc::new(containers);
        let member = Member::resume(parts).await;
        networks.resume(Arc::clone(&member)).await;
        containers.resume().await;
        Ok(Self {
            member,
            containers,
            networks,
            pending_bans: Arc::default(),
        })
    }

    pub(super) fn executor(&self) -> &dyn executor::Executor {
        self.member.parts().executor.as_ref()
    }

    /// The identifier of one of the node's own networks.
    pub(super) fn network_id(&self, name: &str) -> String {
        self.member.parts().facts.network_id(name)
    }

    /// This node's last assignments. They have more about a container than containerd does.
    pub(super) fn assigned(&self) -> Assignments {
        let stored = self.member.parts().state.assignments();
        stored.ok().flatten().unwrap_or_default()
    }
}
