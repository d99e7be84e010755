//! A fake of [`Networks`].

use std::collections::BTreeMap;

use async_trait::async_trait;
use swarm_agent_engine_api::Networks;
use swarm_api::network::local::LocalNetwork;
use swarm_core::{
    model::{Network, Subnet},
    time::Timestamp,
};

use super::{FakeHost, Result};

#[async_trait]
impl Networks for FakeHost {
    async fn assigned_networks(&self) -> Result<Vec<Network>> {
        Ok(self.0.lock().networks.values().cloned().collect())
    }

    async fn local_networks(&self) -> Result<Vec<LocalNetwork>> {
        let network = |id: &str, name: &str, driver: &str, subnet| LocalNetwork {
            id: id.repeat(32),
            name: name.to_owned(),
            driver: driver.to_owned(),
            subnet,
            created_at: Timestamp(1_795_359_157_000_000_000),
            options: BTreeMap::new(),
        };
        let subnet = Subnet {
            address: [172, 17, 0, 0].into(),
            prefix_len: 16,
        };
        Ok(vec![
            network(
                "b9",
                "bridge",
                "bridge",
                Some((subnet, [172, 17, 0, 1].into())),
            ),
            network("c8", "host", "host", None),
            network("b0", "none", "null", None),
        ])
    }
}
