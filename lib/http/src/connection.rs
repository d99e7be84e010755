//! HTTP on one connection.

use std::{
    error::Error as _,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, combinators::UnsyncBoxBody};
use hyper::{Request, Response, body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, WriteHalf};

/// Bytes in both directions. A shutdown is a half-close.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection of any kind.
pub type Socket = Box<dyn Duplex>;

/// The body of a request.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Sends requests on one connection, one after the other.
pub type Sender = http1::SendRequest<Body>;

/// A body that is in memory.
pub fn whole(bytes: impl Into<Bytes>) -> Body {
    let body = Full::new(bytes.into());
    body.map_err(io::Error::other).boxed_unsync()
}

/// Starts HTTP on a connection.
pub async fn handshake(socket: Socket) -> hyper::Result<Sender> {
    let (reader, writer) = tokio::io::split(socket);
    let socket = TokioIo::new(tokio::io::join(reader, Writer(writer)));
    let (sender, connection) = http1::handshake(socket).await?;
    // The connection ends with its sender and the last response. Its error reaches the request.
    drop(tokio::spawn(connection.with_upgrades()));
    Ok(sender)
}

/// Sends the only request of a connection.
pub async fn send(socket: Socket, request: Request<Body>) -> hyper::Result<Response<Incoming>> {
    handshake(socket).await?.send_request(request).await
}

/// The innermost reason of an error. hyper's own text does not say what ssh or TLS has reported.
pub fn cause(error: &hyper::Error) -> String {
    let cause = std::iter::successors(error.source(), |&it| it.source()).last();
    cause.map_or_else(|| error.to_string(), ToString::to_string)
}

/// A server may respond and close before it has read an upload. A write then waits instead of
/// failing, so that the reading side ends the request: with the response, which has the reason.
struct Writer(WriteHalf<Socket>);

fn wait_if_closed<T>(written: io::Result<T>) -> Poll<io::Result<T>> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset};
    match written {
        Err(error) if matches!(error.kind(), BrokenPipe | ConnectionReset) => Poll::Pending,
        written => Poll::Ready(written),
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        wait_if_closed(ready!(Pin::new(&mut self.0).poll_write(context, bytes)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        wait_if_closed(ready!(Pin::new(&mut self.0).poll_flush(context)))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
