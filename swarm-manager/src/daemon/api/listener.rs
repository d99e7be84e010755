//! Accepts connections on the unix socket and on the TCP port, which uses mutual TLS. Each TLS
//! handshake runs in a task of its own with a deadline, so that a silent client does not block
//! others.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use swarm_proto::tls::{Identity, Peer, TlsError, handshake_error};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream, UnixListener},
    sync::mpsc,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use super::{
    caller::Origin,
    quota::{Quota, Slot},
};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of simultaneous handshakes.
const MAX_HANDSHAKES: usize = 256;
/// Number of simultaneous connections without a client certificate. A joining node needs two of
/// them for less than a second.
const MAX_ANONYMOUS: usize = 512;
/// Number of bytes that such a connection may send. A joining node sends less than 4 KiB. Without a
/// limit, an anonymous client could keep the manager busy with frames that request nothing, such as
/// PING.
const MAX_ANONYMOUS_BYTES: usize = 16 * 1024;
/// Number of accepted connections that may wait for the server.
const BACKLOG: usize = 64;
/// Pause after accepting a connection failed, for example because no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A connection that knows where it comes from.
#[derive(Debug)]
pub(crate) struct Connection<S> {
    stream: S,
    origin: Origin,
    /// Of a connection without a client certificate.
    anonymous: Option<Anonymous>,
}

/// The slot of a connection without a certificate. The connection is closed when it is evicted.
#[derive(Debug)]
struct Anonymous {
    _slot: Slot,
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Number of bytes that it may still send.
    bytes: usize,
}

impl Anonymous {
    fn new(slot: Slot) -> Self {
        let evicted = Box::pin(slot.evicted());
        Self {
            _slot: slot,
            evicted,
            bytes: MAX_ANONYMOUS_BYTES,
        }
    }
}

/// Accepted connections, as tonic wants them.
pub(crate) type Incoming<S> = ReceiverStream<io::Result<Connection<S>>>;

impl<S> Connected for Connection<S> {
    type ConnectInfo = Origin;

    fn connect_info(&self) -> Origin {
        self.origin.clone()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Connection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            stream, anonymous, ..
        } = &mut *self;
        let Some(anonymous) = anonymous else {
            return Pin::new(stream).poll_read(cx, buf);
        };
        if anonymous.bytes == 0 || anonymous.evicted.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let before = buf.filled().len();
        let read = Pin::new(stream).poll_read(cx, buf);
        anonymous.bytes = anonymous.bytes.saturating_sub(buf.filled().len() - before);
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Connection<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Whether the peer is root, as the agent is, or this process's own user. The socket's mode
/// enforces the same, but is set only after the socket exists, and a copy or an ACL may widen it.
fn is_trusted(stream: &tokio::net::UnixStream) -> bool {
    let peer = stream.peer_cred().map(|peer| peer.uid());
    peer.is_ok_and(|uid| uid == 0 || uid == nix::unistd::geteuid().as_raw())
}

/// Connections of the unix socket.
pub(crate) fn accept_local(
    listener: UnixListener,
    stop: CancellationToken,
) -> Incoming<tokio::net::UnixStream> {
    let (sender, receiver) = mpsc::channel(BACKLOG);
    swarm_loops::spawn_until("unix-listener", stop.cancelled_owned(), async move {
        loop {
            match listener.accept().await {
                Ok((stream, _addr)) if !is_trusted(&stream) => {
                    let peer = stream.peer_cred().ok();
                    tracing::warn!(?peer, "refusing another user on the unix socket");
                }
                Ok((stream, _addr)) => {
                    let origin = Origin::Local;
                    let connection = Connection {
                        stream,
                        origin,
                        anonymous: None,
                    };
                    if sender.send(Ok(connection)).await.is_err() {
                        return;
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept on the unix socket");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    });
    ReceiverStream::new(receiver)
}

/// Connections of the TCP port, after their handshake.
#[derive(Debug)]
pub(crate) struct Remote {
    /// With a certificate.
    pub(crate) nodes: Incoming<TlsStream<TcpStream>>,
    /// Without.
    pub(crate) anonymous: Incoming<TlsStream<TcpStream>>,
}

/// Accepts connections on the TCP port.
pub(crate) fn accept_remote(
    listener: TcpListener,
    identity: &Arc<Identity>,
    stop: CancellationToken,
) -> Result<Remote, TlsError> {
    let acceptor = TlsAcceptor::from(Arc::new(identity.server_config()?));
    let (to_nodes, nodes) = mpsc::channel(BACKLOG);
    let (to_anonymous, anonymous) = mpsc::channel(BACKLOG);
    let (handshakes, quota) = (Quota::new(MAX_HANDSHAKES), Quota::new(MAX_ANONYMOUS));
    swarm_loops::spawn_until("tcp-listener", stop.cancelled_owned(), async move {
        loop {
            match listener.accept().await {
                Ok((stream, addr)) => {
                    let acceptor = acceptor.clone();
                    let (to_nodes, to_anonymous) = (to_nodes.clone(), to_anonymous.clone());
                    let (slot, quota) = (handshakes.take(addr), Arc::clone(&quota));
                    tokio::spawn(async move {
                        let result = tokio::select! {
                            result = handshake(&acceptor, stream, addr, &quota) => result,
                            () = slot.evicted() => Err(io::Error::other("too many other handshakes")),
                        };
                        drop(slot);
                        match result {
                            Ok(connection) => {
                                let is_node = connection.anonymous.is_none();
                                let sender = if is_node { to_nodes } else { to_anonymous };
                                if sender.send(Ok(connection)).await.is_err() {
                                    tracing::debug!(%addr, "dropping a connection: the server is shutting down");
                                }
                            }
                            Err(error) => tracing::debug!(%addr, %error, "handshake failed"),
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept on the TCP port");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    });
    Ok(Remote {
        nodes: ReceiverStream::new(nodes),
        anonymous: ReceiverStream::new(anonymous),
    })
}

async fn handshake(
    acceptor: &TlsAcceptor,
    stream: TcpStream,
    addr: SocketAddr,
    quota: &Arc<Quota>,
) -> io::Result<Connection<TlsStream<TcpStream>>> {
    stream.set_nodelay(true)?;
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream))
        .await?
        .map_err(handshake_error)?;
    let leaf = stream.get_ref().1.peer_certificates();
    let peer = leaf
        .and_then(|chain| chain.first())
        .map(|leaf| Peer::from_der(leaf))
        .transpose()
        .map_err(io::Error::other)?;
    let anonymous = peer.is_none().then(|| Anonymous::new(quota.take(addr)));
    Ok(Connection {
        stream,
        origin: Origin::Remote { addr, peer },
        anonymous,
    })
}
