//! The agent's side of the Engine API. `cluster` implements `ControlPlane` through this host's
//! manager. `swarm`, `containers`, `images`, `volumes`, `networks` and `system` each implement the
//! trait of that name for [`LocalHost`]. `admin` serves root's commands on a socket of its own.

pub(crate) mod admin;
mod containers;
mod control_plane;
mod images;
mod legacy_reports;
mod local_host;
mod metrics;
mod networks;
mod swarm;
mod system;
mod volumes;

use std::{future::pending, io, sync::Arc};

use control_plane::Cluster;
pub(crate) use local_host::LocalHost;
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

/// Serves metrics, if there is an address for them.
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
