//! The IPv4 subnets that the nodes reach outside the swarm. A task does not reach one that its
//! overlay network overlaps.

use alloc::{format, string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr};

use crate::types::{NetworkDriver, NetworkSpec, Node, Subnet};

/// Most routes that a node reports.
pub const MAX: usize = 64;

/// Whether a route is a default route, or covers a whole private block (RFC 1918, RFC 6598). It
/// then says nothing about the addresses in use.
pub const fn is_aggregate(route: Subnet) -> bool {
    matches!(
        (route.address.octets(), route.prefix_len),
        (_, ..=8) | ([172, 16, ..], 12) | ([192, 168, ..], 16) | ([100, 64, ..], 10)
    )
}

/// The routes that a node reports: the widest ones that are no aggregates.
pub fn summarise(mut routes: Vec<Subnet>) -> Vec<Subnet> {
    routes.retain(|it| !is_aggregate(*it) && !it.address.is_loopback());
    routes.sort_by_key(|it| (it.address, it.prefix_len));
    routes.dedup_by(|later, earlier| earlier.contains(later.address));
    routes.sort_by_key(|it| (!it.address.is_private(), it.prefix_len));
    routes.truncate(MAX);
    routes
}

/// A node's own addresses, which are known of earlier releases too.
pub fn addresses(node: &Node) -> impl Iterator<Item = Subnet> {
    let reported = node
        .description
        .iter()
        .flat_map(|it| it.addresses.iter().copied());
    let advertised = node.manager.as_ref().map(|it| it.addr.ip());
    let single = |address: Ipv4Addr| Subnet {
        address,
        prefix_len: 32,
    };
    let all = reported.chain(node.status.data_path_addr).chain(advertised);
    all.filter_map(move |address| match address {
        IpAddr::V4(it) => Some(single(it)),
        IpAddr::V6(_) => None,
    })
}

/// A node's routes, then its addresses.
pub fn all(node: &Node) -> impl Iterator<Item = Subnet> {
    let routes = node.description.iter().flat_map(|it| &it.findings.routes);
    routes.copied().chain(addresses(node))
}

/// The /16 around each private address and route of a node. A cloud's host has routes only to its own
/// subnet and its name server, but reaches the whole VPC, which usually is that /16.
pub fn surroundings(node: &Node) -> impl Iterator<Item = Subnet> {
    all(node).map(|route| {
        let [first, second, ..] = route.address.octets();
        if !route.address.is_private() || route.prefix_len <= 16 {
            return route;
        }
        Subnet {
            address: Ipv4Addr::new(first, second, 0, 0),
            prefix_len: 16,
        }
    })
}

/// The message about the first route that an overlay network with this subnet hides from its tasks.
pub fn overlap<'n>(
    spec: &NetworkSpec,
    subnet: Subnet,
    nodes: impl IntoIterator<Item = &'n Node>,
) -> Option<String> {
    if spec.driver != NetworkDriver::Overlay || spec.no_ipv4 {
        return None;
    }
    nodes.into_iter().find_map(|node| {
        let route = all(node).find(|route| route.overlaps(subnet))?;
        let description = node.description.as_ref();
        let host = description.map_or(node.id.as_str(), |found| &found.hostname);
        Some(format!(
            "the subnet {subnet} overlaps {route} of {host}, so the network's tasks cannot reach machines there"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_no_aggregate_and_no_route_that_another_covers() {
        let list = |text: &str| {
            text.split(' ')
                .map(|it| it.parse().unwrap())
                .collect::<Vec<_>>()
        };
        let routes = "0.0.0.0/1 10.0.0.0/8 172.16.0.0/12 203.0.113.0/24 10.0.0.2/32 10.0.0.0/24 10.0.0.0/16 127.0.0.1/32 10.9.0.1/32";
        assert_eq!(
            summarise(list(routes)),
            list("10.0.0.0/16 10.9.0.1/32 203.0.113.0/24")
        );
    }
}
