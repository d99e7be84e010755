//! gRPC over any connection, with messages as bytes, so that fields that we do not know pass
//! unchanged.

pub(crate) mod messages;

use std::{
    convert::Infallible,
    path::Path,
    task::{Context, Poll},
};

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::{FutureExt as _, Stream, future::BoxFuture, stream};
use http::{StatusCode, Uri, header, uri::PathAndQuery};
use http_body_util::Empty;
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
    rt::{Read, Write},
    upgrade::Upgraded,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::UnixStream;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// BuildKit's own limit.
const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// The trailers of an error hold stack traces and the whole Dockerfile.
const MAX_HEADER_BYTES: u32 = 4 << 20;
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// So large that a few streams whose reader is slow do not block the others.
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;

pub(crate) type HttpRequest = http::Request<Body>;
pub(crate) type HttpResponse = http::Response<Body>;

/// The path of a method of BuildKit's main service.
pub(crate) fn control(method: &str) -> String {
    format!("/moby.buildkit.v1.Control/{method}")
}

pub(crate) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

pub(crate) fn decode<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// The client's side of a connection. It is closed when its last clone and call have ended.
#[derive(Clone)]
pub(crate) struct Channel(http2::SendRequest<Body>);

impl Channel {
    /// Also returns the task of the connection, which ends with it.
    pub(crate) async fn over(
        io: impl Read + Write + Send + Unpin + 'static,
    ) -> Result<(Self, tokio::task::JoinHandle<hyper::Result<()>>), String> {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .max_header_list_size(MAX_HEADER_BYTES)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let (sender, connection) = builder.handshake(io).await.map_err(text)?;
        Ok((Self(sender), tokio::spawn(connection)))
    }

    /// Connects to the socket of a `buildkitd` or of a dockerd, and waits until BuildKit responds.
    pub(crate) async fn connect(socket: &Path) -> Result<Self, String> {
        let (channel, _task) = match upgrade(socket).await? {
            Some(upgraded) => Self::over(upgraded).await?,
            None => Self::over(dial(socket).await?).await?,
        };
        let nothing = Request::new(Bytes::new());
        let info = channel.unary(&control("Info"), nothing).await;
        info.map_err(|status| status.message().to_owned())?;
        Ok(channel)
    }

    /// Passes a call on, with its metadata and trailers.
    pub(crate) async fn forward(mut self, request: HttpRequest) -> HttpResponse {
        match self.0.send_request(request).await {
            Ok(response) => response.map(Body::new),
            Err(error) => {
                Status::unavailable(format!("cannot relay the call: {error}")).into_http()
            }
        }
    }

    pub(crate) async fn unary(
        &self,
        path: &str,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Status> {
        let path = path_and_query(path)?;
        self.client().unary(request, path, Raw).await
    }

    /// Calls a method that takes one message and returns many.
    pub(crate) async fn listen(
        &self,
        path: &str,
        request: Bytes,
    ) -> Result<Streaming<Bytes>, Status> {
        let request = Request::new(stream::iter([request]));
        self.stream(path, request).await
    }

    pub(crate) async fn stream(
        &self,
        path: &str,
        request: Request<impl Stream<Item = Bytes> + Send + 'static>,
    ) -> Result<Streaming<Bytes>, Status> {
        let path = path_and_query(path)?;
        let response = self.client().streaming(request, path, Raw).await?;
        Ok(response.into_inner())
    }

    fn client(&self) -> tonic::client::Grpc<Self> {
        tonic::client::Grpc::with_origin(self.clone(), Uri::from_static("http://localhost"))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

impl tower::Service<HttpRequest> for Channel {
    type Response = HttpResponse;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<HttpResponse, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: HttpRequest) -> Self::Future {
        self.clone().forward(request).map(Ok).boxed()
    }
}

fn path_and_query(path: &str) -> Result<PathAndQuery, Status> {
    path.parse().map_err(|_| Status::internal("invalid method"))
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

async fn dial(socket: &Path) -> Result<TokioIo<UnixStream>, String> {
    let stream = UnixStream::connect(socket).await;
    stream.map(TokioIo::new).map_err(text)
}

/// Asks for dockerd's BuildKit. `None` if the server does not speak HTTP/1.1, as `buildkitd`.
async fn upgrade(socket: &Path) -> Result<Option<Upgraded>, String> {
    let request = http::Request::post("/grpc")
        .header(header::HOST, "localhost")
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "h2c")
        .body(Empty::<Bytes>::new());
    let request = request.map_err(text)?;
    let (mut sender, connection) = http1::handshake(dial(socket).await?).await.map_err(text)?;
    tokio::spawn(connection.with_upgrades());
    let Ok(response) = sender.send_request(request).await else {
        return Ok(None);
    };
    let server = response.headers().get(header::SERVER);
    if server.is_some_and(|name| name.as_bytes().starts_with(b"swarm-agent")) {
        return Err("this is the socket of a swarm-agent".to_owned());
    }
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(format!("POST /grpc returned {}", response.status()));
    }
    hyper::upgrade::on(response).await.map(Some).map_err(text)
}

/// Serves calls until the connection ends.
pub(crate) async fn serve(
    io: impl Read + Write + Send + Unpin + 'static,
    handle: impl Fn(HttpRequest) -> BoxFuture<'static, HttpResponse> + Send + 'static,
) {
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        handle(request.map(Body::new)).map(Ok::<_, Infallible>)
    });
    let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .max_header_list_size(MAX_HEADER_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        // A frontend has a call open for each of its targets.
        .max_concurrent_streams(None)
        .serve_connection(io, service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a gRPC connection of a build has failed");
    }
}

/// Responds to a call with one message in each direction.
pub(crate) async fn respond(
    request: HttpRequest,
    method: impl FnMut(Request<Bytes>) -> BoxFuture<'static, Result<Response<Bytes>, Status>>
    + Send
    + 'static,
) -> HttpResponse {
    let server = tonic::server::Grpc::new(Raw);
    let mut server = server.max_decoding_message_size(MAX_MESSAGE_BYTES);
    server.unary(tower::service_fn(method), request).await
}

/// Leaves messages as they are.
#[derive(Clone, Copy)]
pub(crate) struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
