//! Local networks whose subnets an IPAM plugin chooses, and those without any (Docker's `null`).

use alloc::{format, string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::{HostSubnets, NetworkRecord, Refusal, allocate, check};
use crate::types::{
    IpamConfig, Ipv6Allocation, Ipv6Config, NetworkAllocation, NetworkDriver, NetworkSpec,
    PLACEHOLDERS, Subnet,
};

/// The IPAM driver that assigns nothing, so that a network plugin can.
pub const NULL_IPAM: &str = "null";

impl NetworkRecord {
    /// Whether plugins are called for its containers.
    pub fn has_plugins(&self) -> bool {
        self.spec.driver.plugin().is_some() || self.spec.ipam_plugin().is_some()
    }
}

pub(super) fn check_ipam_driver(spec: &NetworkSpec) -> Result<(), String> {
    let Some(name) = spec.ipam_plugin() else {
        return Ok(());
    };
    let reason = if spec.driver == NetworkDriver::Null || spec.is_configured_by_nodes() {
        "is not supported with configuration networks"
    } else if name == NULL_IPAM && spec.driver.plugin().is_none() {
        "needs a network plugin that assigns the addresses"
    } else if name == NULL_IPAM && (!spec.ipam.is_empty() || spec.ipv6_subnet().is_some()) {
        "does not handle specific address pool requests"
    } else if spec.ipam.len() > 1 {
        "is not supported with multiple subnets"
    } else {
        return Ok(());
    };
    Err(format!("the IPAM driver {name} {reason}"))
}

/// As [`allocate`], with the `pools` of the network's IPAM driver: a subnet and its gateway for each
/// IP family. They have to suit the data path only if the network's driver is built in.
pub fn allocate_in(
    id: &str,
    spec: &NetworkSpec,
    existing: &[NetworkRecord],
    pools: &[(IpNet, Option<IpAddr>)],
) -> Result<NetworkAllocation, Refusal> {
    let mut found = NetworkAllocation {
        subnet: PLACEHOLDERS,
        ..NetworkAllocation::default()
    };
    for (pool, gateway) in pools {
        add_pool(&mut found, *pool, *gateway);
    }
    if spec.driver.plugin().is_some() {
        return check(id, spec, existing).map(|()| found);
    }
    let ipv4 = (!spec.no_ipv4).then(|| IpamConfig {
        subnet: found.subnet,
        gateway: Some(found.gateway),
        ..spec.ipam.first().cloned().unwrap_or_default()
    });
    if ipv4.is_some() && !found.subnet.contains(found.gateway) {
        let (plugin, subnet) = (&spec.ipam_driver, found.subnet);
        return Err(Refusal::Invalid(format!(
            "plugin {plugin} has chosen a gateway outside its pool {subnet}"
        )));
    }
    let filled = NetworkSpec {
        ipam: Vec::from_iter(ipv4),
        ipv6: found.ipv6.map(|it| Ipv6Config {
            subnet: Some(it.subnet),
            gateway: Some(it.gateway),
            ..spec.ipv6.clone().unwrap_or_default()
        }),
        ..spec.clone()
    };
    allocate(id, &filled, existing, &HostSubnets::default())
}

fn add_pool(found: &mut NetworkAllocation, pool: IpNet, gateway: Option<IpAddr>) {
    let (ipv4, ipv6) = match gateway {
        Some(IpAddr::V4(it)) => (it, Ipv6Addr::UNSPECIFIED),
        Some(IpAddr::V6(it)) => (Ipv4Addr::UNSPECIFIED, it),
        None => (Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED),
    };
    match pool.trunc() {
        IpNet::V4(pool) => {
            let (address, prefix_len) = (pool.addr(), pool.prefix_len());
            found.subnet = Subnet {
                address,
                prefix_len,
            };
            found.gateway = ipv4;
        }
        IpNet::V6(pool) => {
            found.ipv6 = Some(Ipv6Allocation {
                subnet: pool.into(),
                gateway: ipv6,
                range: pool.into(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    fn create(
        driver: &str,
        ipam: &str,
        pool: &str,
        gateway: &str,
    ) -> Result<NetworkRecord, String> {
        let spec = NetworkSpec {
            driver: driver.into(),
            ipam_driver: ipam.into(),
            ..NetworkSpec::default()
        };
        let existing = NetworkRecord::predefined(|name| name.into(), crate::time::Timestamp(0));
        let pools = [(pool.parse().unwrap(), gateway.parse().ok())];
        let found = allocate_in("id", &spec, &existing, &pools);
        Ok(NetworkRecord {
            allocation: Some(found.map_err(|refusal| refusal.to_string())?),
            spec,
            ..NetworkRecord::default()
        })
    }

    #[test]
    fn only_a_network_plugin_takes_any_pool() {
        for (driver, ipam, pool, gateway, refusal) in [
            ("bridge", "pools", "10.1.0.0/24", "10.1.0.9", ""),
            ("bridge", "pools", "10.1.0.0/24", "10.2.0.1", "outside"),
            ("bridge", "pools", "172.17.0.0/24", "172.17.0.1", "overlaps"),
            ("macvlan", "pools", "0.0.0.0/0", "10.1.0.1", "reserved"),
            ("macvlan", "null", "0.0.0.0/0", "", "needs a network plugin"),
            ("null", "pools", "10.1.0.0/24", "10.1.0.1", "configuration"),
            ("weave", "pools", "172.17.0.0/24", "", ""),
            ("weave", "null", "0.0.0.0/0", "", ""),
        ] {
            match create(driver, ipam, pool, gateway) {
                Ok(record) => {
                    assert_eq!(refusal, "", "{driver} {pool}");
                    assert_eq!(record.allocation.unwrap().subnet.to_string(), pool);
                }
                Err(text) => assert!(!refusal.is_empty() && text.contains(refusal), "{text}"),
            }
        }
    }

    #[test]
    fn a_pool_of_all_addresses_is_in_the_way_of_no_network() {
        let existing = [create("dhcp", "null", "0.0.0.0/0", "").unwrap()];
        let mut spec = NetworkSpec {
            driver: NetworkDriver::Bridge,
            ..NetworkSpec::default()
        };
        spec.annotations.name = "other".into();
        let chosen = allocate("id", &spec, &existing, &HostSubnets::default()).unwrap();
        spec.ipam.push(IpamConfig {
            subnet: chosen.subnet,
            ..IpamConfig::default()
        });
        let named = allocate("id", &spec, &existing, &HostSubnets::default());
        assert_eq!(named, Ok(chosen));
    }
}
