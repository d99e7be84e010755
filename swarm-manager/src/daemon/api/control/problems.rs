//! The calls for what is wrong in the swarm.

use swarm_manager_core::control::{self, Observations};
use swarm_model::{requests::Findings, store::Store};
use swarm_proto::{tls::root_expiry, wire};

use super::{ControlApi, Items, Reply, nodes::shown};
use crate::{clock::now, daemon::Running};

/// Agents of 0.4.0 make this call.
pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::Problem>> {
    api.list(|store, running| findings(store, running).problems)
        .await
}

pub(in crate::daemon::api) fn findings(store: &Store, running: &Running) -> Findings {
    let nodes = store.nodes().cloned();
    let root = store.cluster().map(|it| it.root_ca.cert_pem.as_str());
    let seen = Observations {
        nodes: nodes.map(|node| shown(store, running, node)).collect(),
        rivals: running.raft.rivals().nodes(),
        root_expires: root.and_then(|pem| root_expiry(pem).ok()),
        network_test: running.agents.last_network_test(),
    };
    control::findings(store, &seen, now())
}
