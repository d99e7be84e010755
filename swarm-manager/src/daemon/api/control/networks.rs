//! The control service's calls for networks.

use std::time::Duration;

use swarm_manager_core::control;
use swarm_model::{
    error::{Code, ControlError},
    id::NetworkId,
    requests::Leftover,
    types::{Network, NetworkSpec},
};
use swarm_proto::{Wire as _, convert::required, wire};
use tokio::time::timeout;
use tonic::{Response, Status};

use super::{ControlApi, Items, Reply};
use crate::{
    clock::SystemRandom,
    daemon::api::{malformed, network_plugins::take_leftover, refuse},
};

/// How long a creation waits for the network's plugins. The agent waits twice as long.
const PLUGIN_WAIT: Duration = Duration::from_secs(5);

pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::Network>> {
    api.list(|store, _| store.networks().cloned().collect::<Vec<Network>>())
        .await
}

pub(super) async fn get(api: &ControlApi, request: wire::Reference) -> Reply<wire::Network> {
    let reference = request.text;
    let network: Network = api
        .read(|store, _| swarm_model::requests::find_network(store, &reference).cloned())
        .await?;
    Ok(Response::new(network.to_wire()))
}

pub(super) async fn create(
    api: &ControlApi,
    request: wire::CreateNetworkRequest,
) -> Reply<wire::Network> {
    let spec: NetworkSpec = required(request.spec, "spec").map_err(malformed)?;
    let id: NetworkId = api
        .write(|store, now| control::create_network(store, spec.clone(), now, &mut SystemRandom))
        .await?;
    if spec.has_leader_plugins() {
        await_plugins(api, &id).await?;
    }
    api.stored(|store| store.network(&id).cloned())
}

/// Removes a new network again if one of its plugins fails. A slow plugin is left to finish later.
async fn await_plugins(api: &ControlApi, id: &NetworkId) -> Result<(), Status> {
    let running = api.manager.running().map_err(refuse)?;
    let store = running.raft.store();
    let mut applied = store.watch();
    let pending = || {
        let store = store.read();
        let network = store.network(id).filter(|it| !it.is_allocated());
        network.map(|it| it.plugins.error.clone())
    };
    let failure = async {
        loop {
            let error = pending()?;
            if !error.is_empty() {
                return Some(error);
            }
            applied.changed().await.ok()?;
        }
    };
    let Ok(Some(error)) = timeout(PLUGIN_WAIT, failure).await else {
        return Ok(());
    };
    let removed = api.write(|store, now| Ok(((), control::remove_network(store, id, now)?)));
    match removed.await {
        Ok(()) => Err(refuse(ControlError::new(Code::Unknown, error))),
        // A service has the network already, or another manager leads.
        Err(_) => Ok(()),
    }
}

pub(super) async fn release_leftover(
    api: &ControlApi,
    request: wire::PluginLeftover,
) -> Reply<wire::Empty> {
    let leftover = Leftover::from_wire(request).map_err(malformed)?;
    let running = api.manager.running().map_err(refuse)?;
    take_leftover(&running, leftover).await.map_err(refuse)?;
    Ok(Response::new(wire::Empty {}))
}

pub(super) async fn remove(api: &ControlApi, request: wire::Reference) -> Reply<wire::Empty> {
    let reference = request.text;
    api.write(|store, now| {
        let id = swarm_model::requests::find_network(store, &reference)?
            .id
            .clone();
        control::remove_network(store, &id, now).map(|txn| ((), txn))
    })
    .await?;
    Ok(Response::new(wire::Empty {}))
}
