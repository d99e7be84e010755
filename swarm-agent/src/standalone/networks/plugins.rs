//! Local networks with network or IPAM plugins, and a container's leases on any such network. The
//! state is never locked while a plugin is called.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    net::{Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use swarm_agent_core::datapath::{
    GATEWAY_PREFIX,
    standalone::{self, Lease},
};
use swarm_agent_engine_api::HostError;
use swarm_agent_executor::ContainerId;
use swarm_agent_plugin::Error;
use swarm_api::HttpError;
use swarm_model::{
    labels::traffic::Rules,
    local_networks::{self, BRIDGE_NETWORK, HostSubnets, NetworkRecord, Refusal},
    standalone::networking::EndpointConfig,
    types::{NetworkAllocation, NetworkSpec},
};

use super::{
    Client, Networks, State,
    connect::{kept, not_connected, owner},
    refused,
};
use crate::network::plugins::{Begun, Offer, PluginError, Request, Sandbox, on_this_node};

/// Docker's statuses for a network that a plugin has not made.
pub(super) fn not_created(error: &PluginError) -> HostError {
    let is_missing = matches!(
        error,
        PluginError::Call(Error::NotFound { .. } | Error::WrongKind { .. })
    );
    HttpError::new(if is_missing { 404 } else { 500 }, error.to_string()).into()
}

/// The subnets of a new network, with what its plugins have said.
pub(super) fn allocate(
    id: &str,
    spec: &NetworkSpec,
    existing: &[NetworkRecord],
    host: &HostSubnets,
    offer: &Offer,
) -> Result<NetworkAllocation, Refusal> {
    if spec.ipam_plugin().is_some() {
        return local_networks::allocate_in(id, spec, existing, &offer.pools);
    }
    let mut found = local_networks::allocate(id, spec, existing, host)?;
    let [skips_ipv4, skips_ipv6] = offer.skips_gateway;
    if skips_ipv4 && spec.ipam.iter().all(|it| it.gateway.is_none()) {
        found.gateway = Ipv4Addr::UNSPECIFIED;
    }
    let skips_ipv6 = skips_ipv6 && spec.ipv6.iter().all(|it| it.gateway.is_none());
    if let Some(ipv6) = found.ipv6.as_mut().filter(|_| skips_ipv6) {
        ipv6.gateway = Ipv6Addr::UNSPECIFIED;
    }
    Ok(found)
}

/// The identifiers by which plugins know these leases.
pub(super) fn endpoints(leases: &[Lease]) -> Vec<String> {
    let grants = leases.iter().filter_map(Lease::grant);
    grants.map(|it| it.endpoint.clone()).collect()
}

impl Networks {
    /// Whether a network plugin has the scope `global`.
    pub(crate) async fn is_global_plugin(&self, name: &str) -> Result<bool, HostError> {
        let is_global = self.network.plugins().is_global(name).await;
        is_global.map_err(|error| not_created(&error))
    }

    /// Makes a start or a connect that waits for a plugin fail soon, while this is awaited.
    pub(crate) async fn interrupt(&self, id: &ContainerId) -> Infallible {
        self.network.plugins().interrupt(owner(id)).await
    }

    /// Asks the plugins of a new network, if it has any, for its subnets.
    pub(super) async fn offer(
        &self,
        network: &NetworkRecord,
        host: &HostSubnets,
    ) -> Result<Offer, HostError> {
        if !network.has_plugins() {
            return Ok(Offer::default());
        }
        let (id, spec, existing) = (&network.id, &network.spec, self.list());
        local_networks::check(id, spec, &existing).map_err(refused)?;
        let local = existing.iter().filter_map(|it| Some(it.allocation?.subnet));
        let used = local.chain(host.attached.iter().copied());
        let avoid: Vec<IpNet> = used
            .filter(|it| it.prefix_len > 0)
            .map(IpNet::from)
            .collect();
        let offer = self.network.plugins().prepare_network(id, spec, &avoid);
        offer.await.map_err(|error| not_created(&error))
    }

