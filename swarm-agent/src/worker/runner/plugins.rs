//! A task's endpoints on the networks of plugins.

use swarm_core::{
    datapath::EndpointSpec,
    standalone::networking::EndpointConfig,
    worker::{needs_gateway, task_endpoint},
};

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
                    driver_options: config.map(|it| it.driver_opts.clone()).unwrap_or_default(),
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
