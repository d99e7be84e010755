//! The source address that the host's routes select.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

/// This host's address on the route to `remote`: the source that the kernel chooses when a UDP
/// socket is connected. Nothing is sent.
pub(crate) fn source_towards(remote: &str) -> Option<IpAddr> {
    let socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))).ok()?;
    socket.connect(remote).ok()?;
    socket
        .local_addr()
        .ok()
        .map(|address| address.ip())
        .filter(|ip| !ip.is_unspecified())
}

/// The source address of the default route.
pub(crate) fn default_source() -> Option<IpAddr> {
    source_towards("192.0.2.1:9") // an address for documentation (RFC 5737) has no other route
}
