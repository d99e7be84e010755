//! The host's routes, and the source addresses that they select.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    net::{IpAddr, ToSocketAddrs as _},
};

use swarm_agent_net::{
    NetError, Netlink, host_pair::source_for, netlink::link::Link, sandbox::is_overlay_interface,
};
use swarm_model::types::Subnet;

/// A host with more routes has a BGP feed, which is too large to dump twice a minute.
const MAX_ROUTES: usize = 8192;

/// The IPv4 routes of the host's owner, each with the name of its interface.
pub(crate) async fn outside(
    netlink: &Netlink,
    links: &[Link],
) -> Result<Vec<(Subnet, String)>, NetError> {
    let main_table = File::open("/proc/thread-self/net/route");
    if main_table.is_ok_and(|it| BufReader::new(it).lines().nth(MAX_ROUTES).is_some()) {
        return Ok(Vec::new());
    }
    let routes = netlink
        .destinations()
        .await?
        .into_iter()
        .filter_map(|route| {
            let link = links.iter().find(|it| Some(it.index) == route.ifindex);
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
    Ok(routes.collect())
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
