//! The options of Docker's bridge driver.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use swarm_go::value::boolean;

use super::NetworkRecord;
use crate::network_options::MTU;

/// Whether the containers of the network reach each other.
const ICC: &str = "com.docker.network.bridge.enable_icc";
/// The address at which ports are published unless they name one.
const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
/// The source addresses of outbound traffic.
const HOST_IPV4: &str = "com.docker.network.host_ipv4";
const HOST_IPV6: &str = "com.docker.network.host_ipv6";
/// The beginning of the interfaces' names in containers.
pub const IFACE_PREFIX: &str = "com.docker.network.container_iface_prefix";
/// The same as `EnableIPv4` and `EnableIPv6` of a request.
const ENABLE_IPV4: &str = "com.docker.network.enable_ipv4";
const ENABLE_IPV6: &str = "com.docker.network.enable_ipv6";
/// Options of which only Docker's default is supported.
const FIXED: [(&str, &str); 6] = [
    ("com.docker.network.bridge.default_bridge", "false"),
    ("com.docker.network.bridge.enable_ip_masquerade", "true"),
    ("com.docker.network.bridge.gateway_mode_ipv4", "nat"),
    ("com.docker.network.bridge.gateway_mode_ipv6", "nat"),
    ("com.docker.network.bridge.inhibit_ipv4", "false"),
    ("com.docker.network.bridge.trusted_host_interfaces", ""),
];
/// Leaves room for three digits in the 15 bytes of an interface's name.
const MAX_PREFIX: usize = 12;

impl NetworkRecord {
    /// Whether its containers do not reach each other.
    pub fn is_isolated(&self) -> bool {
        (self.spec.options.get(ICC)).is_some_and(|value| boolean(value) == Some(false))
    }

    /// The address at which ports are published unless they name one.
    pub fn host_binding(&self) -> Option<Ipv4Addr> {
        self.spec.options.get(HOST_BINDING)?.parse().ok()
    }

    /// The source addresses that it names for outbound traffic.
    pub fn snat_addresses(&self) -> Vec<IpAddr> {
        let named = [HOST_IPV4, HOST_IPV6].map(|name| self.spec.options.get(name));
        let addresses = named.into_iter().filter_map(|it| it?.parse().ok());
        addresses
            .filter(|it: &IpAddr| !it.is_unspecified())
            .collect()
    }
}

/// What options say about having IPv4, and about having IPv6.
pub fn families(options: &BTreeMap<String, String>) -> [Option<bool>; 2] {
    [ENABLE_IPV4, ENABLE_IPV6].map(|name| boolean(options.get(name)?))
}

/// Whether the option is one that networks of the driver `bridge` follow.
pub fn is_bridge_option(name: &str) -> bool {
    let own = [MTU, ICC, HOST_BINDING, HOST_IPV4, HOST_IPV6, IFACE_PREFIX];
    own.contains(&name) || [ENABLE_IPV4, ENABLE_IPV6].contains(&name) || is_fixed(name)
}

fn is_fixed(name: &str) -> bool {
    FIXED.iter().any(|(known, _)| *known == name)
}

/// Refuses options that have an effect in Docker and would have none here. A bridge's name
/// passes, because nothing is lost without it, and so do names that Docker ignores.
pub(super) fn check(options: &BTreeMap<String, String>) -> Result<(), String> {
    for (name, value) in options {
        let is_valid = match name.as_str() {
            // The limits of IPv4 (RFC 791).
            MTU => value.parse::<u16>().is_ok_and(|mtu| mtu >= 68),
            ICC | ENABLE_IPV4 | ENABLE_IPV6 => boolean(value).is_some(),
            HOST_BINDING | HOST_IPV4 => value.parse::<Ipv4Addr>().is_ok(),
            HOST_IPV6 => (value.parse::<Ipv6Addr>()).is_ok_and(|it| it.to_ipv4_mapped().is_none()),
            IFACE_PREFIX => {
                let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
                (1..=MAX_PREFIX).contains(&value.len()) && value.bytes().all(is_letter)
            }
            name if is_fixed(name) && !is_default(name, value) => {
                return Err(format!(
                    "network option {name}={value} is not supported: there is no Linux bridge, and outbound traffic is always masqueraded"
                ));
            }
            _ => true,
        };
        if !is_valid {
            return Err(format!(
                "invalid value {value:?} of the network option {name}"
            ));
        }
    }
    Ok(())
}

fn is_default(name: &str, value: &str) -> bool {
    let is_same =
        |default| value == default || boolean(value).is_some_and(|it| Some(it) == boolean(default));
    FIXED
        .iter()
        .any(|(known, default)| *known == name && is_same(*default))
}
