//! One exchange with one upstream server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::time::timeout;

use super::reply::Transport;
use crate::netns::Netns;

/// Sends requests from a namespace; `None`: that of this process.
#[derive(Clone, Debug)]
pub(super) struct Client(pub(super) Option<Arc<Netns>>);

impl Client {
    /// Sends a request and waits for its reply, at most for `limit`.
    pub(super) async fn query(
        &self,
        server: SocketAddr,
        request: &[u8],
        transport: Transport,
        limit: Duration,
    ) -> io::Result<Vec<u8>> {
        match transport {
            Transport::Udp => timeout(limit, self.query_udp(server, request)).await?,
            Transport::Tcp => timeout(limit, self.query_tcp(server, request)).await?,
        }
    }

    /// Opens a socket where the servers are queried from.
    async fn open<T: Send + 'static>(
        &self,
        open: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let Some(from) = &self.0 else {
            return open();
        };
        let runtime = tokio::runtime::Handle::current();
        let opened = from.run_in_async(move || {
            let _entered = runtime.enter();
            open()
        });
        opened.await.map_err(io::Error::other)?
    }

    /// Sends a request over UDP. The connected socket has a new port and accepts datagrams only
    /// from this server, and the identifier must match, too. An attacker who cannot see the request
    /// would have to guess both.
    async fn query_udp(&self, server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
        let any: IpAddr = match server {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let bind = move || {
            let socket = std::net::UdpSocket::bind((any, 0))?;
            socket.set_nonblocking(true)?;
            UdpSocket::from_std(socket)
        };
        let socket = self.open(bind).await?;
        socket.connect(server).await?;
        socket.send(request).await?;
        loop {
            // Thousands of requests may wait here, none of them with a buffer.
            let ready = socket.ready(Interest::READABLE | Interest::ERROR).await?;
            if ready.is_error() {
                return Err(socket
                    .take_error()?
                    .unwrap_or_else(|| io::ErrorKind::ConnectionRefused.into()));
            }
            let mut reply = Vec::with_capacity(usize::from(u16::MAX));
            match socket.try_recv_buf(&mut reply) {
                Ok(_) if reply.len() >= 12 && reply.get(..2) == request.get(..2) => {
                    reply.shrink_to_fit();
                    return Ok(reply);
                }
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn query_tcp(&self, server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
        let new = move || match server {
            SocketAddr::V4(_) => TcpSocket::new_v4(),
            SocketAddr::V6(_) => TcpSocket::new_v6(),
        };
        let mut stream = self.open(new).await?.connect(server).await?;
        write_frame(&mut stream, request).await?;
        read_frame(&mut stream).await
    }
}

/// Reads one message with its two-byte length (RFC 1035 section 4.2.2).
pub(super) async fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut message = vec![0; usize::from(length)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes one message with its two-byte length in one segment.
pub(super) async fn write_frame(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    let mut frame = Vec::with_capacity(message.len() + 2);
    frame.extend(length.to_be_bytes());
    frame.extend(message);
    stream.write_all(&frame).await
}
