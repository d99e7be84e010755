//! Config-only networks: options and a subnet that other networks take with `--config-from`. The
//! tasks and standalone containers on all of those get their addresses from one pool.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec,
    vec::Vec,
};
use core::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use super::{NetworkRecord, Refusal};
use crate::{
    sub_interface,
    types::{IpamConfig, Network, NetworkSpec, Task},
};

/// The config-only network with this name.
pub fn find_config<'a>(all: &'a [NetworkRecord], name: &str) -> Result<&'a NetworkRecord, Refusal> {
    let found = all
        .iter()
        .find(|it| it.is_config_only() && it.name() == name);
    found.ok_or_else(|| Refusal::Invalid(format!("configuration network {name:?} does not exist")))
}

/// Gives a specification with `config_from` the options and the subnet of that network.
pub fn inherit(spec: &mut NetworkSpec, all: &[NetworkRecord]) -> Result<(), Refusal> {
    if !spec.is_configured_by_nodes() {
        return Ok(());
    }
    if !spec.options.is_empty() {
        return Err(Refusal::Invalid(
            sub_interface::OPTIONS_BESIDE_CONFIG.into(),
        ));
    }
    if !spec.ipam.is_empty() {
        return Err(Refusal::Invalid(sub_interface::SUBNET_BESIDE_CONFIG.into()));
    }
    let config = find_config(all, &spec.config_from)?;
    let allocation = config.allocation.unwrap_or_default();
    spec.options.clone_from(&config.spec.options);
    spec.ipam_options.extend(config.spec.ipam_options.clone());
    spec.ipam = vec![IpamConfig {
        subnet: allocation.subnet,
        gateway: Some(allocation.gateway),
        ..config.spec.ipam.first().cloned().unwrap_or_default()
    }];
    Ok(())
}

/// An address from the pool of a config-only network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolLease {
    /// The name of the config-only network.
    pub config: String,
    /// The identifier of the network on which the address is used.
    pub network: String,
    /// The address.
    pub address: Ipv4Addr,
    /// The prefix length of the subnet.
    pub prefix_len: u8,
}

impl PoolLease {
    /// The lease of an address on a network that has inherited its subnet.
    pub fn on(network: &NetworkRecord, address: Ipv4Addr) -> Self {
        Self {
            config: network.spec.config_from.clone(),
            network: network.id.clone(),
            address,
            prefix_len: network.allocation.unwrap_or_default().subnet.prefix_len,
        }
    }
}

/// The config-only networks of a node, and their leases.
#[derive(Debug)]
pub struct ConfigPools<Owner> {
    configs: Vec<NetworkRecord>,
    leases: BTreeMap<Owner, Vec<PoolLease>>,
    /// See [`Self::set_requested`].
    requested: BTreeSet<IpAddr>,
}

impl<Owner> Default for ConfigPools<Owner> {
    fn default() -> Self {
        Self {
            configs: Vec::new(),
            leases: BTreeMap::new(),
            requested: BTreeSet::new(),
        }
    }
}

impl<Owner: Ord + Clone> ConfigPools<Owner> {
    /// Takes the config-only networks among the node's local ones.
    pub fn set_configs(&mut self, all: &[NetworkRecord]) {
        self.configs = all
            .iter()
            .filter(|it| it.is_config_only())
            .cloned()
            .collect();
    }

    /// Takes the static addresses of the node's containers, running or not. Only an owner that
    /// wants one of them gets it.
    pub fn set_requested(&mut self, addresses: BTreeSet<IpAddr>) {
        self.requested = addresses;
    }

    /// A network of the swarm as it is on this node.
    pub fn configured(&self, network: &Network) -> Result<Network, Refusal> {
        let mut network = network.clone();
        if network.spec.is_configured_by_nodes() {
            inherit(&mut network.spec, &self.configs)?;
            sub_interface::check_options(&network.spec).map_err(Refusal::Invalid)?;
            network.allocation = find_config(&self.configs, &network.spec.config_from)?.allocation;
        }
        Ok(network)
    }

    /// The owner's address on a network that has inherited its subnet: the one that it has, the one
    /// that it wants, or the lowest free one.
    pub fn allocate(
        &mut self,
        owner: &Owner,
        network: &NetworkRecord,
        wanted: Option<Ipv4Addr>,
    ) -> Result<Ipv4Addr, Refusal> {
        let fits =
            |it: &&PoolLease| it.network == network.id && wanted.is_none_or(|ip| ip == it.address);
        if let Some(present) = self.leases_of(owner).iter().find(fits) {
            return Ok(present.address);
        }
        let requested = self.requested.iter().copied().filter(|_| wanted.is_none());
        let leased = self.leased(&network.spec.config_from).map(IpAddr::V4);
        let address = network.lease((wanted, None), &leased.chain(requested).collect())?;
        self.restore(owner, PoolLease::on(network, address));
        Ok(address)
    }

