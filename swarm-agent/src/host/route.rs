//! The source address that the host's routes select.

use std::net::{IpAddr, ToSocketAddrs as _};

use swarm_agent_net::host_pair::source_for;

/// This host's address on the route to `remote`. Nothing is sent there.
pub(crate) fn source_towards(remote: &str) -> Option<IpAddr> {
    let mut addresses = remote.to_socket_addrs().ok()?;
    addresses.find_map(|it| source_for(it.ip()).ok().filter(|ip| !ip.is_unspecified()))
}

/// The IPv4 source address of the default route.
pub(crate) fn default_source() -> Option<IpAddr> {
    source_towards("192.0.2.1:9") // an address for documentation (RFC 5737) has no other route
}
