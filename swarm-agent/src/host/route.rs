//! The host's routes, and the source addresses that they select.

use std::{
    cmp::Reverse,
    fs::File,
    io::{BufRead as _, BufReader},
    net::{IpAddr, Ipv4Addr, ToSocketAddrs as _},
};

use swarm_agent_net::{
    NetError, Netlink,
    host_pair::source_for,
    netlink::{link::Link, route::Destination},
    sandbox::is_overlay_interface,
};
use swarm_model::types::Subnet;

/// A host with more routes has a BGP feed, which is too large to dump twice a minute.
const MAX_ROUTES: usize = 8192;

/// The shortest prefix of a `local` route whose addresses are listed. GCP's alias ranges usually are /24.
const MIN_LOCAL_PREFIX: u8 = 24;
/// The most addresses from such routes: half of what the programs know.
const MAX_LOCAL_ADDRESSES: usize = 512;

/// The host's IPv4 routes in all tables, or none if they are too many.
pub(crate) async fn read(netlink: &Netlink) -> Result<Vec<Destination>, NetError> {
    let main_table = File::open("/proc/thread-self/net/route");
    if main_table.is_ok_and(|it| BufReader::new(it).lines().nth(MAX_ROUTES).is_some()) {
        return Ok(Vec::new());
    }
    netlink.destinations().await
}

/// The addresses that the host has only by a `local` route, as for GCP's load balancers, each with
/// its interface. Single addresses come first.
pub(super) fn local_addresses(routes: &[Destination]) -> Vec<(IpAddr, u32)> {
    let mut local: Vec<_> = (routes.iter())
        .filter(|route| route.is_added_local && route.prefix_len >= MIN_LOCAL_PREFIX)
        .filter(|route| !route.address.is_loopback())
        .collect();
    local.sort_by_key(|route| Reverse(route.prefix_len));

    let addresses = local.into_iter().flat_map(|route| {
        let (first, ifindex) = (route.address.to_bits(), route.ifindex.unwrap_or_default());
        let hosts = 0..1_u32 << (32 - route.prefix_len);
        hosts.map(move |host| (Ipv4Addr::from_bits(first | host).into(), ifindex))
    });
    addresses.take(MAX_LOCAL_ADDRESSES).collect()
}

/// The routes of the host's owner to other machines, each with the name of its interface.
pub(crate) fn outside(routes: &[Destination], links: &[Link]) -> Vec<(Subnet, String)> {
    let routes = routes.iter().filter_map(|route| {
        let link = links.iter().find(|link| Some(link.index) == route.ifindex);
        // A link that is newer than the list may be one of ours.
        let name = if route.ifindex.is_some() {
            &link?.name
        } else {
            "several interfaces"
        };
        let subnet = Subnet {
            address: route.address,
            prefix_len: route.prefix_len,
        };
        (route.is_unicast && !is_overlay_interface(name)).then(|| (subnet, name.to_owned()))
    });
    routes.collect()
}

/// This host's address on the route to `remote`. Nothing is sent there.
pub(crate) fn source_towards(remote: &str) -> Option<IpAddr> {
    let mut addresses = remote.to_socket_addrs().ok()?;
    addresses.find_map(|it| source_for(it.ip()).ok().filter(|ip| !ip.is_unspecified()))
}

/// The IPv4 source address of the default route.
pub(crate) fn default_source() -> Option<IpAddr> {
    source_towards("192.0.2.1:9") // an address for documentation (RFC 5737) has no other route
}

/// The source address that the kernel selects for the internet through one interface, in the family
/// of `like`: the preferred source of its default route, or else its primary address. Nothing is
/// sent.
pub(super) async fn source_through(interface: &str, like: IpAddr) -> Option<IpAddr> {
    let (any, remote) = if like.is_ipv4() {
        ("0.0.0.0:0", "192.0.2.1:9")
    } else {
        ("[::]:0", "[2001:db8::1]:9")
    };
    let socket = tokio::net::UdpSocket::bind(any).await.ok()?;
    socket.bind_device(Some(interface.as_bytes())).ok()?;
    socket.connect(remote).await.ok()?;
    Some(socket.local_addr().ok()?.ip())
}
