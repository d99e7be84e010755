//! The networks of one node: `bridge`, `host`, `none`, and those that a user has created there.
//! The agent stores them and allocates their subnets and addresses by itself.

mod addresses;
mod config_only;
mod options;
mod plugin_pools;
mod subnets;
#[cfg(test)]
mod tests;

use alloc::{borrow::ToOwned as _, collections::BTreeSet, format, string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use swarm_abi::maps::{GATEWAY_VNI, LOCAL_VNI};

pub use self::{
    config_only::{ConfigPools, PoolLease, find_config, inherit},
    options::{IFACE_PREFIX, families, is_bridge_option},
    plugin_pools::{NULL_IPAM, allocate_in},
};
use crate::{
    labels::policy,
    network_options,
    standalone::networking::EndpointConfig,
    sub_interface::{self, MacvlanMode, Mode, Parent},
    time::Timestamp,
    types::{
        IpamConfig, Network, NetworkAllocation, NetworkDriver, NetworkSpec, PLACEHOLDERS, Subnet,
    },
};
pub use addresses::{Exhausted, LocalAllocator, LocalNetwork};
pub use subnets::{first_free, seed};

/// The name of the default network.
pub const BRIDGE_NETWORK: &str = "bridge";
/// The name of the host's own network.
pub const HOST_NETWORK: &str = "host";

/// Docker's default address pools, each with the prefix length of its networks.
const POOLS: [(Subnet, u8); 2] = [
    (subnet([172, 16, 0, 0], 12), 16),
    (subnet([192, 168, 0, 0], 16), 20),
];
/// The part of the first pool that Docker leaves out.
const BEFORE_POOLS: Subnet = subnet([172, 16, 0, 0], 16);
/// Addresses of IPv4 link-local autoconfiguration (RFC 3927).
const LINK_LOCAL: Subnet = subnet([169, 254, 0, 0], 16);
/// What no network may contain: "this network", loopback, the host's own link-local addresses,
/// multicast and the reserved range (RFC 6890).
const UNUSABLE: [Subnet; 4] = [
    subnet([0, 0, 0, 0], 8),
    subnet([127, 0, 0, 0], 8),
    subnet([169, 254, 255, 0], 24),
    subnet([224, 0, 0, 0], 3),
];

const OVERLAP: &str = "invalid pool request: Pool overlaps with other one on this address space";

const fn subnet(address: [u8; 4], prefix_len: u8) -> Subnet {
    Subnet {
        address: Ipv4Addr::from_octets(address),
        prefix_len,
    }
}

/// Why a request about a local network is refused. The texts are Docker's where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The request is wrong in itself.
    #[error("{0}")]
    Invalid(String),
    /// It asks for what another network or container has.
    #[error("{0}")]
    Forbidden(String),
    /// Another network has the name.
    #[error("network with name {0} already exists")]
    NameTaken(String),
}

/// A network of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkRecord {
    /// Identifier: 64 hexadecimal digits.
    pub id: String,
    /// When it was created.
    pub created_at: Timestamp,
    /// The user's specification.
    pub spec: NetworkSpec,
    /// Its number in the data path, its subnet and its gateway. `None` for `host` and `none`.
    pub allocation: Option<NetworkAllocation>,
}

impl NetworkRecord {
    /// `bridge`, `host` and `none`. `id` gives the identifier for a name.
    pub fn predefined(id: impl Fn(&str) -> String, created_at: Timestamp) -> [Self; 3] {
        let record = |name: &str, driver, allocation| {
            let mut spec = NetworkSpec {
                driver,
                ..NetworkSpec::default()
            };
            name.clone_into(&mut spec.annotations.name);
            Self {
                id: id(name),
                created_at,
                spec,
                allocation,
            }
        };
        let bridge = NetworkAllocation {
            vni: LOCAL_VNI,
            subnet: LocalNetwork::DEFAULT.subnet,
            gateway: LocalNetwork::DEFAULT.gateway,
            next_host: 0,
            ipv6: None,
        };
        [
            record(BRIDGE_NETWORK, NetworkDriver::Bridge, Some(bridge)),
            record(HOST_NETWORK, NetworkDriver::Host, None),
            record("none", NetworkDriver::Null, None),
        ]
    }

    /// A network of the swarm, for what it has in common with a local one.
    pub fn of_swarm(network: &Network) -> Self {
        Self {
            id: network.id.as_str().to_owned(),
            created_at: network.meta.created_at,
            spec: network.spec.clone(),
            allocation: network.allocation,
        }
    }

    /// Whether it only has settings for other networks.
    pub fn is_config_only(&self) -> bool {
        self.spec.driver == NetworkDriver::Null && !self.is_predefined()
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.spec.annotations.name
    }

