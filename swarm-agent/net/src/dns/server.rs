//! The sockets of a task's resolver. They are opened inside the task's namespace and used by the
//! agent's runtime. A socket always stays in the namespace in which it was opened.

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use nix::sys::socket::sockopt::ReusePort;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, setsockopt, socket};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::RESOLVER_ADDRESS;
use super::names::Names;
use super::reply::{Decision, Transport, decide, refuse};
use super::upstream::{Servers, Upstreams, read_frame, write_frame};
use crate::error::NetError;
use crate::netns::Netns;

/// Connections that may wait to be accepted.
const BACKLOG: u32 = 128;
/// Maximal number of open connections per task.
const MAX_CONNECTIONS: usize = 64;
/// Maximal number of requests per task that wait for upstream servers.
const MAX_FORWARDS: usize = 128;
/// A connection without a request for this long is closed (RFC 7766 section 6.2.3).
const IDLE: Duration = Duration::from_secs(10);
/// Maximal size of a request in bytes. Ordinary queries are far smaller.
const MAX_REQUEST_BYTES: usize = 4096;

/// A running resolver. Dropping it closes its sockets.
#[derive(Debug)]
pub struct Resolver {
    udp: JoinHandle<()>,
    tcp: JoinHandle<()>,
}

/// The state that the UDP and TCP loops share.
struct Service {
    names: Arc<dyn Names>,
    upstreams: Upstreams,
}

impl Resolver {
    /// Starts a resolver at 127.0.0.11 inside `namespace`, whose `lo` must be up.
    pub async fn start(
        namespace: Netns,
        names: Arc<dyn Names>,
        servers: Servers,
    ) -> Result<Self, NetError> {
        let runtime = tokio::runtime::Handle::current();
        let (udp, tcp) = namespace
            .run_in_async(move || {
                let _entered = runtime.enter();
                bind()
            })
            .await?
            .map_err(|source| NetError::System {
                action: "bind the resolver",
                source,
            })?;
        let service = Arc::new(Service {
            names,
            upstreams: Upstreams::new(servers, namespace),
        });
        Ok(Self {
            udp: tokio::spawn(serve_udp(Arc::new(udp), Arc::clone(&service))),
            tcp: tokio::spawn(serve_tcp(tcp, service)),
        })
    }

    /// Stops the resolver and waits until its port is free.
    pub async fn stop(mut self) {
        for task in [&mut self.udp, &mut self.tcp] {
            task.abort();
            // An aborted loop that never returns can only end with a cancellation.
            drop(task.await);
        }
    }
}

impl Drop for Resolver {
    fn drop(&mut self) {
        self.udp.abort();
        self.tcp.abort();
    }
}

impl Service {
    fn decide(&self, request: &[u8], transport: Transport) -> Decision {
        decide(request, self.names.as_ref(), fastrand::u64(..), transport)
    }

    async fn forward(&self, request: &[u8], transport: Transport) -> Decision {
        if self.upstreams.are_of_host() && self.names.is_confined() {
            return refuse(request, ResponseCode::ServFail);
        }
        match self.upstreams.query(request, transport).await {
            Some(reply) => Decision::Reply(reply),
            None => refuse(request, ResponseCode::ServFail),
        }
    }
}

/// The port can be shared with another resolver, so that the next one is there before this one
/// goes.
fn bind() -> io::Result<(UdpSocket, TcpListener)> {
    let address = SocketAddrV4::new(RESOLVER_ADDRESS, swarm_abi::resolver::PORT);
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let udp = socket(AddressFamily::Inet, SockType::Datagram, flags, None)?;
    setsockopt(&udp, ReusePort, &true)?;
    nix::sys::socket::bind(udp.as_raw_fd(), &SockaddrIn::from(address))?;
    let tcp = TcpSocket::new_v4()?;
    tcp.set_reuseport(true)?;
    tcp.set_reuseaddr(true)?; // old connections do not prevent a restart
    tcp.bind(address.into())?;
    let udp = UdpSocket::from_std(udp.into())?;
    Ok((udp, tcp.listen(BACKLOG)?))
}

async fn serve_udp(socket: Arc<UdpSocket>, service: Arc<Service>) {
    let mut buffer = vec![0; MAX_REQUEST_BYTES];
    let forwards = Arc::new(Semaphore::new(MAX_FORWARDS));
    // Aborts the requests in progress when this loop is dropped.
    let mut in_flight = JoinSet::new();
    loop {
        let (length, client) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                // The error may be an ICMP error for an earlier reply. The socket can still be
                // used.
                tracing::debug!(%error, "the resolver cannot receive a request");
                tokio::task::yield_now().await;
                continue;
            }
        };
        while in_flight.try_join_next().is_some() {}
        let request = buffer.get(..length).unwrap_or_default();
        match service.decide(request, Transport::Udp) {
            Decision::Drop => {}
            Decision::Reply(reply) => send(&socket, &reply, client).await,
            Decision::Forward => match Arc::clone(&forwards).try_acquire_owned() {
                Err(_) => {
                    send_decision(&socket, refuse(request, ResponseCode::Refused), client).await;
                }
                Ok(permit) => {
                    let (socket, service) = (Arc::clone(&socket), Arc::clone(&service));
                    let request = request.to_vec();
                    in_flight.spawn(async move {
                        let decision = service.forward(&request, Transport::Udp).await;
                        send_decision(&socket, decision, client).await;
                        drop(permit);
                    });
                }
            },
        }
    }
}

async fn send_decision(socket: &UdpSocket, decision: Decision, client: SocketAddr) {
    match decision {
        Decision::Reply(reply) => send(socket, &reply, client).await,
        Decision::Forward | Decision::Drop => {}
    }
}

async fn send(socket: &UdpSocket, reply: &[u8], client: SocketAddr) {
    if let Err(error) = socket.send_to(reply, client).await {
        tracing::debug!(%client, %error, "the resolver cannot send a reply");
    }
}

async fn serve_tcp(listener: TcpListener, service: Arc<Service>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        // A connection beyond the limit waits in the listener's queue.
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
            return;
        };
        match listener.accept().await {
            Ok((stream, _)) => {
                let service = Arc::clone(&service);
                connections.spawn(async move {
                    serve_connection(stream, &service).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "the resolver cannot accept a connection");
                tokio::task::yield_now().await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Serves the requests of a connection in order, until it is closed, idle for too long, or sends
/// invalid data.
async fn serve_connection(mut stream: TcpStream, service: &Service) {
    while let Ok(Ok(request)) = timeout(IDLE, read_frame(&mut stream)).await {
        let decision = match service.decide(&request, Transport::Tcp) {
            Decision::Forward => service.forward(&request, Transport::Tcp).await,
            other @ (Decision::Reply(_) | Decision::Drop) => other,
        };
        let Decision::Reply(reply) = decision else {
            return;
        };
        if write_frame(&mut stream, &reply).await.is_err() {
            return;
        }
    }
}
