//! A task's endpoints on the networks of plugins.

use swarm_agent_core::{
    datapath::EndpointSpec,
    worker::{Outcome, needs_gateway, task_endpoint},
};
use swarm_model::{standalone::networking::EndpointConfig, types::Condition};

use super::Runner;
use crate::network::{
    NetworkError,
    plugins::{Request, Sandbox, on_this_node},
};

impl Runner {
    /// The task's network, with what plugins have granted it.
    pub(super) fn endpoint_spec(&self) -> EndpointSpec {
        let network = &self.host.network;
        let local_network = network.addresses().network();
        let local = self.local.local_address.map(|own| (local_network, own));
        let grants = network.plugins().grants(self.task.id.as_str());
        task_endpoint(&self.task, &self.networks, local, &grants)
    }

    /// Whether the task has no endpoint at one of its plugins. A reboot ends those of a task that
    /// waits for its start.
    pub(super) fn lacks_endpoint(&self) -> bool {
        let grants = self.host.network.plugins().grants(self.task.id.as_str());
        let mut all = self.networks.values();
        all.any(|it| it.spec.driver.plugin().is_some() && !grants.contains_key(it.id.as_str()))
    }

    /// Connects a prepared task that [lacks an endpoint](Self::lacks_endpoint).
    pub(super) async fn rejoin(&mut self) -> Outcome {
        let mut joined = Box::pin(self.join_plugins()).await;
        if joined.is_ok() {
            joined = Box::pin(self.connect()).await.map(drop);
        }
        match joined {
            Ok(()) => Outcome::Done,
            Err(error) => Outcome::Failed(Condition::other(error.to_string())),
        }
    }

    /// Gets the endpoints that the task lacks, and then its address for the gateway service.
    pub(super) async fn join_plugins(&mut self) -> Result<(), NetworkError> {
        if self
            .networks
            .values()
            .all(|it| it.spec.driver.plugin().is_none())
        {
            return Ok(());
        }
        let (host, owner) = (&self.host.network, self.owner());
        for interface in self.endpoint_spec().interfaces {
            let network = (interface.network.as_ref()).and_then(|id| self.networks.get(id));
            let network = network.filter(|it| it.spec.driver.plugin().is_some());
            let Some(network) = network.filter(|_| interface.grant.is_none()) else {
                continue;
            };
            let config = (self.task.spec.networks.iter()).find(|it| it.network == network.id);
            let begun = host.plugins().begin(Request {
                owner: owner.clone(),
                network: on_this_node(network),
                is_swarm: true,
                allocated: Some(interface),
                config: EndpointConfig {
                    driver_options: config.map_or_default(|it| it.driver_opts.clone()),
                    ..EndpointConfig::default()
                },
                sandbox: Sandbox {
                    nameservers: self.task.spec.container.dns.nameservers.clone(),
                    ..Sandbox::default()
                },
            })?;
            host.attach_plugins(&owner, begun).await?;
        }
        if needs_gateway(&self.task, &self.endpoint_spec().interfaces) {
            let leased = host.addresses().allocate(owner);
            let leased = leased.map_err(|error| NetworkError::NoGateway(error.to_string()))?;
            self.local.local_address = Some(leased);
        }
        Ok(())
    }
}
