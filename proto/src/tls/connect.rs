//! Channels to managers. A channel connects when it is first used, and again after its connection
//! has failed. A new connection uses the current identity, even if it was replaced in the meantime.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::select_ok;
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, pki_types::ServerName};
use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::{
    Status,
    transport::{Channel, Endpoint, Uri},
};
use tower::{Service, service_fn};

use super::{
    Identity, MANAGER_NAME, TlsError,
    clock_skew::handshake_error,
    verify::{AcceptAnyServer, client_builder, parse_roots},
};
use crate::status::{self, NotAManager};

/// Time limit for connecting to a manager, including the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection that has been silent for this long is probed. It is closed after the same time
/// without a reply.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

/// How much earlier each manager is tried than the next one. Connecting takes a few milliseconds
/// unless the manager is gone.
const HEAD_START: Duration = Duration::from_millis(100);

/// Connects to the first of these managers that accepts the connection. One whose host is gone does
/// not delay the others for long. A manager that is silent for up to `tolerance` counts as busy.
pub(crate) async fn first_manager(
    managers: &[SocketAddr],
    identity: &Arc<Identity>,
    tolerance: Duration,
) -> Result<(SocketAddr, Channel), ControlError> {
    let (head_start, keep_alive) = (HEAD_START.max(tolerance / 10), KEEP_ALIVE.max(tolerance));
    let unusable = |error: TlsError| ControlError::new(Code::FailedPrecondition, error.to_string());
    let config = identity.client_config().map_err(unusable)?;
    let attempts = managers.iter().zip(0..).map(|(manager, rank)| {
        let connector = connector(manager.to_string(), MANAGER_NAME.to_owned(), config.clone());
        Box::pin(async move {
            tokio::time::sleep(head_start * rank).await;
            let endpoint = endpoint()
                .http2_keep_alive_interval(keep_alive)
                .keep_alive_timeout(keep_alive);
            let channel = endpoint.connect_with_connector(connector).await;
            let failed = |error| status::from_status(&Status::from_error(Box::new(error)));
            Ok::<_, ControlError>((*manager, channel.map_err(failed)?))
        })
    });
    let attempts: Vec<_> = attempts.collect();
    if attempts.is_empty() {
        return Err(ControlError::new(Code::Unavailable, "no manager is known"));
    }
    let (first, _others) = select_ok(attempts).await?;
    Ok(first)
}

/// A channel to the manager at `addr` (`host:port`). Any manager is accepted.
pub fn any_manager(addr: impl Into<String>, identity: &Arc<Identity>) -> Result<Channel, TlsError> {
    Ok(channel(addr, MANAGER_NAME, identity.client_config()?))
}

/// A channel to node `node_id` at `addr`. The handshake fails if another node responds.
pub fn exact_node(
    addr: impl Into<String>,
    node_id: &NodeId,
    identity: &Arc<Identity>,
) -> Result<Channel, TlsError> {
    let name = node_id.to_string();
    Ok(channel(addr, name, identity.client_config()?))
}

/// A channel to a manager at `addr` whose certificate `ca_pem` must verify. The client presents no
/// certificate. Joining nodes use it.
pub fn anonymous(addr: impl Into<String>, ca_pem: &str) -> Result<Channel, TlsError> {
    anonymous_to(addr, MANAGER_NAME, ca_pem)
}

/// The same to a server with this name, such as a node's identifier.
pub fn anonymous_to(
    addr: impl Into<String>,
    name: &str,
    ca_pem: &str,
) -> Result<Channel, TlsError> {
    let config = client_builder()?
        .with_root_certificates(parse_roots(ca_pem)?)
        .with_no_client_auth();
    Ok(channel(addr, name, config))
}

/// A channel to any server at `addr`. Use it only to get the root certificate, whose digest must
/// then be compared with a token's.
pub fn unverified(addr: impl Into<String>) -> Result<Channel, TlsError> {
    let config = client_builder()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyServer))
        .with_no_client_auth();
    Ok(channel(addr, MANAGER_NAME, config))
}

/// A channel to the manager on this host, over its unix socket.
pub fn unix(path: &Path) -> Channel {
    let path: PathBuf = path.to_owned();
    endpoint().connect_with_connector_lazy(service_fn(move |_| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    }))
}

fn endpoint() -> Endpoint {
    // The URI is a placeholder. The connector determines the address and checks the identity of the
    // other side.
    Endpoint::from_static("http://swarm")
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
}

fn channel(addr: impl Into<String>, name: impl Into<String>, config: ClientConfig) -> Channel {
    endpoint().connect_with_connector_lazy(connector(addr.into(), name.into(), config))
}

/// Opens connections to `addr` whose other end must have the name `name`.
fn connector(
    addr: String,
    name: String,
    mut config: ClientConfig,
) -> impl Service<
    Uri,
    Response = TokioIo<TlsStream<TcpStream>>,
    Error = io::Error,
    Future: Send + 'static,
> + Send
+ 'static {
    config.resumption = rustls::client::Resumption::disabled();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let connector = TlsConnector::from(Arc::new(config));
    service_fn(move |_| {
        let (addr, name, connector) = (addr.clone(), name.clone(), connector.clone());
        async move {
            let name = ServerName::try_from(name)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
            let tcp = TcpStream::connect(&addr)
                .await
                .map_err(|error| io::Error::new(error.kind(), format!("{addr}: {error}")))?;
            tcp.set_nodelay(true)?;
            let tls = connector
                .connect(name, tcp)
                .await
                .map_err(|error| with_hint(&addr, error))?;
            Ok(TokioIo::new(tls))
        }
    })
}

/// Adds a hint to a failed handshake. The most likely cause is a wrong port.
fn with_hint(addr: &str, error: io::Error) -> io::Error {
    let cause = error.get_ref();
    let cause = cause.and_then(|cause| cause.downcast_ref::<rustls::Error>());
    let is_other = |cause: &rustls::Error| {
        matches!(
            cause,
            rustls::Error::InvalidMessage(_) | rustls::Error::NoApplicationProtocol
        )
    };
    let kind = error.kind();
    if cause.is_some_and(is_other) {
        let text = format!(
            "{addr} does not respond as a swarm manager does ({error}); is it the address and the port of one?"
        );
        return io::Error::new(kind, NotAManager(text));
    }
    io::Error::new(kind, format!("{addr}: {}", handshake_error(error)))
}
