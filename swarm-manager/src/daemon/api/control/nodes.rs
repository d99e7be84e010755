//! The control service's calls for nodes.

use swarm_manager_core::control;
use swarm_model::{
    error::ControlError,
    id::NodeId,
    requests::{find_node, find_node_to_remove},
    types::{Node, NodeSpec, Version},
};

use super::{Reader, Writer};
use crate::daemon::api::findings::shown;

impl Reader {
    pub(super) async fn nodes(&self) -> Result<Vec<Node>, ControlError> {
        self.read(|store| {
            let nodes = store.nodes().cloned();
            Ok(nodes
                .map(|node| shown(store, &self.running, node))
                .collect())
        })
        .await
    }

    pub(super) async fn node(&self, reference: String) -> Result<Node, ControlError> {
        self.read(|store| {
            let node = find_node(store, &reference)?;
            Ok(shown(store, &self.running, node.clone()))
        })
        .await
    }
}

impl Writer {
    pub(super) async fn update_node(
        &self,
        id: NodeId,
        version: Version,
        spec: NodeSpec,
    ) -> Result<Node, ControlError> {
        self.commit(|store, now| {
            let unreachable = self.running().unreachable_managers(store);
            control::update_node(store, &id, version, spec.clone(), &unreachable, now)
        })
        .await?;
        self.stored(|store| store.node(&id).cloned())
    }

    pub(super) async fn remove_node(
        &self,
        reference: String,
        force: bool,
    ) -> Result<(), ControlError> {
        self.commit(|store, now| {
            let node = find_node_to_remove(store.nodes(), &reference)?;
            control::remove_node(store, &node.id, force, now)
        })
        .await
    }
}
