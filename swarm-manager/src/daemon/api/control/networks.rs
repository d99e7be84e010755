//! The control service's calls for networks.

use swarm_core::{
    control,
    id::NetworkId,
    model::{Network, NetworkSpec},
};
use swarm_proto::{Wire as _, convert::required, wire};
use tonic::Response;

use super::{ControlApi, Items, Reply};
use crate::{clock::SystemRandom, daemon::api::malformed};

pub(super) async fn list(api: &ControlApi) -> Reply<Items<wire::Network>> {
    api.list(|store, _| store.networks().cloned().collect::<Vec<Network>>())
        .await
}

pub(super) async fn get(api: &ControlApi, request: wire::Reference) -> Reply<wire::Network> {
    let reference = request.text;
    let network: Network = api
        .read(|store, _| control::find_network(store, &reference).cloned())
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
    api.stored(|store| store.network(&id).cloned())
}

pub(super) async fn remove(api: &ControlApi, request: wire::Reference) -> Reply<wire::Empty> {
    let reference = request.text;
    api.write(|store, now| {
        let id = control::find_network(store, &reference)?.id.clone();
        control::remove_network(store, &id, now).map(|txn| ((), txn))
    })
    .await?;
    Ok(Response::new(wire::Empty {}))
}