    /// Whether it is `bridge`, `host` or `none`.
    pub fn is_predefined(&self) -> bool {
        [BRIDGE_NETWORK, HOST_NETWORK, "none"].contains(&self.name())
    }

    /// Its subnet and gateway, if the host is that gateway.
    pub fn bridge(&self) -> Option<LocalNetwork> {
        let NetworkAllocation {
            subnet,
            gateway,
            ipv6,
            ..
        } = self.allocation?;
        (self.spec.driver == NetworkDriver::Bridge).then_some(LocalNetwork {
            subnet,
            gateway,
            ipv6,
        })
    }

    /// The host's interface that carries its frames, if its driver has one.
    pub fn parent(&self) -> Option<Parent> {
        Parent::of(&self.id, &self.spec)
    }

    /// Refuses what a container cannot have on this network. `is_alone`: it is its only one.
    pub fn check(&self, config: &EndpointConfig, is_alone: bool) -> Result<(), Refusal> {
        let invalid = |reason: &str| {
            let name = self.name();
            Err(Refusal::Invalid(format!(
                "invalid config for network {name}: invalid endpoint settings:\n{reason}"
            )))
        };
        if let Some(reason) = self.refusal_of_driver(config) {
            return invalid(reason);
        }
        if self.is_predefined() && !config.aliases.is_empty() {
            return invalid("network-scoped aliases are only supported for user-defined networks");
        }
        if self.is_predefined() && (config.address.is_some() || config.ipv6.is_some()) {
            return invalid("user specified IP address is supported on user defined networks only");
        }
        let Some(NetworkAllocation { subnet, ipv6, .. }) = self.allocation else {
            return self.check_without_interface(config, is_alone);
        };
        let (first, last) = subnet.hosts_in(None);
        let usable = subnet.host(first)..=subnet.host(last);
        let outside = config
            .address
            .filter(|it| !usable.contains(it) || self.spec.no_ipv4)
            .map(IpAddr::V4);
        let outside_ipv6 = config
            .ipv6
            .filter(|it| !ipv6.is_some_and(|own| own.subnet.contains(*it)));
        if let Some(address) = outside.or_else(|| outside_ipv6.map(IpAddr::V6)) {
            return invalid(&format!(
                "no configured subnet or ip-range contain the IP address {address}"
            ));
        }
        if let Some(address) = config
            .link_local
            .iter()
            .find(|it| !LINK_LOCAL.contains(**it))
        {
            return invalid(&format!("invalid link-local IP address: {address}"));
        }
        // The lowest bit of the first byte marks a group address (IEEE 802).
        if (config.mac).is_some_and(|mac| mac[0] & 1 != 0 || mac == [0; 6]) {
            return invalid("invalid MAC address: a unicast address is expected");
        }
        network_options::check_interface(&config.driver_options).or_else(|text| invalid(&text))
    }

    fn refusal_of_driver(&self, config: &EndpointConfig) -> Option<&'static str> {
        let mode = self.parent().map(|parent| parent.mode);
        if self.is_config_only() {
            Some("cannot create endpoint on configuration-only network")
        } else if mode == Some(Mode::Macvlan(MacvlanMode::Passthru)) && config.mac.is_some() {
            Some("a MAC address is not supported in the mode passthru: the parent's is used")
        } else if self.spec.driver.shares_mac() && config.mac.is_some() {
            Some("ipvlan interfaces do not support custom mac address assignment")
        } else if self.spec.ipam_driver == NULL_IPAM && config.static_addresses().next().is_some() {
            Some("a static address is not supported with the IPAM driver null")
        } else if self.spec.driver == NetworkDriver::Overlay && !config.link_local.is_empty() {
            Some("link-local addresses are not supported on overlay networks")
        } else {
            None
        }
    }

    fn check_without_interface(
        &self,
        config: &EndpointConfig,
        is_alone: bool,
    ) -> Result<(), Refusal> {
        let name = self.name();
        let text = if is_alone && config.mac.is_some() {
            format!("conflicting options: mac-address and the network mode {name}")
        } else if is_alone && !config.links.is_empty() {
            format!("conflicting options: links and the network mode {name}")
        } else if is_alone {
            return Ok(());
        } else if name == HOST_NETWORK {
            "container sharing network namespace with another container or host cannot be connected to any other network".to_owned()
        } else {
            "container cannot be connected to multiple networks with one of the networks in private (none) mode".to_owned()
        };
        Err(Refusal::Invalid(text))
    }

    /// The IPv4 address that a container has asked for, or else the lowest free one of the range.
    /// The IPv6 address that it has asked for, or else that of the same host number, is free as well.
    pub fn lease(
        &self,
        (wanted, ipv6): (Option<Ipv4Addr>, Option<Ipv6Addr>),
        taken: &BTreeSet<IpAddr>,
    ) -> Result<Ipv4Addr, Refusal> {
        let allocation = self.allocation.unwrap_or_default();
        let NetworkAllocation {
            subnet, gateway, ..
        } = allocation;
        let is_ipv6_free = |it: Ipv6Addr| {
            allocation.is_ipv6_assignable(&self.spec, it) && !taken.contains(&it.into())
        };
        let in_use = || Refusal::Forbidden("Address already in use".to_owned());
        if ipv6.is_some_and(|it| !is_ipv6_free(it)) {
            return Err(in_use());
        }
        let derives = allocation.ipv6.is_some() && ipv6.is_none();
        let reserved = self
            .spec
            .ipam
            .iter()
            .flat_map(|pool| pool.reserved.values());
        let is_free = |address: &Ipv4Addr| {
            *address != gateway
                && !taken.contains(&IpAddr::V4(*address))
                && (!derives || allocation.ipv6_of(*address).is_some_and(is_ipv6_free))
                && !reserved.clone().any(|other| other == address)
        };
        if let Some(wanted) = wanted {
            return Some(wanted).filter(is_free).ok_or_else(in_use);
        }
        let (first, last) = subnet.hosts_in(self.spec.range());
        let mut addresses = (first..=last).map(|host| subnet.host(host));
        addresses.find(is_free).ok_or_else(|| {
            let (name, id) = (self.name(), &self.id);
            let family = if derives { "IPv4 or IPv6" } else { "IPv4" };
            Refusal::Forbidden(format!(
                "no available {family} addresses on this network's address pools: {name} ({id})"
            ))
        })
    }
}

