//! Docker's protocol `IpamDriver` (libnetwork/ipams/remote/api), and the replay of requests to a
//! plugin that keeps no state.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use serde_json::{Value, json};
use swarm_agent_net::Mac;
use swarm_agent_plugin::{Error, Kind, Plugin};
use swarm_model::types::is_plugin_named;
use tracing::warn;

use super::{
    NetworkPlugins, PluginError,
    driver::MAC_OPTION,
    ledger::{NetworkEntry, Pool},
    protocol::{Cidr, Reply, call, cidr, cidr_text, may_have_acted, text},
};

/// The key of a gateway in a pool's `Data`, and the type of the request for one.
pub(super) const GATEWAY: &str = "com.docker.network.gateway";

/// An IPAM plugin that is ready for requests.
#[derive(Debug)]
pub(super) struct Ipam {
    pub(super) plugin: Plugin,
    pub(super) requires_mac: bool,
}

/// What an address is for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Gateway,
    Auxiliary,
    Endpoint(Option<[u8; 6]>),
}

impl Ipam {
    pub(super) async fn address_space(&self, is_global: bool) -> Result<String, Error> {
        let reply = call(
            &self.plugin,
            "IpamDriver.GetDefaultAddressSpaces",
            Value::Null,
        )
        .await?;
        reply.get(if is_global {
            "GlobalDefaultAddressSpace"
        } else {
            "LocalDefaultAddressSpace"
        })
    }

    /// `wanted` is the subnet, the range, and whether they are of IPv6.
    pub(super) async fn request_pool(
        &self,
        address_space: &str,
        (subnet, range, is_ipv6): (&str, &str, bool),
        options: &BTreeMap<String, String>,
    ) -> Result<Reply<'_>, Error> {
        let request = json!({
            "AddressSpace": address_space, "Pool": subnet, "SubPool": range,
            "Options": options, "V6": is_ipv6,
        });
        call(&self.plugin, "IpamDriver.RequestPool", request).await
    }

    pub(super) async fn request_address(
        &self,
        pool: &Pool,
        wanted: Option<IpAddr>,
        purpose: Purpose,
    ) -> Result<Cidr, Error> {
        let options = match purpose {
            Purpose::Gateway => json!({"RequestAddressType": GATEWAY}),
            Purpose::Endpoint(Some(mac)) if self.requires_mac => {
                json!({MAC_OPTION: Mac(mac).to_string()})
            }
            Purpose::Auxiliary | Purpose::Endpoint(_) => Value::Null,
        };
        let request = json!({"PoolID": pool.id, "Address": text(wanted), "Options": options});
        let reply = call(&self.plugin, "IpamDriver.RequestAddress", request).await?;
        let granted = cidr(reply.require("Address")?);
        if !pool.is_for(granted.0) {
            return Err(reply.refuse("Address", &cidr_text(granted)));
        }
        Ok(granted)
    }

    /// The error for an address that an endpoint cannot have.
    pub(super) fn refuse_address(&self, address: IpAddr, reason: &str) -> Error {
        Error::InvalidReply {
            name: self.plugin.name().to_owned(),
            method: "IpamDriver.RequestAddress",
            reason: format!("{address} {reason}"),
        }
    }

    pub(super) async fn release_address(&self, pool: &Pool, address: IpAddr) -> Result<(), Error> {
        let request = json!({"PoolID": pool.id, "Address": address});
        let reply = call(&self.plugin, "IpamDriver.ReleaseAddress", request).await;
        reply.map(drop)
    }

    pub(super) async fn release_pool(&self, id: &str) -> Result<(), Error> {
        let reply = call(
            &self.plugin,
            "IpamDriver.ReleasePool",
            json!({"PoolID": id}),
        )
        .await;
        reply.map(drop)
    }
}

/// The subnet of a pool.
pub(super) fn subnet(pool: &Pool) -> IpNet {
    let (address, prefix_len) = pool.subnet;
    IpNet::new(address, prefix_len).unwrap_or_else(|_| address.into())
}

/// The plugin's own error is logged and gives `None`. Any other leaves the work to be repeated.
pub(super) fn replied<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error @ (Error::Failed { .. } | Error::InvalidReply { .. })) => {
            warn!(%error, "going on after the error of a network plugin");
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// Whether a failed request has left nothing to release.
pub(super) fn is_refused<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().is_err_and(|error| !may_have_acted(error))
}

impl NetworkPlugins {
    /// Finds an IPAM plugin. At its first use by this agent, and after it was away, one with
    /// `RequiresRequestReplay` gets the requests for all that is in use.
    pub(super) async fn ipam(&self, name: &str) -> Result<Ipam, PluginError> {
        let found = self.plugins.get(name, Kind::Ipam).await;
        let plugin = found.inspect_err(|_| self.forget_ipam(name))?;
        let name = plugin.name().to_owned();
        let _alone = self.locks.take_soon(&format!("IPAM {name}"), &name).await?;
        let known = self.ipams.lock().get(&name).copied();
        let mut ipam = Ipam {
            plugin,
            requires_mac: known.unwrap_or_default(),
        };
        if known.is_some() {
            return Ok(ipam);
        }
        let (requires_mac, requires_replay) =
            match call(&ipam.plugin, "IpamDriver.GetCapabilities", Value::Null).await {
                Ok(reply) => (
                    reply.get("RequiresMACAddress")?,
                    reply.get("RequiresRequestReplay")?,
                ),
                Err(Error::Failed { .. }) => (false, false), // the method is optional
                Err(error) => return Err(error.into()),
            };
        ipam.requires_mac = requires_mac;
        if requires_replay {
            let networks = self.ledger.read(|all| all.networks.clone());
            for (id, network) in networks {
                if network.ipam.as_ref() == Some(&name) && network.is_ready && !network.is_removed {
                    self.replay(&ipam, &id, network).await?;
                }
            }
        }
        self.ipams.lock().insert(name, requires_mac);
        Ok(ipam)
    }

    pub(super) fn forget_ipam(&self, name: &str) {
        self.ipams
            .lock()
            .retain(|known, _| !is_plugin_named(known, name));
    }

    /// A plugin that still has its state refuses these requests, which does no harm.
    async fn replay(&self, ipam: &Ipam, id: &str, mut network: NetworkEntry) -> Result<(), Error> {
        let gateways = network.pools.iter().filter_map(|it| Some(it.gateway?.0));
        let gateways: Vec<IpAddr> = gateways.collect();
        let mut held = Vec::new();
        for address in &network.held {
            let is_gateway = gateways.contains(address);
            let purpose = if is_gateway {
                Purpose::Gateway
            } else {
                Purpose::Auxiliary
            };
            held.push((*address, purpose));
        }
        self.ledger.read(|all| {
            for endpoint in all.on(id).filter(|it| !it.is_released) {
                let purpose = Purpose::Endpoint(endpoint.grant.mac);
                held.extend(endpoint.held.iter().map(|it| (*it, purpose)));
            }
        });
        for pool in &mut network.pools {
            let subnet = cidr_text(pool.subnet);
            let wanted = (subnet.as_str(), pool.range.as_str(), pool.is_ipv6());
            let reply = ipam.request_pool(&pool.address_space, wanted, &network.ipam_options);
            if let Some(id) = replied(reply.await.and_then(|it| it.get("PoolID")))? {
                pool.id = id;
            }
            for (address, purpose) in &held {
                if pool.is_for(*address) {
                    replied(ipam.request_address(pool, Some(*address), *purpose).await)?;
                }
            }
        }
        self.ledger
            .change_network(id, |it| it.pools = network.pools);
        self.ledger.try_save().await;
        Ok(())
    }
}
