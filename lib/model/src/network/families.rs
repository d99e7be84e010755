//! The rules for the IP families of a network.

use alloc::string::String;

use super::network_options;
use crate::types::{MIN_IPV6_MTU, NetworkDriver, NetworkSpec};

impl NetworkSpec {
    /// Checks the IP families and the IPv6 subnet.
    pub fn check_families(&self) -> Result<(), String> {
        let is_small = network_options::mtu(&self.options).is_some_and(|it| it < MIN_IPV6_MTU);
        let refusal = match &self.ipv6 {
            None if self.no_ipv4 => "IPv4 or IPv6 must be enabled",
            None => return Ok(()),
            Some(_) if self.no_ipv4 && self.ingress => "the ingress network needs IPv4",
            Some(_) if self.no_ipv4 && !self.ipam.is_empty() => {
                "an IPv4 subnet cannot be given when IPv4 is disabled"
            }
            Some(_) if self.is_configured_by_nodes() || self.driver == NetworkDriver::Null => {
                "IPv6 is not supported with configuration networks"
            }
            Some(_) if is_small => "IPv6 needs an MTU of at least 1280",
            Some(config) => return config.check(),
        };
        Err(refusal.into())
    }
}
