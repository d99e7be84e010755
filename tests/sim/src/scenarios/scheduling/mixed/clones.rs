//! A second machine asks for the session of a node that runs, also across a change of leader.

use std::{net::IpAddr, sync::Arc, time::Duration};

use swarm_manager_core::leader::SessionId;
use swarm_manager_replica::drive::Registration;
use swarm_model::types::{NodeDescription, NodeState};

use crate::{
    cluster::Cluster,
    env::{elapsed, lock, sleep, within},
    network::HostId,
    scenarios::nemesis,
};

const PAUSE: Duration = Duration::from_millis(100);

/// The clone must never get the session.
pub(super) async fn boot(cluster: &Arc<Cluster>, of: HostId, lasts: Duration) -> nemesis::Rest {
    cluster
        .env
        .trace(format_args!("FAULT clone of host {of} for {lasts:?}"));
    let (node, end) = (&cluster.host(of).node_id, elapsed() + lasts);
    let addr = Some(IpAddr::from([198, 51, 100, 1]));
    let mut changes_leader = cluster.env.chance(500);
    while elapsed() < end {
        sleep(PAUSE).await;
        let Some(leader) = cluster.leader().filter(|it| *it.drive.leading().borrow()) else {
            continue;
        };
        // Any machine may take over a node that is down.
        let state = leader.store().read().node(node).map(|it| it.status.state);
        if state != Some(NodeState::Ready) {
            continue;
        }
        let asked = leader.drive.register(|reply| Registration {
            node: node.clone(),
            session: SessionId("clone".into()),
            description: NodeDescription {
                boot_id: "clone".into(),
                feature_level: swarm_model::feature_level::CURRENT,
                ..NodeDescription::default()
            },
            addr,
            data_path_addr: addr,
            relay: None,
            reply,
        });
        if within(lasts, asked).await == Some(Ok(())) {
            let violation = format!("a clone has taken the session of host {of}");
            lock(&cluster.history.inner).record_verdict(Err(violation));
        }
        if std::mem::take(&mut changes_leader) {
            nemesis::kill(cluster, leader.host);
        }
    }
    Vec::new()
}
