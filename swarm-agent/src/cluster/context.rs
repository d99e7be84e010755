//! What the agent creates at its start. It outlives every membership in a swarm.

use std::sync::Arc;

use swarm_agent_executor::Executor;
use swarm_agent_net::Netlink;
use swarm_agent_plugin::Plugins;
use tokio_util::sync::CancellationToken;

use super::node_key::NodeKey;
use crate::{config::Options, host::facts::HostFacts, network::Network, state::StateDir};

/// The parts of the agent that a node uses.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) options: Options,
    pub(crate) facts: HostFacts,
    pub(crate) state: StateDir,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) plugins: Plugins,
    pub(crate) netlink: Netlink,
    pub(crate) network: Arc<Network>,
    pub(crate) key: Arc<NodeKey>,
    /// Ends the agent, because the node has another address or data path port.
    pub(crate) moved: CancellationToken,
}