/// The network with this identifier, this name, or an identifier that only it begins with.
/// A short reference such as `db` is rather the name of a network of the swarm than such a prefix.
pub fn find<'a>(networks: &'a [NetworkRecord], reference: &str) -> Option<&'a NetworkRecord> {
    const MIN_PREFIX: usize = 4;
    let all = || networks.iter();
    let mut begin =
        all().filter(|it| reference.len() >= MIN_PREFIX && it.id.starts_with(reference));
    (all().find(|it| it.id == reference))
        .or_else(|| all().find(|it| it.name() == reference))
        .or_else(|| begin.next().filter(|_| begin.next().is_none()))
}

/// The subnets that the host uses already.
#[derive(Clone, Debug, Default)]
pub struct HostSubnets {
    /// Those of its interfaces, and of the overlay networks that it knows.
    pub attached: Vec<Subnet>,
    /// Those that it reaches through a router. A VPN may claim all private addresses, so these are
    /// avoided only while there are others.
    pub routed: Vec<Subnet>,
}

/// Checks the specification of the new network `id` beside the `existing` ones, apart from its
/// subnets.
pub fn check(id: &str, spec: &NetworkSpec, existing: &[NetworkRecord]) -> Result<(), Refusal> {
    let name = &spec.annotations.name;
    if existing.iter().any(|other| other.name() == name) {
        return Err(Refusal::NameTaken(name.clone()));
    }
    check_options(id, spec, existing)
        .and_then(|()| spec.check_families())
        .and_then(|()| plugin_pools::check_ipam_driver(spec))
        .map_err(Refusal::Invalid)?;
    policy::check_network(spec).map_err(|error| Refusal::Invalid(format!("{error}")))
}

/// [Checks](check) the specification of a new network, and chooses what it leaves open. Another
/// network's pool of all addresses, which plugins use for "none", is not in its way.
pub fn allocate(
    id: &str,
    spec: &NetworkSpec,
    existing: &[NetworkRecord],
    host: &HostSubnets,
) -> Result<NetworkAllocation, Refusal> {
    check(id, spec, existing)?;
    let ipv6 = spec.ipv6.as_ref().map(|config| config.allocate(seed(id)));
    let is_in_the_way = |other: &NetworkRecord| {
        let both = ipv6.zip(other.allocation.and_then(|it| it.ipv6));
        let can_divide = spec.driver.has_parent() && other.spec.driver.has_parent();
        both.is_some_and(|(a, b)| {
            b.subnet.prefix_len > 0
                && a.subnet.overlaps(b.subnet)
                && (!can_divide || a.range.overlaps(b.range))
        })
    };
    if existing.iter().any(is_in_the_way) {
        return Err(Refusal::Forbidden(OVERLAP.to_owned()));
    }
    let others: Vec<NetworkAllocation> = existing.iter().filter_map(|it| it.allocation).collect();
    let taken = others.iter().map(|other| other.subnet);
    let taken: Vec<Subnet> = taken.filter(|it| it.prefix_len > 0).collect();
    let (subnet, gateway) = match spec.ipam.as_slice() {
        [] if spec.no_ipv4 => (PLACEHOLDERS, None),
        [] => (free_subnet(&taken, host)?, None),
        [wanted] => (
            check_pool(wanted, &in_the_way(spec, existing))?,
            wanted.gateway,
        ),
        _ => {
            let text = format!("{} driver doesn't support multiple subnets", spec.driver);
            return Err(Refusal::Forbidden(text));
        }
    };
    let vni = (LOCAL_VNI + 1..GATEWAY_VNI).find(|vni| others.iter().all(|it| it.vni != *vni));
    let too_many =
        || Refusal::Forbidden(format!("this node has {} networks already", others.len()));
    let reserved = spec.ipam.iter().flat_map(|pool| pool.reserved.values());
    let (first, last) = subnet.hosts_in(spec.range());
    let mut hosts = (first..=last).map(|host| subnet.host(host));
    let gateway = gateway.or_else(|| hosts.find(|host| !reserved.clone().any(|it| it == host)));
    let no_gateway = || Refusal::Invalid(format!("subnet {subnet} has no address for a gateway"));
    Ok(NetworkAllocation {
        vni: vni.ok_or_else(too_many)?,
        subnet,
        gateway: gateway.ok_or_else(no_gateway)?,
        next_host: 0,
        ipv6,
    })
}

