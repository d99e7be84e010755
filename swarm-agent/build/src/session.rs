//! Sessions. During a build, BuildKit calls gRPC services of the client, for files, secrets and
//! credentials. Those calls are HTTP/2 inside the messages of its method `Session`.
//!
//! We end that HTTP/2 and pass each call on, because a build has only one session, and `/build`
//! needs both the client's services and ours.

use std::io;

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, ready},
};
use http::HeaderMap;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt as _, DuplexStream};
use tokio_util::io::ReaderStream;
use tonic::{Request, Status, metadata::MetadataMap};

use crate::{
    backend::{Backend, refusal},
    grpc::{
        self, Channel, HttpRequest, HttpResponse, control, decode, encode, messages::BytesMessage,
    },
    table::Table,
};

/// The header with a session's identifier.
pub(crate) const ID: &str = "x-docker-expose-session-uuid";
/// The most bytes in a message.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// A client's session.
#[derive(Clone)]
pub(crate) struct Client {
    /// Leads to its services.
    pub(crate) channel: Channel,
    /// Its identifier, its methods, and the key of its cached files.
    pub(crate) headers: HeaderMap,
}

/// The open sessions of clients.
pub(crate) type Clients = Table<Client>;

/// `/session`: offers a client's services to BuildKit, until either ends the session.
pub(crate) async fn serve_client(
    backend: &Backend,
    clients: &Clients,
    connection: Upgraded,
    headers: &HeaderMap,
) -> Result<(), Status> {
    let id = headers.get(ID).and_then(|id| id.to_str().ok());
    let id = id.ok_or_else(|| Status::invalid_argument("the session has no identifier"))?;
    let (channel, closed) = Channel::over(connection).await.map_err(Status::unknown)?;
    let client = Client {
        channel: channel.clone(),
        headers: session_headers(headers),
    };
    let entry = clients.insert(id, client.clone());
    let _entry = entry.ok_or_else(|| Status::already_exists(format!("session {id}")))?;
    let buildkit = backend.connect().await.map_err(|error| refusal(&error))?;
    let forward = move |request| channel.clone().forward(request).boxed();
    tokio::select! {
        ended = offer(buildkit, client.headers, forward) => ended,
        _ = closed => Ok(()),
    }
}

fn session_headers(all: &HeaderMap) -> HeaderMap {
    let prefixes = ["x-docker-expose-session-", "x-buildkit-session-"];
    let ours = all.iter().filter(|(name, _)| {
        let name = name.as_str();
        prefixes.iter().any(|prefix| name.starts_with(prefix))
    });
    ours.map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Opens a session and handles BuildKit's calls in it, until BuildKit ends it.
pub(crate) async fn offer(
    buildkit: Channel,
    headers: HeaderMap,
    handle: impl Fn(HttpRequest) -> BoxFuture<'static, HttpResponse> + Send + 'static,
) -> Result<(), Status> {
    let (inner, outer) = tokio::io::duplex(4 * CHUNK_BYTES);
    tokio::select! {
        ended = tunnel(buildkit, headers, outer) => ended,
        () = grpc::serve(TokioIo::new(inner), handle) => Ok(()),
    }
}

async fn tunnel(buildkit: Channel, headers: HeaderMap, io: DuplexStream) -> Result<(), Status> {
    let (reader, mut writer) = tokio::io::split(io);
    let chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES);
    let messages = chunks
        .filter_map(|chunk| ready(io::Result::ok(chunk)))
        .map(|data| encode(&BytesMessage { data }));
    let mut request = Request::new(messages.boxed());
    *request.metadata_mut() = MetadataMap::from_headers(headers);
    let mut received = buildkit.stream(&control("Session"), request).await?;
    while let Some(message) = received.message().await? {
        let BytesMessage { data } = decode(message)?;
        writer.write_all(&data).await?;
    }
    Ok(())
}
