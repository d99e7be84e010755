//! Serves HTTP on a connection, by copying between it and a unix socket whose other end the server
//! has. Handlers take upgraded connections away from that server, but the relay's end is theirs too.

use std::{convert::Infallible, io, pin::pin, time::Duration};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, header},
    response::Response,
};
use futures::{
    FutureExt as _,
    future::{maybe_done, pending},
};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, sink, split},
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tokio_rustls::server::TlsStream;

use crate::http::connection::{self, Peer};

const HEAD_TIMEOUT: Duration = Duration::from_mins(1);
/// A client that has vanished is noticed after two minutes, and NATs keep an idle stream.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10));
/// How long input is read after the end of the output. Closing with unread input resets the
/// connection, and the client may lose the reply.
const LINGER: Duration = Duration::from_secs(2);

/// A TCP connection, with or without TLS.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Send {
    fn socket(&self) -> &TcpStream;
}

impl Transport for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl Transport for TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// Serves a client's requests until it leaves, or until `end`.
pub(crate) async fn serve_until<F>(
    end: impl Future<Output = ()>,
    client: impl Transport,
    handle: impl Fn(Request) -> F + Send + 'static,
) where
    F: Future<Output = Response> + Send + 'static,
{
    let serving = async move {
        let (outer, inner) = UnixStream::pair()?;
        let peer = Peer::of(&inner)?;
        let service = service_fn(move |request: Request<Incoming>| {
            handle(request.map(Body::new)).map(Ok::<_, Infallible>)
        });
        let server = connection::limited(HEAD_TIMEOUT);
        let server = server.serve_connection(TokioIo::new(inner), service);
        // It ends with the relay, which closes its socket.
        tokio::spawn(peer.serve(server.with_upgrades()));
        relay(client, outer).await
    };
    tokio::select! {
        biased;
        () = end => {}
        served = serving => if let Err(error) = served {
            tracing::debug!(%error, "a TCP connection to the Engine API has failed");
        },
    }
}

/// Makes the server close the connection after this reply.
pub(crate) fn last_reply(mut response: Response) -> Response {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(header::CONNECTION, close);
    response
}

/// Returns when the server has ended its output, or the client is gone. Passes a half-close on.
async fn relay(client: impl Transport, server: UnixStream) -> io::Result<()> {
    let socket = client.socket();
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