    /// Leases a task its addresses on those of its `networks` that each node configures. After a
    /// failure it has none.
    pub fn allocate_task<'a>(
        &mut self,
        owner: &Owner,
        networks: impl Iterator<Item = &'a Network>,
    ) -> Result<Vec<PoolLease>, Refusal> {
        for network in networks.filter(|it| it.spec.is_configured_by_nodes()) {
            let record = self
                .configured(network)
                .map(|it| NetworkRecord::of_swarm(&it));
            if let Err(refusal) = record.and_then(|it| self.allocate(owner, &it, None)) {
                self.leases.remove(owner);
                return Err(refusal);
            }
        }
        Ok(self.leases_of(owner).to_vec())
    }

    /// Writes the addresses that a task has leased into its attachments.
    pub fn complete(&self, owner: &Owner, task: &mut Task) {
        for lease in self.leases_of(owner) {
            let mut attachments = task.attachments.iter_mut();
            if let Some(own) = attachments.find(|it| it.network.as_str() == lease.network) {
                (own.address, own.prefix_len) = (lease.address, lease.prefix_len);
            }
        }
    }

    /// Records a lease from before a restart.
    pub fn restore(&mut self, owner: &Owner, lease: PoolLease) {
        let leases = self.leases.entry(owner.clone()).or_default();
        if !leases.contains(&lease) {
            leases.push(lease);
        }
    }

    /// Ends the leases that `keep` rejects.
    pub fn retain(&mut self, keep: impl Fn(&Owner, &PoolLease) -> bool) {
        self.leases.retain(|owner, leases| {
            leases.retain(|lease| keep(owner, lease));
            !leases.is_empty()
        });
    }

    /// The addresses that are leased from a config-only network.
    pub fn leased(&self, config: &str) -> impl Iterator<Item = Ipv4Addr> {
        let all = self.leases.values().flatten();
        all.filter(move |it| it.config == config)
            .map(|it| it.address)
    }

    fn leases_of(&self, owner: &Owner) -> &[PoolLease] {
        self.leases.get(owner).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;
    use crate::{
        fixtures::id,
        local_networks::{HostSubnets, allocate},
        types::Attachment,
    };

    /// A local network on `eth0` and 192.0.2.0/24, if it can exist beside the others.
    fn create(
        name: &str,
        driver: &str,
        range: &str,
        others: &[NetworkRecord],
    ) -> Option<NetworkRecord> {
        let mut record = NetworkRecord::default();
        (record.spec.annotations.name, record.spec.driver) = (name.into(), driver.into());
        record.spec.options = [(sub_interface::PARENT.into(), "eth0".into())].into();
        record.spec.ipam = vec![IpamConfig {
            subnet: "192.0.2.0/24".parse().unwrap(),
            gateway: Some(Ipv4Addr::new(192, 0, 2, 1)),
            range: range.parse().ok(),
            ..IpamConfig::default()
        }];
        record.allocation =
            Some(allocate("id", &record.spec, others, &HostSubnets::default()).ok()?);
        Some(record)
    }

    fn of_swarm(name: &str, config: &str) -> Network {
        let mut network = Network {
            id: id(name),
            ..Network::default()
        };
        (network.spec.driver, network.spec.config_from) = ("macvlan".into(), config.into());
        network
    }

    #[test]
    fn a_network_inherits_the_options_of_the_ipam_driver() {
        let mut config = create("config", "null", "", &[]).unwrap();
        config.spec.ipam_options = [("a".into(), "b".into())].into();
        let mut spec = of_swarm("lan", "config").spec;
        inherit(&mut spec, &[config]).unwrap();
        assert_eq!(spec.ipam_options["a"], "b");
    }

    #[test]
    fn macvlan_networks_share_a_subnet_if_their_ranges_are_apart() {
        let first = [create("first", "macvlan", "192.0.2.64/26", &[]).unwrap()];
        for (driver, range, is_allowed) in [
            ("macvlan", "192.0.2.128/26", true),
            ("macvlan", "192.0.2.64/27", false),
            ("macvlan", "", false),
            ("ipvlan", "192.0.2.128/26", false),
            ("bridge", "192.0.2.128/26", false),
            ("null", "", true),
        ] {
            let second = create("second", driver, range, &first);
            assert_eq!(second.is_some(), is_allowed, "{driver} {range}");
        }
    }

    #[test]
    fn all_networks_with_one_configuration_share_its_pool() {
        let mut pools = ConfigPools::default();
        pools.set_configs(&[create("config", "null", "192.0.2.8/31", &[]).unwrap()]);
        let [one, two, lost] = [("one", "config"), ("two", "config"), ("lost", "gone")]
            .map(|(name, config)| of_swarm(name, config));
        let mut last_bytes = |owner, networks: &[&Network]| {
            let leases = pools.allocate_task(&owner, networks.iter().copied());
            let leases = leases.map_err(|refusal| refusal.to_string())?;
            Ok(leases.iter().map(|it| it.address.octets()[3]).collect())
        };
        let missing = String::from("configuration network \"gone\" does not exist");
        assert_eq!(last_bytes('x', &[&one, &lost]), Err(missing));
        assert_eq!(last_bytes('a', &[&one]), Ok(vec![8]));
        assert_eq!(last_bytes('b', &[&two]), Ok(vec![9]));
        assert_eq!(last_bytes('a', &[&one]), Ok(vec![8]));
        assert!(
            last_bytes('c', &[&one])
                .unwrap_err()
                .contains("no available")
        );
        let mut task = Task::default();
        task.attachments.push(Attachment {
            network: two.id,
            ..Attachment::default()
        });
        pools.complete(&'b', &mut task);
        assert_eq!(task.attachments[0].cidrs().next().unwrap(), "192.0.2.9/24");
        pools.retain(|_, _| false);
        assert_eq!(pools.leased("config").count(), 0);
    }

    #[test]
    fn a_requested_address_goes_only_to_an_owner_that_wants_it() {
        let network = create("lan", "macvlan", "192.0.2.8/31", &[]).unwrap();
        let [first, second] = [8, 9].map(|last| Ipv4Addr::new(192, 0, 2, last));
        let mut pools = ConfigPools::default();
        pools.set_requested([first.into()].into());
        assert_eq!(pools.allocate(&'a', &network, None), Ok(second));
        pools.allocate(&'b', &network, None).unwrap_err();
        assert_eq!(pools.allocate(&'c', &network, Some(first)), Ok(first));
    }
}
