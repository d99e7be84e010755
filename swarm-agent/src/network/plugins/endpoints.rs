//! Gives a container its place on a network: `RequestAddress`, `CreateEndpoint` and `Join`, and
//! when its interface is set up, `ProgramExternalConnectivity`. After a failure, `release` undoes
//! what was done.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use serde_json::json;
use swarm_agent_core::datapath::{Grant, InterfaceSpec, Owner};
use swarm_agent_plugin::{Error, Kind, Plugin};
use swarm_executor_base::sys::random::random;
use swarm_model::{
    local_networks::NetworkRecord, standalone::networking::EndpointConfig, types::Ipv6Cidr,
};
use tokio::time::timeout;
use tracing::warn;

use super::{
    NetworkPlugins, PluginError, Sandbox, driver,
    ipam::{self, Ipam, Purpose, is_refused},
    ledger::{EndpointEntry, Entries, Pool},
    protocol::call,
};

/// How long an endpoint waits for the release of an earlier one with its address.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// A container's request for a place on a network.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) owner: Owner,
    pub(crate) network: NetworkRecord,
    pub(crate) is_swarm: bool,
    /// Its interface, if the agent or the managers have allocated the addresses.
    pub(crate) allocated: Option<InterfaceSpec>,
    pub(crate) config: EndpointConfig,
    pub(crate) sandbox: Sandbox,
}

/// A request that is in the ledger, so that its addresses count as taken.
#[derive(Debug)]
pub(crate) struct Begun {
    id: String,
    request: Request,
}

impl NetworkPlugins {
    /// Enters a request without calling a plugin. The owner has to release it in any case.
    pub(crate) fn begin(&self, request: Request) -> Result<Begun, PluginError> {
        let id = hex::encode(random::<32>()?);
        let mut grant = Grant {
            endpoint: id.clone(),
            mac: request.config.mac,
            ..Grant::default()
        };
        if let Some(own) = &request.allocated {
            (grant.address, grant.prefix_len) = (own.address, own.subnet.prefix_len);
            let is_ours = request.network.spec.ipam_plugin().is_none();
            grant.ipv6 = own.ipv6.filter(|_| is_ours).map(|it| it.cidr());
        }
        let entry = EndpointEntry {
            network: request.network.id.clone(),
            owner: request.owner.name().to_owned(),
            is_task: matches!(request.owner, Owner::Task(_)),
            grant,
            sandbox_options: request.sandbox.options(),
            ..EndpointEntry::default()
        };
        (self.ledger).change(|all| drop(all.endpoints.insert(id.clone(), entry)));
        Ok(Begun { id, request })
    }

    /// Calls the plugins, for an owner that has its network namespace. If the caller goes away or
    /// is interrupted, the call in progress goes on, so that its reply is recorded.
    pub(crate) async fn attach(self: &Arc<Self>, begun: Begun) -> Result<Grant, PluginError> {
        let (this, owner) = (Arc::clone(self), begun.request.owner.clone());
        let calls = tokio::spawn(async move { this.set_up(&begun.id, &begun.request).await });
        let ended = self.unless_interrupted(&owner, calls).await?;
        ended.map_err(io::Error::other)?
    }

    async fn set_up(&self, id: &str, request: &Request) -> Result<Grant, PluginError> {
        let _alone = self.locks.take(id).await;
        let network = &request.network;
        let mut driver = None;
        if let Some(name) = network.spec.driver.plugin() {
            driver = Some(self.driver(name, false).await?.0);
        }
        self.await_handover(id, request).await?;
        if let Some(plugin) = driver.as_ref().filter(|_| request.is_swarm) {
            self.ensure_network(network, plugin.name()).await?;
        }
        let entry = self.ledger.network(&network.id);
        let entry = entry.ok_or_else(|| PluginError::Unknown(network.name().to_owned()))?;
        if let Some(name) = &entry.ipam {
            let ipam = self.ipam(name).await?;
            self.choose_mac(id, &ipam, network)?;
            // A replay may have changed their identifiers.
            for pool in self.ledger.network(&network.id).unwrap_or_default().pools {
                self.request_address(id, &ipam, &pool, request).await?;
            }
        }
        if let Some(plugin) = &driver {
            self.create_endpoint(id, plugin, request).await?;
            self.join(id, plugin, request).await?;
        }
        Ok(self.owned(id)?.grant)
    }

