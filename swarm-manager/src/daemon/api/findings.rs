//! The state of the nodes and the list of problems, with what only this manager knows.

use swarm_manager_core::control::{self, Observations};
use swarm_model::{requests::Findings, store::Store, types::Node};
use swarm_proto::tls::root_expiry;

use crate::{clock::now, daemon::Running};

/// A node with everything that only this manager sees, or that follows from other objects.
pub(super) fn shown(store: &Store, running: &Running, node: Node) -> Node {
    let node = running.with_live_status(node).with_warnings();
    control::with_volume_moves(
        store,
        swarm_model::requests::with_port_conflicts(store, node),
    )
}

pub(super) fn findings(store: &Store, running: &Running) -> Findings {
    let nodes = store.nodes().cloned();
    let root = store.cluster().map(|it| it.root_ca.cert_pem.as_str());
    let raft = &running.raft;
    let reported = raft
        .members()
        .into_keys()
        .map(|id| (id, raft.store().sync_time(id)));
    let seen = Observations {
        nodes: nodes.map(|node| shown(store, running, node)).collect(),
        rivals: running.raft.rivals().nodes(),
        sync_times: reported
            .chain([(raft.raft_id(), raft.sync_time())])
            .collect(),
        duplicates: running.duplicates.addresses(),
        root_expires: root.and_then(|pem| root_expiry(pem).ok()),
        network_test: running.agents.last_network_test(),
        backup_jobs: running.agents.backups.activities(),
    };
    control::findings(store, &seen, now())
}