/// The options of a config-only network are checked when a network with a driver takes them.
fn check_options(id: &str, spec: &NetworkSpec, existing: &[NetworkRecord]) -> Result<(), String> {
    match &spec.driver {
        NetworkDriver::Null | NetworkDriver::Plugin(_) => Ok(()),
        NetworkDriver::Bridge => options::check(&spec.options),
        NetworkDriver::Ipvlan | NetworkDriver::Macvlan => {
            sub_interface::check_options(spec)?;
            let own = Parent::of(id, spec);
            existing.iter().try_for_each(|other| {
                let both = own.as_ref().zip(other.parent());
                both.map_or(Ok(()), |(own, theirs)| {
                    own.check_beside(&theirs, other.name())
                })
            })
        }
        NetworkDriver::Host | NetworkDriver::Overlay | NetworkDriver::Unnamed => Err(format!(
            "a local network cannot have the driver {}",
            spec.driver
        )),
    }
}

/// The subnets that a new network may not overlap. Networks with a parent can divide one segment
/// among them by their ranges, and a config-only network has no containers.
fn in_the_way(spec: &NetworkSpec, existing: &[NetworkRecord]) -> Vec<Subnet> {
    let is_apart = |other: &NetworkSpec| {
        let ranges = spec.range().zip(other.range());
        spec.driver.has_parent()
            && other.driver.has_parent()
            && ranges.is_some_and(|(a, b)| !a.overlaps(b))
    };
    (existing.iter())
        .filter(|it| {
            spec.driver != NetworkDriver::Null && !it.is_config_only() && !is_apart(&it.spec)
        })
        .filter_map(|it| Some(it.allocation?.subnet))
        .filter(|it| it.prefix_len > 0)
        .collect()
}

fn free_subnet(taken: &[Subnet], host: &HostSubnets) -> Result<Subnet, Refusal> {
    let beside = |routed: &[Subnet]| {
        let taken = [taken, &host.attached, routed, &[BEFORE_POOLS]].concat();
        (POOLS.iter()).find_map(|(pool, size)| first_free(*pool, *size, &taken))
    };
    let exhausted = "all predefined address pools have been fully subnetted";
    let found = beside(&host.routed).or_else(|| beside(&[]));
    found.ok_or_else(|| Refusal::Invalid(exhausted.to_owned()))
}

fn check_pool(wanted: &IpamConfig, taken: &[Subnet]) -> Result<Subnet, Refusal> {
    let invalid = |text: String| Err(Refusal::Invalid(format!("invalid network config:\n{text}")));
    let subnet = wanted.subnet;
    if let Some(special) = UNUSABLE.iter().find(|special| special.overlaps(subnet)) {
        return invalid(format!("invalid subnet {subnet}: {special} is reserved"));
    }
    let is_inside = |part: &Subnet| part.prefix_len >= subnet.prefix_len && subnet.overlaps(*part);
    if let Some(range) = wanted.range.filter(|range| !is_inside(range)) {
        return invalid(format!(
            "invalid ip-range {range}: parent subnet {subnet} doesn't contain ip-range"
        ));
    }
    if let Some((name, address)) = wanted.reserved.iter().find(|it| !subnet.contains(*it.1)) {
        return invalid(format!(
            "invalid auxiliary address {name}: parent subnet {subnet} doesn't contain {address}"
        ));
    }
    let edges = [subnet.host(0), subnet.host(subnet.last_host())];
    if let Some(gateway) = wanted.gateway.filter(|gateway| edges.contains(gateway)) {
        return invalid(format!(
            "invalid gateway {gateway}: no host of {subnet} can have it"
        ));
    }
    if taken.iter().any(|other| other.overlaps(subnet)) {
        return Err(Refusal::Forbidden(OVERLAP.to_owned()));
    }
    Ok(subnet)
}
