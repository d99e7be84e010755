//! The control service's calls for nodes.

use swarm_manager_core::control;
use swarm_model::{
    id::NodeId,
    types::{Node, NodeSpec, Version},
};
use swarm_proto::{Wire as _, convert::required, wire};
use tonic::Response;

use super::{ControlApi, Items, Reply};
use crate::daemon::api::{findings::shown, malformed, refuse};

pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::Node>> {
    api.list(|store, running| {
        let nodes = store.nodes().cloned();
        nodes.map(|node| shown(store, running, node)).collect()
    })
    .await
}

pub(super) async fn get(api: &ControlApi, request: wire::Reference) -> Reply<wire::Node> {
    let reference = request.text;
    let node: Node = api
        .read(|store, running| {
            swarm_model::requests::find_node(store, &reference)
                .map(|node| shown(store, running, node.clone()))
        })
        .await?;
    Ok(Response::new(node.to_wire()))
}

pub(super) async fn update(
    api: &ControlApi,
    request: wire::UpdateNodeRequest,
) -> Reply<wire::Node> {
    let id = NodeId::from_wire(request.id).map_err(malformed)?;
    let spec: NodeSpec = required(request.spec, "spec").map_err(malformed)?;
    let version = Version(request.version);
    let running = api.manager.running().map_err(refuse)?;
    api.write(|store, now| {
        let unreachable = running.unreachable_managers(store);
        control::update_node(store, &id, version, spec.clone(), &unreachable, now)
            .map(|txn| ((), txn))
    })
    .await?;
    api.stored(|store| store.node(&id).cloned())
}

pub(super) async fn remove(
    api: &ControlApi,
    request: wire::RemoveNodeRequest,
) -> Reply<wire::Empty> {
    api.write(|store, now| {
        let id = swarm_model::requests::find_node(store, &request.reference)?
            .id
            .clone();
        control::remove_node(store, &id, request.force, now).map(|txn| ((), txn))
    })
    .await?;
    Ok(Response::new(wire::Empty {}))
}
