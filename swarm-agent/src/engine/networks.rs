//! [`Networks`]: the networks `bridge`, `host` and `none`, and a container's address on `bridge`.

use std::collections::BTreeMap;

use async_trait::async_trait;
use swarm_agent_engine_api::{HostError, Networks};
use swarm_agent_net::Mac;
use swarm_api::{
    container::{Container, ContainerNetwork, ContainerState},
    network::local::LocalNetwork,
};
use swarm_core::{datapath::Owner, model::Network};

use super::LocalHost;

#[async_trait]
impl Networks for LocalHost {
    async fn assigned_networks(&self) -> Result<Vec<Network>, HostError> {
        let (_, networks) = self.assigned();
        Ok(networks.into_values().collect())
    }

    async fn local_networks(&self) -> Result<Vec<LocalNetwork>, HostError> {
        let facts = &self.member.parts().facts;
        let bridge = self.member.parts().network.addresses().network();
        let network = |name: &str, driver: &str, subnet| LocalNetwork {
            id: facts.network_id(name),
            name: name.to_owned(),
            driver: driver.to_owned(),
            subnet,
            created_at: facts.started_at,
            options: BTreeMap::new(),
        };
        Ok(vec![
            network("bridge", "bridge", Some((bridge.subnet, bridge.gateway))),
            network("host", "host", None),
            network("none", "null", None),
        ])
    }
}

impl LocalHost {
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
        })
    }
}
