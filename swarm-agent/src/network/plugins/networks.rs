//! Creates networks at their plugins: a local one for its user, and one of the swarm for its first
//! endpoint on this node. After a failure, `release` undoes what was done.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use serde_json::json;
use swarm_model::{
    local_networks::{NULL_IPAM, NetworkRecord},
    types::{Network, NetworkSpec},
};

use super::{
    NetworkPlugins, PluginError, driver,
    ipam::{self, GATEWAY, Ipam, Purpose, is_refused},
    ledger::{NetworkEntry, Pool},
    protocol::{Cidr, call, cidr, text},
};

/// How many pools a plugin may propose that overlap a subnet of the host.
const MAX_PROPOSALS: usize = 16;

/// What the plugins of a new network say about its subnets.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offer {
    /// Each with its gateway. Empty if the agent allocates them.
    pub(crate) pools: Vec<(IpNet, Option<IpAddr>)>,
    /// Whether IPv4, and IPv6, have no gateway unless the user has named one.
    pub(crate) skips_gateway: [bool; 2],
}

/// What the user has asked for in one IP family.
#[derive(Debug, Default)]
struct Wanted {
    is_ipv6: bool,
    subnet: String,
    range: String,
    gateway: Option<IpAddr>,
    reserved: BTreeMap<String, IpAddr>,
}

fn wanted(spec: &NetworkSpec) -> Vec<Wanted> {
    fn named<A: Copy + Into<IpAddr>>(all: &BTreeMap<String, A>) -> BTreeMap<String, IpAddr> {
        (all.iter().map(|(name, it)| (name.clone(), (*it).into()))).collect()
    }
    let ipv4 = spec.ipam.first().map(|it| Wanted {
        is_ipv6: false,
        subnet: it.subnet.to_string(),
        range: text(it.range),
        gateway: it.gateway.map(IpAddr::V4),
        reserved: named(&it.reserved),
    });
    let ipv4 = (!spec.no_ipv4).then(|| ipv4.unwrap_or_default());
    let ipv6 = spec.ipv6.as_ref().map(|it| Wanted {
        is_ipv6: true,
        subnet: text(it.subnet),
        range: text(it.range),
        gateway: it.gateway.map(IpAddr::V6),
        reserved: named(&it.reserved),
    });
    ipv4.into_iter().chain(ipv6).collect()
}

/// The pools of a network whose subnets the agent or the managers have allocated.
fn own_pools(network: &NetworkRecord) -> Vec<Pool> {
    let found = network.allocation.unwrap_or_default();
    let pool = |wanted: Wanted| {
        let (subnet, gateway): (IpNet, IpAddr) = if wanted.is_ipv6 {
            found
                .ipv6
                .map(|it| (it.subnet.net().into(), it.gateway.into()))?
        } else {
            (found.subnet.into(), found.gateway.into())
        };
        let with_prefix = |address| (address, subnet.prefix_len());
        Some(Pool {
            gateway: (!gateway.is_unspecified()).then(|| with_prefix(gateway)),
            reserved: (wanted.reserved.into_iter())
                .map(|(name, it)| (name, with_prefix(it)))
                .collect(),
            ..Pool::new("LocalDefault", cidr(subnet))
        })
    };
    wanted(&network.spec).into_iter().filter_map(pool).collect()
}

/// A network of the swarm as the plugins of a node see it. Only the leader calls its IPAM plugin.
pub(crate) fn on_this_node(network: &Network) -> NetworkRecord {
    let mut record = NetworkRecord::of_swarm(network);
    record.spec.options.clone_from(network.driver_options());
    record.spec.ipam_driver.clear();
    record
}

impl NetworkPlugins {
    /// Begins the local network `id`. A pool that its IPAM plugin chooses does not overlap `avoid`.
    pub(crate) async fn prepare_network(
        &self,
        id: &str,
        spec: &NetworkSpec,
        avoid: &[IpNet],
    ) -> Result<Offer, PluginError> {
        let mut entry = NetworkEntry {
            name: spec.annotations.name.clone(),
            ipam_options: spec.ipam_options.clone(),
            ..NetworkEntry::default()
        };
        let (mut skips_gateway, mut is_global) = ([false; 2], false);
        if let Some(name) = spec.driver.plugin() {
            let (plugin, capabilities) = self.driver(name, false).await?;
            if capabilities.checks_gateways {
                let request = json!({"Options": driver::network_options(spec)});
                let reply = call(&plugin, "NetworkDriver.GwAllocCheck", request).await?;
                skips_gateway = [reply.get("SkipIPv4")?, reply.get("SkipIPv6")?];
            }
            (entry.driver, is_global) = (Some(plugin.name().to_owned()), capabilities.is_global);
        }
        let mut ipam = None;
        if spec.ipam_driver == NULL_IPAM {
            let all = [IpAddr::from([0_u8; 4]), IpAddr::from([0_u8; 16])];
            let pool = |it: Wanted| Pool::new(NULL_IPAM, (all[usize::from(it.is_ipv6)], 0));
            entry.pools = wanted(spec).into_iter().map(pool).collect();
        } else if let Some(name) = spec.ipam_plugin() {
            if self.networks_of(name).is_empty() {
                self.forget_ipam(name); // it may have been upgraded
            }
            ipam = Some(self.ipam(name).await?);
            entry.ipam = ipam.as_ref().map(|it| it.plugin.name().to_owned());
        }
        (self.ledger).change(|all| drop(all.networks.insert(id.to_owned(), entry)));
        if let Some(ipam) = ipam {
            // A disk that cannot record the pool is noticed before the plugin has granted it.
            self.ledger.save().await?;
            let space = ipam.address_space(is_global).await?;
            for wanted in wanted(spec) {
                let pool = self.request_pool(&ipam, id, &space, &wanted, avoid).await?;
                let skips = skips_gateway[usize::from(wanted.is_ipv6)];
                self.fill_pool(&ipam, id, pool, &wanted, skips).await?;
            }
        }
        let pools = self.ledger.network(id).unwrap_or_default().pools;
        let offered = |it: &Pool| (ipam::subnet(it), it.gateway.map(|(address, _)| address));
        Ok(Offer {
            pools: pools.iter().map(offered).collect(),
            skips_gateway,
        })
    }

