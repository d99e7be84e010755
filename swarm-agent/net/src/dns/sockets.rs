//! The sockets of a task's resolver. They are opened once, inside the task's namespace, and then
//! passed from one process to the next. Queries wait in them while nobody reads.

use std::io;
use std::net::SocketAddrV4;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;

use nix::sys::socket::sockopt::{ReuseAddr, ReusePort};
use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrIn, listen, setsockopt, socket,
};
use tokio::net::{TcpListener, UdpSocket};

use super::RESOLVER_ADDRESS;
use crate::error::NetError;
use crate::netns::{Netns, current_cookie, socket_cookie};

/// Connections that may wait to be accepted.
const BACKLOG: i32 = 128;

/// The UDP socket and the TCP listener, as another process has passed them.
pub type Descriptors = [OwnedFd; 2];

/// A resolver's sockets. They are closed with the last clone in the last process.
#[derive(Debug, Clone)]
pub struct Sockets {
    pub(super) udp: Arc<UdpSocket>,
    pub(super) tcp: Arc<TcpListener>,
}

impl Sockets {
    /// Takes the inherited sockets if they are of `namespace`, and otherwise binds new ones there.
    /// Its `lo` must be up.
    pub async fn open(namespace: &Netns, inherited: Option<Descriptors>) -> Result<Self, NetError> {
        let failed = |source| NetError::System {
            action: "bind the resolver",
            source,
        };
        let open = move || match inherited {
            Some(both) if socket_cookie(&both[0])? == current_cookie()? => Ok(both),
            _ => bind().map_err(failed),
        };
        let [udp, tcp] = namespace.run_in_async(open).await??;
        Ok(Self {
            udp: Arc::new(UdpSocket::from_std(udp.into()).map_err(failed)?),
            tcp: Arc::new(TcpListener::from_std(tcp.into()).map_err(failed)?),
        })
    }

    /// What to pass to another process.
    pub fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.udp.as_fd(), self.tcp.as_fd()]
    }
}

/// Binds new sockets. They share the port with the earlier standby resolver, which keeps its own
/// until it is dismissed if the handover has failed.
fn bind() -> io::Result<Descriptors> {
    let address = SocketAddrV4::new(RESOLVER_ADDRESS, swarm_abi::resolver::PORT);
    let bound = |kind| -> nix::Result<OwnedFd> {
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        let socket = socket(AddressFamily::Inet, kind, flags, None)?;
        setsockopt(&socket, ReusePort, &true)?;
        if kind == SockType::Stream {
            setsockopt(&socket, ReuseAddr, &true)?; // connections in TIME_WAIT do not prevent it
        }
        nix::sys::socket::bind(socket.as_raw_fd(), &SockaddrIn::from(address))?;
        Ok(socket)
    };
    let (udp, tcp) = (bound(SockType::Datagram)?, bound(SockType::Stream)?);
    listen(&tcp, Backlog::new(BACKLOG)?)?;
    Ok([udp, tcp])
}
