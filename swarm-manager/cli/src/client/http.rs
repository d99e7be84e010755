//! HTTP on one connection, and the error that a response stands for.

use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite, WriteHalf};

use super::Query;
use super::stream::Chunks;
use crate::error::CliError;

/// Bytes in both directions. A shutdown is a half-close.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

pub(crate) type Socket = Box<dyn Duplex>;

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Sends requests on one connection, one after the other.
pub(super) type Sender = http1::SendRequest<Body>;

/// The body of a request.
pub(super) enum Payload {
    None,
    Json(String),
    /// Sent while it is read, so its size does not matter.
    Stream(Chunks),
}

impl Payload {
    /// The unit type stands for no body.
    pub(super) fn json(path: &str, body: &impl Serialize) -> Result<Self, CliError> {
        let body = serde_json::to_string(body)
            .map_err(|error| CliError::json(&format!("POST {path}"), error))?;
        let body = Some(body).filter(|body| body != "null");
        Ok(body.map_or(Self::None, Self::Json))
    }
}

pub(super) async fn handshake(socket: Socket) -> hyper::Result<Sender> {
    let (reader, writer) = tokio::io::split(socket);
    let socket = TokioIo::new(tokio::io::join(reader, Writer(writer)));
    let (sender, connection) = http1::handshake(socket).await?;
    // The connection ends with its sender and the last response. Its error reaches the request.
    drop(tokio::spawn(connection.with_upgrades()));
    Ok(sender)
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

/// The error of a connection. If the request's own body has failed, it is the body's error.
pub(super) fn broken(route: &str) -> impl FnOnce(hyper::Error) -> CliError {
    move |error| {
        if let Some(of_body) = error.source().filter(|_| error.is_user()) {
            return CliError::refused(of_body.to_string());
        }
        // hyper's own text does not say what ssh or TLS has reported.
        let cause = std::iter::successors(error.source(), |&it| it.source()).last();
        let text = cause.map_or_else(|| error.to_string(), ToString::to_string);
        CliError::Transport {
            route: route.to_owned(),
            source: text.into(),
        }
    }
}

pub(super) fn request(
    authority: &str,
    method: Method,
    target: &str,
    body: Payload,
    headers: Query<'_>,
) -> Result<Request<Body>, hyper::http::Error> {
    let mut request = Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, authority)
        .header(
            USER_AGENT,
            concat!("swarm-manager/", env!("CARGO_PKG_VERSION"), " (linux)"),
        );
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let whole = |text: String| {
        let body = Full::new(Bytes::from(text));
        body.map_err(io::Error::other).boxed_unsync()
    };
    match body {
        Payload::None => request.body(whole(String::new())),
        Payload::Json(text) => request
            .header(CONTENT_TYPE, "application/json")
            .body(whole(text)),
        Payload::Stream(chunks) => request
            .header(CONTENT_TYPE, "application/octet-stream")
            .body(StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync()),
    }
}

pub(super) async fn collect(response: Response<Incoming>, route: &str) -> Result<Bytes, CliError> {
    let whole = response.into_body().collect().await;
    Ok(whole.map_err(broken(route))?.to_bytes())
}

/// The error of a response: its `message`, its plain text, or at least its status.
pub(super) fn refusal(status: hyper::StatusCode, target: &str, body: &str) -> CliError {
    let json: Option<Value> = serde_json::from_str(body).ok();
    let message = json.as_ref().and_then(|value| value["message"].as_str());
    let message = match (message, body.trim()) {
        (Some(message), _) => message.trim().to_owned(),
        (None, "") => format!(
            "request returned {status} for API route and version {target}, \
             check if the server supports the requested API version"
        ),
        (None, text) => text.to_owned(),
    };
    CliError::Daemon {
        status: status.as_u16(),
        message,
    }
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode as S;

    use super::*;

    #[tokio::test]
    async fn a_refusal_arrives_although_the_upload_is_not_read() {
        use std::io::{Read as _, Write as _};
        let (ours, mut theirs) = std::os::unix::net::UnixStream::pair().unwrap();
        std::thread::spawn(move || {
            theirs.read_exact(&mut [0]).unwrap();
            let response = b"HTTP/1.1 501 Not Implemented\r\ncontent-length: 3\r\n\r\nwhy";
            theirs.write_all(response).unwrap();
        });
        ours.set_nonblocking(true).unwrap();
        let ours = tokio::net::UnixStream::from_std(ours).unwrap();
        let endless = Payload::Stream(Chunks::read(io::repeat(0)));
        let request = request("swarm", Method::POST, "/build", endless, &[]).unwrap();
        let mut sender = handshake(Box::new(ours)).await.unwrap();
        let response = sender.send_request(request).await;
        assert_eq!(collect(response.unwrap(), "").await.unwrap(), "why");
    }

    #[test]
    fn errors_are_the_servers_message() {
        let text = |status, body| refusal(status, "/v1.51/x", body).to_string();
        assert_eq!(
            text(S::NOT_FOUND, r#"{"message":"service web not found"}"#),
            "Error response from daemon: service web not found"
        );
        assert_eq!(
            text(S::BAD_REQUEST, "too old\n"),
            "Error response from daemon: too old"
        );
        assert!(text(S::BAD_GATEWAY, "").contains("502 Bad Gateway for API route"));
    }
}
