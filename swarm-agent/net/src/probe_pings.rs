//! The pings of a network test. They pass a NIC whose checksum offload breaks TCP and UDP inside
//! VXLAN, and no firewall that blocks VXLAN.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};

/// An echo request (RFC 792). The kernel fills in the identifier and the checksum.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 0];
const ATTEMPTS: u32 = 10;
const INTERVAL: Duration = Duration::from_millis(200);

/// A ping socket in the namespace of the calling thread.
pub(crate) fn socket() -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::ICMPV4))?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Whether an address replies to one of a few pings.
pub(crate) async fn replies(socket: std::net::UdpSocket, to: Ipv4Addr) -> io::Result<bool> {
    let socket = UdpSocket::from_std(socket)?;
    for _ in 0..ATTEMPTS {
        let mut reply = [0; ECHO_REQUEST.len()];
        let exchange = async {
            socket.send_to(&ECHO_REQUEST, (to, 0)).await?;
            socket.recv(&mut reply).await
        };
        match timeout(INTERVAL, exchange).await {
            Ok(Ok(_)) => return Ok(true),
            Ok(Err(_)) => sleep(INTERVAL).await,
            Err(_) => {}
        }
    }
    Ok(false)
}
