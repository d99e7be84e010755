//! The control service's call for what is wrong in the swarm.

use swarm_manager_core::control;
use swarm_model::requests::Problem;
use swarm_proto::wire;

use super::{ControlApi, Items, Reply, nodes::shown};
use crate::clock::now;

pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::Problem>> {
    api.list(|store, running| {
        let nodes = store.nodes().cloned();
        let nodes: Vec<_> = nodes.map(|node| shown(store, running, node)).collect();
        let rivals = running.raft.rivals().nodes();
        let splits = rivals
            .iter()
            .filter_map(|id| Some(Problem::split(store.node(id)?)));
        splits
            .chain(control::problems(store, &nodes, now()))
            .collect()
    })
    .await
}
