//! The agent's side of the Engine API. `control_plane` implements `ControlPlane` through this
//! host's manager. `swarm`, `containers`, `lifecycle`, `images`, `volumes`, `networks` and `system`
//! each implement the trait of that name for [`LocalHost`]. `admin` serves root's commands on a
//! socket of its own.

pub(crate) mod admin;
mod bans;
mod builder;
mod containers;
mod control_plane;
mod findings;
mod images;
mod lifecycle;
mod local_host;
mod metrics;
mod networks;
mod plugins;
mod swarm;
mod system;
mod task_exec;
mod volumes;

use std::{convert::Infallible, future::pending, io, sync::Arc};

use control_plane::LocalManager;
pub(crate) use local_host::LocalHost;
pub(crate) use plugins::Installed;
use swarm_agent_engine_api::Api;
use tokio::net::TcpListener;

/// Serves users over TLS, if there is an address for them.
pub(crate) async fn serve_tls(api: Api, listener: Option<TcpListener>) -> Infallible {
    match listener {
        Some(listener) => swarm_agent_engine_api::serve_tls(listener, api).await,
        None => pending().await,
    }
}

/// Serves metrics, if there is an address for them.
pub(crate) async fn serve_metrics(api: Api, listener: Option<TcpListener>) -> io::Result<()> {
    match listener {
        Some(listener) => swarm_agent_engine_api::serve_metrics(listener, api).await,
        None => pending().await,
    }
}

/// The state of the Engine API and of the metrics. An agent has one.
pub(crate) fn api(host: LocalHost) -> Api {
    swarm_loops::spawn("pending-bans", host.clone().follow_pending_bans());
    let control = Arc::new(LocalManager::new(Arc::clone(&host.member)));
    Api::new(control, Arc::new(host.clone()), builder::new(host))
}