    /// The entry of an endpoint that its owner still wants.
    fn owned(&self, id: &str) -> Result<EndpointEntry, PluginError> {
        let entry = self.ledger.endpoint(id).filter(|it| !it.is_released);
        entry.ok_or(PluginError::Interrupted)
    }

    /// Records a request before it is sent.
    async fn intend(
        &self,
        id: &str,
        change: impl FnOnce(&mut EndpointEntry),
    ) -> Result<EndpointEntry, PluginError> {
        let entry = self.owned(id)?;
        self.ledger.change_endpoint(id, change);
        self.ledger.save().await?;
        Ok(entry)
    }

    async fn await_handover(&self, id: &str, request: &Request) -> Result<(), PluginError> {
        let own = self.owned(id)?.grant.addresses();
        let own: Vec<IpAddr> = own.chain(request.config.static_addresses()).collect();
        let is_free = |all: &Entries| {
            let earlier = all.on(&request.network.id).filter(|it| it.is_released);
            !earlier
                .flat_map(EndpointEntry::addresses)
                .any(|it| own.contains(&it))
        };
        if timeout(HANDOVER_TIMEOUT, self.ledger.until(is_free))
            .await
            .is_err()
        {
            warn!(
                network = request.network.name(),
                "a plugin has not released an address yet"
            );
        }
        Ok(())
    }

    fn choose_mac(
        &self,
        id: &str,
        ipam: &Ipam,
        network: &NetworkRecord,
    ) -> Result<(), PluginError> {
        if !ipam.requires_mac || self.owned(id)?.grant.mac.is_some() {
            return Ok(());
        }
        let mut mac = random::<6>()?;
        mac[0] = (mac[0] & !1) | 2; // unicast, and locally administered (IEEE 802)
        let config = EndpointConfig {
            mac: Some(mac),
            ..EndpointConfig::default()
        };
        if network.check(&config, false).is_err() {
            return Err(PluginError::NeedsMac(ipam.plugin.name().to_owned()));
        }
        self.ledger
            .change_endpoint(id, |it| it.grant.mac = Some(mac));
        Ok(())
    }

    async fn request_address(
        &self,
        id: &str,
        ipam: &Ipam,
        pool: &Pool,
        request: &Request,
    ) -> Result<(), PluginError> {
        let wanted = request
            .config
            .static_addresses()
            .find(|it| pool.is_for(*it));
        let before = self.intend(id, |it| it.held.extend(wanted)).await?;
        let purpose = Purpose::Endpoint(before.grant.mac);
        let granted = ipam.request_address(pool, wanted, purpose).await;
        if granted.is_ok() || is_refused(&granted) {
            let held = before.held.into_iter().chain(granted.iter().map(|it| it.0));
            self.ledger
                .change_endpoint(id, |it| it.held = held.collect());
        }
        let (address, prefix_len) = granted?;
        self.ledger.save().await?;
        let network = &request.network;
        let is_built_in = network.spec.driver.plugin().is_none();
        let mut refusal = None;
        self.ledger.change(|all| {
            if wanted.is_some_and(|it| it != address) {
                refusal = Some("is not the requested address");
            } else if is_built_in && !ipam::subnet(pool).contains(&address) {
                refusal = Some("is outside the pool");
            } else if all.is_in_use(&network.id, address, id) {
                refusal = Some("is in use");
            } else if let Some(entry) = all.endpoints.get_mut(id) {
                set_address(&mut entry.grant, address, prefix_len);
            }
        });
        refusal.map_or(Ok(()), |it| Err(ipam.refuse_address(address, it).into()))
    }

    async fn create_endpoint(
        &self,
        id: &str,
        plugin: &Plugin,
        request: &Request,
    ) -> Result<(), PluginError> {
        let name = Some(plugin.name().to_owned());
        let intention = self.intend(id, |it| (it.driver, it.is_created) = (name, true));
        let mut grant = intention.await?.grant;
        let is_internal = request.network.spec.internal;
        let mut body = driver::endpoint(&request.network.id, id);
        body["Interface"] = json!(driver::interface(&grant));
        body["Options"] = request
            .sandbox
            .endpoint_options(&request.config, is_internal);
        let reply = call(plugin, "NetworkDriver.CreateEndpoint", body).await;
        (self.ledger).change_endpoint(id, |it| it.is_created = !is_refused(&reply));
        driver::read_interface(&reply?, &mut grant)?;
        self.ledger.change_endpoint(id, |it| it.grant = grant);
        Ok(())
    }

