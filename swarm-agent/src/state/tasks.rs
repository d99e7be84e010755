//! What the agent knows of its tasks beyond their assignments: last status, container and
//! node-local address. It is saved, so that the next agent continues with it.

use std::{collections::BTreeMap, net::Ipv4Addr};

use serde::{Deserialize, Serialize};
use swarm_model::{
    id::TaskId,
    local_networks::PoolLease,
    types::{TaskState, TaskStatus},
};

/// A task as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LocalTask {
    /// The last status that was observed.
    pub(crate) status: TaskStatus,
    /// Its container's identifier, chosen before the container is made.
    pub(crate) container_id: String,
    /// Its address on the node-local network, if it is on no overlay network.
    pub(crate) local_address: Option<Ipv4Addr>,
    /// Its addresses on networks that each node configures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) pool_leases: Vec<PoolLease>,
}

/// All tasks of this node.
pub(crate) type LocalTasks = BTreeMap<TaskId, LocalTask>;

impl LocalTask {
    /// A task that was just assigned.
    pub(crate) fn new(container_id: String) -> Self {
        let status = TaskStatus {
            state: TaskState::Assigned,
            ..TaskStatus::default()
        };
        Self {
            status,
            container_id,
            local_address: None,
            pool_leases: Vec::new(),
        }
    }

    /// Whether its container is known to have a health check, which may be the image's.
    pub(crate) fn has_health_check(&self) -> bool {
        let container = self.status.container.as_ref();
        container.is_some_and(|container| !container.no_health_check)
    }
}