    /// An overlapping pool is held until the end, or the plugin would propose it again.
    async fn request_pool(
        &self,
        ipam: &Ipam,
        id: &str,
        space: &str,
        wanted: &Wanted,
        avoid: &[IpNet],
    ) -> Result<Pool, PluginError> {
        let options = self.ledger.network(id).unwrap_or_default().ipam_options;
        let mut proposals = 0;
        let pool = loop {
            let request = (
                wanted.subnet.as_str(),
                wanted.range.as_str(),
                wanted.is_ipv6,
            );
            let reply = ipam.request_pool(space, request, &options).await?;
            let pool_id: String = reply.get("PoolID")?;
            (self.ledger).change_network(id, |it| it.spare_pools.push(pool_id.clone()));
            self.ledger.save().await?;
            let subnet = reply.require::<IpNet>("Pool")?.trunc();
            let overlaps = |it: &IpNet| it.contains(&subnet) || subnet.contains(it);
            let is_chosen = wanted.subnet.is_empty() && subnet.prefix_len() > 0;
            proposals += 1;
            if subnet.addr().is_ipv6() != wanted.is_ipv6 {
                return Err(reply.refuse("Pool", &subnet.to_string()).into());
            } else if !is_chosen || !avoid.iter().any(overlaps) {
                let gateway = reply.object("Data")?.parse(GATEWAY)?.map(cidr);
                break Pool {
                    id: pool_id,
                    range: wanted.range.clone(),
                    gateway: gateway.filter(|_| wanted.gateway.is_none()),
                    ..Pool::new(space, cidr(subnet))
                };
            } else if proposals == MAX_PROPOSALS {
                let reason = format!("{subnet} and all earlier pools overlap subnets of this host");
                return Err(reply.invalid(reason).into());
            }
        };
        self.ledger.change_network(id, |it| {
            it.spare_pools.pop();
            it.held.extend(pool.gateway.map(|(address, _)| address));
            it.pools.push(pool.clone());
        });
        self.release_spare_pools(ipam, id).await?;
        Ok(pool)
    }

    /// Requests the gateway and the auxiliary addresses of the network's last pool.
    async fn fill_pool(
        &self,
        ipam: &Ipam,
        id: &str,
        mut pool: Pool,
        wanted: &Wanted,
        skips_gateway: bool,
    ) -> Result<(), PluginError> {
        if pool.gateway.is_none() && (wanted.gateway.is_some() || !skips_gateway) {
            let granted = ipam.request_address(&pool, wanted.gateway, Purpose::Gateway);
            pool.gateway = Some(self.hold(id, granted.await?).await?);
        }
        for (name, address) in &wanted.reserved {
            let granted = ipam.request_address(&pool, Some(*address), Purpose::Auxiliary);
            let granted = self.hold(id, granted.await?).await?;
            pool.reserved.insert(name.clone(), granted);
        }
        self.ledger.change_network(id, |it| {
            it.pools.pop();
            it.pools.push(pool);
        });
        Ok(())
    }

    async fn hold(&self, id: &str, granted: Cidr) -> Result<Cidr, PluginError> {
        self.ledger.change_network(id, |it| it.held.push(granted.0));
        self.ledger.save().await?;
        Ok(granted)
    }

    /// Completes a network that was [prepared](Self::prepare_network).
    pub(crate) async fn create_network(&self, network: &NetworkRecord) -> Result<(), PluginError> {
        let id = &network.id;
        let mut entry = self.ledger.network(id).unwrap_or_default();
        if let Some(name) = &entry.driver {
            let (plugin, _) = self.driver(name, false).await?;
            if entry.pools.is_empty() {
                entry.pools = own_pools(network);
            }
            self.ledger.change_network(id, |it| it.is_created = true);
            self.ledger.save().await?;
            let request = driver::create_network(id, &network.spec, &entry.pools);
            let created = call(&plugin, "NetworkDriver.CreateNetwork", request).await;
            (self.ledger).change_network(id, |it| it.is_created = !is_refused(&created));
            created?;
        }
        self.ledger.change_network(id, |it| it.is_ready = true);
        Ok(self.ledger.save().await?)
    }

    /// Creates a network of the swarm on this node, unless an earlier endpoint has done that.
    pub(super) async fn ensure_network(
        &self,
        network: &NetworkRecord,
        driver: &str,
    ) -> Result<(), PluginError> {
        let id = &network.id;
        let _alone = self.locks.take_soon(id, driver).await?;
        if self.ledger.network(id).is_some_and(|it| it.is_ready) {
            return Ok(());
        }
        self.delete_network(id).await?;
        let entry = NetworkEntry {
            name: network.name().to_owned(),
            driver: Some(driver.to_owned()),
            is_swarm: true,
            ..NetworkEntry::default()
        };
        (self.ledger).change(|all| drop(all.networks.insert(id.clone(), entry)));
        self.create_network(network).await
    }
}
