//! Copies between a TLS connection and a unix socket, whose other end the HTTP server has. Handlers
//! take upgraded connections away from that server, but dropping the relay still ends them.

use std::{io, pin::pin, time::Duration};

use futures::{
    FutureExt as _,
    future::{maybe_done, pending},
};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncWriteExt as _, copy, sink, split},
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tokio_rustls::server::TlsStream;

use crate::http::connection::Peer;

/// A client that has vanished is noticed after two minutes, and NATs keep an idle stream.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10));
/// How long input is read after the end of the output. Closing with unread input resets the
/// connection, and the client may lose the reply.
const LINGER: Duration = Duration::from_secs(2);

/// Returns when the server has ended its output, or the client is gone. Passes a half-close on.
pub(super) async fn relay(client: TlsStream<TcpStream>, server: UnixStream) -> io::Result<()> {
    let socket = client.get_ref().0;
    socket.set_nodelay(true)?;
    SockRef::from(socket).set_tcp_keepalive(&KEEPALIVE)?;
    let peer = Peer::of(socket)?;
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = server.into_split();
    // An error ends only its own direction: a server may reply without reading the whole request.
    let input = async {
        drop(copy(&mut from_client, &mut to_server).await);
        drop(to_server);
        drop(copy(&mut from_client, &mut sink()).await);
    };
    let output = async {
        drop(copy(&mut from_server, &mut to_client).await);
        to_client.shutdown().await
    };
    let mut input = pin!(maybe_done(input));
    tokio::select! {
        ended = output => ended?,
        () = peer.gone() => return Ok(()),
        never = input.as_mut().then(|()| pending()) => return never,
    }
    timeout(LINGER, input).await.unwrap_or_default();
    Ok(())
}
