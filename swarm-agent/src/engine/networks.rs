//! [`Networks`]: the local networks, and a task's address on `bridge`. A change is finished even if
//! its client goes away.

use std::sync::Arc;

use async_trait::async_trait;
use swarm_agent_core::datapath::Owner;
use swarm_agent_engine_api::{HostError, Networks};
use swarm_agent_net::Mac;
use swarm_api::container::{Container, ContainerNetwork, ContainerState, TASK_ID_LABEL};
use swarm_model::{
    local_networks::NetworkRecord,
    types::{Network, NetworkSpec},
};

use super::LocalHost;
use crate::cluster::membership::failed;

#[async_trait]
impl Networks for LocalHost {
    async fn assigned_networks(&self) -> Result<Vec<Network>, HostError> {
        Ok(self.assigned().networks().cloned().collect())
    }

    async fn local_networks(&self) -> Result<Vec<NetworkRecord>, HostError> {
        Ok(self.networks.list())
    }

    async fn is_global_plugin(&self, name: &str) -> Result<bool, HostError> {
        self.networks.is_global_plugin(name).await
    }

    async fn create_network(&self, spec: NetworkSpec) -> Result<String, HostError> {
        let networks = Arc::clone(&self.networks);
        let created = tokio::spawn(async move { networks.create(spec).await }).await;
        created.map_err(|error| failed("creating the network", &error))?
    }

    async fn remove_network(&self, id: &str) -> Result<(), HostError> {
        let (networks, id) = (Arc::clone(&self.networks), id.to_owned());
        let removed = tokio::spawn(async move { networks.remove(&id).await }).await;
        removed.map_err(|error| failed("removing the network", &error))?
    }
}

impl LocalHost {
    /// Adds the identifiers by which plugins know a container, and look for it in the Engine API.
    pub(super) fn with_plugin_endpoints(&self, mut container: Container) -> Container {
        let task = container.labels.get(TASK_ID_LABEL);
        let owner = task.filter(|_| container.standalone.is_none());
        let plugins = self.member.parts().network.plugins();
        let mut grants = plugins.grants(owner.unwrap_or(&container.id));
        for network in &mut container.networks {
            if let Some(grant) = grants.remove(&network.network_id) {
                network.plugin_endpoint = Some(grant.endpoint);
                if let Some(mac) = grant.mac {
                    network.mac_address = Mac(mac).to_string();
                }
            }
        }
        container
    }

    /// The attachment to `bridge` of a running container that has an address there.
    pub(super) fn on_bridge(
        &self,
        container: &Container,
        owner: &Owner,
    ) -> Option<ContainerNetwork> {
        let addresses = self.member.parts().network.addresses();
        let (address, bridge) = (addresses.address_of(owner)?, addresses.network());
        let is_running = matches!(container.state, ContainerState::Running { .. });
        is_running.then(|| ContainerNetwork {
            network: String::from("bridge"),
            network_id: self.network_id("bridge"),
            address,
            prefix_len: bridge.subnet.prefix_len,
            gateway: Some(bridge.gateway),
            mac_address: Mac::of(address).to_string(),
            aliases: Vec::new(),
            ipv6: None,
            plugin_endpoint: None,
        })
    }
}
