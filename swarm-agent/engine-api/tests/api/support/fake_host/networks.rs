//! A fake of [`Networks`].

use async_trait::async_trait;
use swarm_agent_engine_api::Networks;
use swarm_api::HttpError;
use swarm_model::{
    local_networks::NetworkRecord,
    time::Timestamp,
    types::{Network, NetworkSpec},
};

use super::{FakeHost, Result};

#[async_trait]
impl Networks for FakeHost {
    async fn assigned_networks(&self) -> Result<Vec<Network>> {
        Ok(self.0.lock().networks.values().cloned().collect())
    }

    async fn local_networks(&self) -> Result<Vec<NetworkRecord>> {
        let id = |name: &str| match name {
            "bridge" => "b9".repeat(32),
            "host" => "c8".repeat(32),
            _ => "b0".repeat(32),
        };
        Ok(NetworkRecord::predefined(id, Timestamp(1_795_359_157_000_000_000)).into())
    }

    async fn is_global_plugin(&self, name: &str) -> Result<bool> {
        Err(HttpError::new(404, format!("plugin \"{name}\" not found")).into())
    }

    async fn create_network(&self, spec: NetworkSpec) -> Result<String> {
        let name = spec.annotations.name;
        self.record(format!("create {} network {name}", spec.driver));
        Ok("d7".repeat(32))
    }

    async fn remove_network(&self, id: &str) -> Result<()> {
        self.record(format!("remove network {id}"));
        Ok(())
    }
}
