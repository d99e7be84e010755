//! The type that implements the traits of the host, and what those implementations share.

use std::{collections::BTreeMap, sync::Arc};

use swarm_agent_executor as executor;
use swarm_core::{
    dispatch::Assignment,
    model::{Network, Task},
};

use crate::{cluster::membership::Member, standalone::networks::Networks};

/// This host.
#[derive(Clone)]
pub(crate) struct LocalHost {
    pub(super) member: Arc<Member>,
    pub(super) networks: Arc<Networks>,
}

impl LocalHost {
    pub(crate) fn new(member: Arc<Member>, networks: Arc<Networks>) -> Self {
        Self { member, networks }
    }

    pub(super) fn executor(&self) -> &dyn executor::Executor {
        self.member.parts().executor.as_ref()
    }

    /// The identifier of one of the node's own networks.
    pub(super) fn network_id(&self, name: &str) -> String {
        self.member.parts().facts.network_id(name)
    }

    /// The tasks and networks that this node was last assigned. They have more about a container
    /// than containerd does.
    pub(super) fn assigned(&self) -> (BTreeMap<String, Task>, BTreeMap<String, Network>) {
        let mut tasks = BTreeMap::new();
        let mut networks = BTreeMap::new();
        let assigned = self.member.parts().state.assignments();
        for assignment in assigned.ok().flatten().unwrap_or_default().into_values() {
            match assignment {
                Assignment::Task(task) => {
                    tasks.insert(task.id.to_string(), task);
                }
                Assignment::Network(network) => {
                    networks.insert(network.id.to_string(), network);
                }
                Assignment::Endpoint(_)
                | Assignment::Service(_)
                | Assignment::Peer(_)
                | Assignment::IngressAddress(_)
                | Assignment::File(_)
                | Assignment::Container(_) => {}
            }
        }
        (tasks, networks)
    }
}
