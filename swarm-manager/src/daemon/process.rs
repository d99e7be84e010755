//! The manager process: its directories, its unix socket, the servers on both sockets, and how it
//! stops.

use std::{
    fs, io, net::SocketAddr, os::unix::fs::PermissionsExt as _, path::Path, sync::Arc,
    time::Duration,
};

use swarm_proto::{
    MAX_MESSAGE_BYTES,
    wire::{
        agents_server::AgentsServer, ca_server::CaServer, control_server::ControlServer,
        dispatcher_server::DispatcherServer, local_server::LocalServer, logs_server::LogsServer,
        raft_server::RaftServer,
    },
};
use tokio::net::{TcpListener, TcpSocket, UnixListener};
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

use super::{DaemonError, Manager, Settings};
use crate::{
    daemon::api::{
        agent_calls::AgentsApi,
        ca::CaApi,
        control::ControlApi,
        dispatcher::DispatcherApi,
        listener::{Incoming, accept_local},
        local::LocalApi,
        logs::LogsApi,
        middleware::MiddlewareLayer,
        raft::RaftApi,
    },
    raft::{node::Leadership, storage::StateError},
};

/// A connection that has been silent for this long is probed. It is closed after the same time
/// without a reply.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Maximal number of concurrent calls on one connection. An agent has one session, one log stream
/// and short calls. A follower forwards the sessions of all agents that are connected to it.
pub(super) const NODE_CALLS: u32 = 10_000;
/// The same without a certificate: a joining node sends one request at a time. Responses that a
/// client does not read take memory.
pub(super) const ANONYMOUS_CALLS: u32 = 8;
/// Maximal number of streams that a peer has opened and reset at once, as in the attack
/// CVE-2023-44487.
const MAX_RESET_CALLS: usize = 64;
/// Maximal size of a call's headers in bytes.
const MAX_HEADER_BYTES: u32 = 16 * 1024;
/// How long open calls may continue when the process stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Number of connections that may wait to be accepted. Linux takes no more than
/// `net.core.somaxconn` of them, which is 4096 unless it was changed.
const BACKLOG: u32 = 4096;

/// Opens the TCP port.
/// `0.0.0.0`, the default of clients, stands for `::` if the advertised address `is_ipv6`.
pub(crate) fn listen(mut addr: SocketAddr, is_ipv6: bool) -> Result<TcpListener, DaemonError> {
    if addr.ip().is_unspecified() && is_ipv6 {
        addr.set_ip(std::net::Ipv6Addr::UNSPECIFIED.into());
    }
    open(addr).map_err(|source| DaemonError::Listen { addr, source })
}

fn open(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = match addr {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    // The port may still have connections of the last process.
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// Serves calls on one of the sockets until `stop`. `calls`: how many a connection may have at
/// once.
pub(super) async fn serve<S>(
    manager: Arc<Manager>,
    incoming: Incoming<S>,
    calls: u32,
    stop: CancellationToken,
) -> Result<(), tonic::transport::Error>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
{
    Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .max_concurrent_streams(calls)
        .http2_max_pending_accept_reset_streams(Some(MAX_RESET_CALLS))
        .http2_max_local_error_reset_streams(Some(MAX_RESET_CALLS))
        .http2_max_header_list_size(MAX_HEADER_BYTES)
        .layer(MiddlewareLayer::new(Arc::clone(&manager)))
        .add_service(LocalServer::new(LocalApi::new(Arc::clone(&manager))))
        .add_service(
            ControlServer::new(ControlApi::new(Arc::clone(&manager)))
                .max_decoding_message_size(MAX_MESSAGE_BYTES),
        )
        .add_service(CaServer::new(CaApi::new(Arc::clone(&manager))))
        .add_service(DispatcherServer::new(DispatcherApi::new(Arc::clone(
            &manager,
        ))))
        .add_service(
            LogsServer::new(LogsApi::new(Arc::clone(&manager)))
                .max_decoding_message_size(MAX_MESSAGE_BYTES),
        )
        .add_service(AgentsServer::new(AgentsApi::new(Arc::clone(&manager))))
        .add_service(
            RaftServer::new(RaftApi::new(manager)).max_decoding_message_size(MAX_MESSAGE_BYTES),
        )
        .serve_with_incoming_shutdown(incoming, stop.cancelled_owned())
        .await
}

/// Runs the manager until `stop`. A leader keeps serving until it has handed over, because the new
/// leader may need its vote.
pub(crate) async fn run(
    settings: Settings,
    socket: &Path,
    stop: CancellationToken,
) -> Result<(), DaemonError> {
    let closing = CancellationToken::new();
    let manager = Manager::new(settings, closing.clone());
    prepare(&manager.settings.state_dir)?;
    let local = bind_socket(socket)?;
    manager.resume_unless_locked().await?;
    let incoming = accept_local(local, closing.clone());
    let serving = serve(Arc::clone(&manager), incoming, NODE_CALLS, closing.clone());
    tracing::info!(socket = %socket.display(), "manager is ready");
    tokio::pin!(serving);
    let outcome = tokio::select! {
        ended = &mut serving => ended.map_err(DaemonError::from),
        outcome = until_end(&manager, &stop) => {
            // Also after a failure, because the responses to the open calls name its reason.
            closing.cancel();
            manager.servers.close();
            let drained = async { tokio::join!(&mut serving, manager.servers.wait()) };
            if tokio::time::timeout(SHUTDOWN_TIMEOUT, drained).await.is_err() {
                tracing::debug!("open calls were aborted");
            }
            outcome
        }
    };
    manager.halt(false).await;
    if let Err(error) = fs::remove_file(socket) {
        tracing::debug!(%error, "cannot remove the unix socket");
    }
    outcome
}

/// Returns when the process has to end: Raft has failed, or the manager was asked to stop and has
/// handed over.
async fn until_end(manager: &Manager, stop: &CancellationToken) -> Result<(), DaemonError> {
    tokio::select! {
        reason = manager.failed() => Err(reason),
        () = stop.cancelled() => {
            transfer_leadership(manager).await;
            Ok(())
        }
    }
}

/// Hands over the leadership before the process stops, so that the cluster need not wait for an
/// election.
async fn transfer_leadership(manager: &Manager) {
    let Some(running) = manager.running.load_full() else {
        return;
    };
    if matches!(running.raft.leadership(), Leadership::Here { .. })
        && let Some(successor) = running.raft.transfer_leadership().await
    {
        tracing::info!(raft_id = successor, "leadership handed over");
    }
}

/// Creates the state directory and checks that it is writable, before anything else starts.
fn prepare(dir: &Path) -> Result<(), DaemonError> {
    let failed = StateError::directory(dir);
    fs::create_dir_all(dir).map_err(&failed)?;
    let probe = dir.join(".writable");
    fs::write(&probe, b"").map_err(&failed)?;
    fs::remove_file(&probe).map_err(&failed)?;
    Ok(())
}

fn bind_socket(path: &Path) -> Result<UnixListener, DaemonError> {
    let failed = |source| DaemonError::Socket {
        path: path.to_owned(),
        source,
    };
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        let taken = io::Error::new(
            io::ErrorKind::AddrInUse,
            "another manager is listening on it",
        );
        return Err(failed(taken));
    }
    swarm_disk::remove(path).map_err(failed)?;
    let listener = UnixListener::bind(path).map_err(failed)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).map_err(failed)?;
    Ok(listener)
}
