//! The environment variables that `--link` gives a container on the default `bridge` network.

use swarm_agent_engine_api::HostError;
use swarm_model::standalone::links::{Linked, environment};

use super::{Containers, Entry, error::container_error};

impl Containers {
    /// Renews the variables before a start, because the linked containers' addresses change.
    pub(super) async fn set_link_variables(&self, entry: &Entry) -> Result<(), HostError> {
        let record = entry.record();
        let endpoints = record.networking.endpoints.iter();
        let on_bridge = endpoints.filter(|endpoint| endpoint.network == "bridge");
        let mut variables = Vec::new();
        for link in on_bridge.flat_map(|endpoint| &endpoint.links) {
            let Some(other) = self.find(&link.container) else {
                continue; // its network has refused the link already
            };
            variables.extend(variables_of(&record.name, &link.alias, &other));
        }
        // After the removal of its last link, a container loses the variables.
        if variables.is_empty() && record.request.host_config.links.is_empty() {
            return Ok(());
        }
        let (mut definition, _) = record.request.definition()?;
        definition.runtime.link_env = variables;
        let (resources, runtime) = (&definition.resources, &definition.runtime);
        let updated = self.executor.update(entry.id(), resources, runtime).await;
        updated.map_err(container_error)
    }
}

fn variables_of(name: &str, alias: &str, other: &Entry) -> Vec<String> {
    let address = other.read(|state| {
        let mut endpoints = state.connected.as_ref()?.endpoints.iter();
        let on_bridge = endpoints.find(|endpoint| endpoint.network_name == "bridge")?;
        Some(on_bridge.interface.as_ref()?.address)
    });
    let mut spec = other.made.spec.clone();
    other.made.effective.apply(&mut spec);
    let mut ports = other.made.effective.exposed_ports.clone();
    ports.extend(other.record().request.exposed_ports.into_keys());
    address.map_or_else(Vec::new, |address| {
        let linked = Linked {
            alias,
            address,
            ports: &ports,
            env: &spec.env,
        };
        environment(name, linked)
    })
}
