//! [`Networks`]: the networks `bridge`, `host` and `none`, and a container's address on `bridge`.

use std::{collections::BTreeMap, fs, net::Ipv4Addr};

use async_trait::async_trait;
use swarm_agent_engine_api::{HostError, Networks};
use swarm_agent_net::Mac;
use swarm_api::{
    container::{Container, ContainerNetwork, ContainerState},
    network::local::LocalNetwork,
};
use swarm_core::model::{Network, NodeNetwork, Subnet};

use super::LocalHost;
use crate::worker::spec::{LOCAL_GATEWAY, LOCAL_PREFIX_LEN};

#[async_trait]
impl Networks for LocalHost {
    async fn assigned_networks(&self) -> Result<Vec<Network>, HostError> {
        let (_, networks) = self.assigned();
        Ok(networks.into_values().collect())
    }

    async fn local_networks(&self) -> Result<Vec<LocalNetwork>, HostError> {
        let facts = &self.member.parts().facts;
        let subnet = Subnet {
            address: Ipv4Addr::new(172, 17, 0, 0),
            prefix_len: LOCAL_PREFIX_LEN,
        };
        let network = |name: &str, driver: &str, subnet| LocalNetwork {
            id: facts.network_id(name),
            name: name.to_owned(),
            driver: driver.to_owned(),
            subnet,
            created_at: facts.started_at,
            options: BTreeMap::new(),
        };
        Ok(vec![
            network("bridge", "bridge", Some((subnet, LOCAL_GATEWAY))),
            network("host", "host", None),
            network("none", "null", None),
        ])
    }
}

/// The attachment of a running container that has an address of this node alone. Only the kernel
/// knows the address.
pub(super) fn on_bridge(container: &Container, network_id: String) -> Option<ContainerNetwork> {
    let ContainerState::Running { pid, .. } = container.state else {
        return None;
    };
    if !container.networks.is_empty() || container.node_network != NodeNetwork::Bridge {
        return None;
    }
    let routes = fs::read_to_string(format!("/proc/{pid}/net/fib_trie")).ok()?;
    let address = own_address(&routes)?;
    Some(ContainerNetwork {
        network: String::from("bridge"),
        network_id,
        address,
        prefix_len: LOCAL_PREFIX_LEN,
        gateway: Some(LOCAL_GATEWAY),
        mac_address: Mac::of(address).to_string(),
        aliases: Vec::new(),
    })
}

/// The first address in the kernel's routing table that belongs to an interface other than the loopback.
fn own_address(routes: &str) -> Option<Ipv4Addr> {
    let mut last = None;
    for line in routes.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            last = address.parse().ok();
        } else if line == "/32 host LOCAL"
            && let Some(address) = last.filter(|address: &Ipv4Addr| !address.is_loopback())
        {
            return Some(address);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_a_container_is_in_its_routing_table() {
        let routes = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 127.0.0.1\n        /32 host LOCAL\n     |-- 172.17.0.0\n        \
                      /16 link UNICAST\n     |-- 172.17.0.5\n        /32 host LOCAL\n";
        assert_eq!(own_address(routes), Some([172, 17, 0, 5].into()));
        assert_eq!(
            own_address("Main:\n     |-- 127.0.0.1\n        /32 host LOCAL\n"),
            None
        );
    }
}
