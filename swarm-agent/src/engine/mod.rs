//! Serves the Engine API of this host: the HTTP server asks `cluster`, which asks this host's manager, and `host`.

pub(crate) mod admin;
mod cluster;
mod containers;
mod events;
mod exec;
mod files;
mod host;
mod legacy_reports;
pub(crate) mod manager_error;
mod measures;
mod store;
mod usage;

use std::{future::pending, io, sync::Arc};

use cluster::Cluster;
pub(crate) use host::LocalHost;
use swarm_agent_engine_api::{Api, ServeError};
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

use crate::cluster::membership::Member;

/// Serves the Engine API until `shutdown`.
pub(crate) async fn serve(
    member: Arc<Member>,
    listener: UnixListener,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    swarm_agent_engine_api::serve(listener, api(member), shutdown).await
}

/// Serves measurements, if there is an address for them.
pub(crate) async fn serve_metrics(
    member: Arc<Member>,
    listener: Option<TcpListener>,
) -> io::Result<()> {
    match listener {
        Some(listener) => swarm_agent_engine_api::serve_metrics(listener, api(member)).await,
        None => pending().await,
    }
}

fn api(member: Arc<Member>) -> Api {
    Api::new(
        Arc::new(Cluster::new(Arc::clone(&member))),
        Arc::new(LocalHost::new(member)),
    )
}