    /// Completes the container's `leases` on the swarm's networks, and adds its new ones on local
    /// networks with plugins.
    pub(super) async fn plugin_leases(
        &self,
        client: &Client,
        before: &[Lease],
        leases: &mut Vec<Lease>,
    ) -> Result<(), HostError> {
        for config in &client.networking.endpoints {
            let position = leases.iter().position(|it| it.config == *config);
            let begun = match position {
                Some(position) => self.begin_on_swarm(client, &leases[position])?,
                None => self.begin_local(client, config, before)?,
            };
            let Some((begun, record)) = begun else {
                continue;
            };
            let grant = self.network.attach_plugins(&owner(&client.id), begun).await;
            let grant = grant.map_err(|error| not_connected(&error))?;
            let lease = match position {
                Some(position) => leases.remove(position),
                None => Lease::local(&record, config, Some(grant.address)),
            };
            leases.push(lease.with_grant(grant));
        }
        Ok(())
    }

    fn begin_on_swarm(
        &self,
        client: &Client,
        lease: &Lease,
    ) -> Result<Option<(Begun, NetworkRecord)>, HostError> {
        match &lease.swarm_network {
            Some(network) if network.spec.driver.plugin().is_some() && lease.grant().is_none() => {
                self.begin(client, on_this_node(network), lease).map(Some)
            }
            Some(_) | None => Ok(None),
        }
    }

    fn begin_local(
        &self,
        client: &Client,
        config: &EndpointConfig,
        before: &[Lease],
    ) -> Result<Option<(Begun, NetworkRecord)>, HostError> {
        let state = self.state();
        let record = local_networks::find(&state.records, &config.network);
        let is_new = |it: &&NetworkRecord| it.has_plugins() && kept(it, config, before).is_none();
        let Some(record) = record.filter(is_new) else {
            return Ok(None);
        };
        let spec = &record.spec;
        // The data path names an interface without IPv4 by a placeholder.
        let is_ours =
            spec.ipam_plugin().is_none() || (spec.no_ipv4 && spec.driver.plugin().is_none());
        let address = is_ours.then(|| self.address(&state, client, record, config));
        let lease = Lease::local(record, config, address.transpose()?);
        self.begin(client, record.clone(), &lease).map(Some)
    }

    fn begin(
        &self,
        client: &Client,
        network: NetworkRecord,
        lease: &Lease,
    ) -> Result<(Begun, NetworkRecord), HostError> {
        let ports = &client.networking.ports;
        let targets = ports.iter().map(|it| (it.target, it.protocol));
        // A plugin would publish the ports to all sources.
        let is_open =
            client.allowed == Rules::default() && self.options.allowed_sources().is_none();
        let begun = self.network.plugins().begin(Request {
            owner: owner(&client.id),
            network: network.clone(),
            is_swarm: lease.swarm_network.is_some(),
            allocated: lease.interface.clone(),
            config: lease.config.clone(),
            sandbox: Sandbox {
                exposed: client.exposed.iter().copied().chain(targets).collect(),
                published: if is_open { ports.clone() } else { Vec::new() },
                nameservers: client.spec.dns.nameservers.clone(),
            },
        });
        Ok((
            begun.map_err(|error| not_connected(&error.into()))?,
            network,
        ))
    }

    /// Adds a lease on `bridge` after the container's own, if it needs the gateway service.
    pub(super) fn add_gateway(
        &self,
        state: &State,
        client: &Client,
        before: &[Lease],
        leases: &mut Vec<Lease>,
    ) -> Result<(), HostError> {
        if standalone::needs_gateway(leases) {
            let config = EndpointConfig {
                network: BRIDGE_NETWORK.to_owned(),
                ..EndpointConfig::default()
            };
            let mut lease = self.lease(state, client, &config, before)?;
            lease.name_prefix = Some(GATEWAY_PREFIX.to_owned());
            leases.push(lease);
        }
        Ok(())
    }

    /// Adds what plugins have granted to the lease of a running container. `None` if a network
    /// plugin has been told that the container has left.
    pub(super) fn restore_grant(
        &self,
        client: &Client,
        lease: Lease,
        spec: &NetworkSpec,
    ) -> Option<Lease> {
        let mut grants = self.network.plugins().grants(client.id.as_str());
        match grants.remove(&lease.network_id) {
            Some(grant) => Some(lease.with_grant(grant)),
            None => spec.driver.plugin().is_none().then_some(lease),
        }
    }

    /// Releases what plugins hold for networks and containers that an earlier agent has not kept.
    pub(super) fn resume_plugins(&self) {
        let state = self.state();
        let local: BTreeSet<String> = state.records.iter().map(|it| it.id.clone()).collect();
        let kept = state
            .containers
            .values()
            .flat_map(|it| endpoints(&it.leases));
        self.network.plugins().resume(&local, &kept.collect());
    }
}