    async fn join(&self, id: &str, plugin: &Plugin, request: &Request) -> Result<(), PluginError> {
        let entry = self.intend(id, |it| it.is_joined = true).await?;
        let mut body = driver::endpoint(&entry.network, id);
        body["SandboxKey"] = self
            .namespaces
            .join(request.owner.name())
            .to_string_lossy()
            .into();
        body["Options"] = entry.sandbox_options;
        let reply = call(plugin, "NetworkDriver.Join", body).await;
        (self.ledger).change_endpoint(id, |it| it.is_joined = !is_refused(&reply));
        let reply = reply?;
        let link = driver::read_link(&reply)?;
        if let Some(reason) = self.refuse_source(&link.source).await? {
            return Err(reply.invalid(reason).into());
        }
        // The next agent needs the name to move the interface back.
        self.intend(id, |it| it.grant.link = Some(link))
            .await
            .map(drop)
    }

    /// Why a container cannot get this interface, which would lose its addresses. A new one may have
    /// an IPv6 address from a router, so of those only the node's counts.
    async fn refuse_source(&self, source: &str) -> Result<Option<String>, PluginError> {
        if source.is_empty() {
            return Ok(None);
        }
        let Some(link) = self.netlink.link_by_name(source).await? else {
            return Ok(Some(format!("the host has no interface {source}")));
        };
        let node = self.node.lock().map(|(_, bound)| bound);
        let all = self.netlink.addresses().await?;
        let mut own = all.iter().filter(|it| it.ifindex == link.index);
        let is_used = link.up && own.any(|it| it.address.is_ipv4() || node == Some(it.address));
        Ok(is_used.then(|| format!("the host uses its interface {source}")))
    }

    /// Tells the plugins that these interfaces of a container are set up, and which of them has its
    /// default route. Only what has changed is sent.
    pub(in crate::network) async fn complete(
        &self,
        owner: &Owner,
        interfaces: &[InterfaceSpec],
    ) -> Result<(), PluginError> {
        let mut all = Vec::new();
        for interface in interfaces {
            let id = interface.grant.as_ref().map(|it| it.endpoint.as_str());
            all.extend(id.map(|id| (interface.has_default_route, id)));
        }
        // The route is revoked before it is programmed.
        all.sort_unstable();
        for (has_route, id) in all {
            let completed = self.complete_endpoint(id, has_route);
            self.unless_interrupted(owner, completed).await??;
        }
        Ok(())
    }

    async fn complete_endpoint(&self, id: &str, has_route: bool) -> Result<(), PluginError> {
        let Ok(entry) = self.owned(id) else {
            return Ok(());
        };
        let is_current = entry.is_complete && entry.is_programmed == has_route;
        if let Some(name) = entry.driver.as_ref().filter(|_| !is_current) {
            if has_route && !entry.is_programmed {
                self.program(id, &self.plugins.get(name, Kind::Network).await?)
                    .await?;
            } else if !has_route && let Err(error) = self.revoke(id).await {
                warn!(%error, "cannot revoke a default route; this is repeated when the container leaves");
            }
            if !entry.is_complete {
                let plugin = self.plugins.get(name, Kind::Network).await?;
                let body = driver::endpoint(&entry.network, id);
                driver::notify(&plugin, "NetworkDriver.EndpointOperInfo", body).await;
            }
        }
        if !entry.is_complete {
            self.intend(id, |it| it.is_complete = true).await?;
        }
        Ok(())
    }

    async fn program(&self, id: &str, plugin: &Plugin) -> Result<(), PluginError> {
        let entry = self.intend(id, |it| it.is_programmed = true).await?;
        let mut body = driver::endpoint(&entry.network, id);
        body["Options"] = entry.sandbox_options;
        match call(plugin, "NetworkDriver.ProgramExternalConnectivity", body).await {
            // The method is optional.
            Ok(_) | Err(Error::Failed { status: 404, .. }) => Ok(()),
            failed => {
                (self.ledger).change_endpoint(id, |it| it.is_programmed = !is_refused(&failed));
                Ok(failed.map(drop)?)
            }
        }
    }
}

const fn set_address(grant: &mut Grant, address: IpAddr, prefix_len: u8) {
    match address {
        IpAddr::V4(address) => (grant.address, grant.prefix_len) = (address, prefix_len),
        IpAddr::V6(address) => {
            grant.ipv6 = Some(Ipv6Cidr {
                address,
                prefix_len,
            });
        }
    }
}
