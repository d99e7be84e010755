//! The control service's calls for the cluster object, its unlock key and its backup.

use futures::TryStreamExt as _;
use swarm_manager_core::control;
use swarm_model::{
    error::{Code, ControlError},
    store::Store,
    types::{Cluster, ClusterSpec, Version},
};
use swarm_proto::{Wire as _, convert::required, wire};
use tonic::Response;

use super::{ControlApi, Items, Reply};
use crate::{
    backup,
    ca::{root_change, supplied_root},
    clock::{SystemRandom, now},
    daemon::api::{malformed, refuse},
};

pub(super) async fn get(api: &ControlApi) -> Reply<wire::Cluster> {
    let cluster = api.read(|store, _| cluster(store)).await?;
    Ok(Response::new(cluster.to_wire()))
}

pub(super) async fn update(
    api: &ControlApi,
    request: wire::UpdateClusterRequest,
) -> Reply<wire::Cluster> {
    let spec: ClusterSpec = required(request.spec, "spec").map_err(malformed)?;
    let rotate = swarm_model::requests::TokenRotation {
        worker: request.rotate_worker_token,
        manager: request.rotate_manager_token,
        unlock_key: request.rotate_manager_unlock_key,
    };
    let version = Version(request.version);
    let given = supplied_root(&request.signing_ca_cert, &request.signing_ca_key, now())
        .map_err(|error| ControlError::new(Code::InvalidArgument, error.to_string()))
        .map_err(refuse)?;
    api.write(|store, now| {
        let present = cluster(store)?;
        let update = control::ClusterUpdate {
            version,
            spec: spec.clone(),
            rotate,
            root: root_change(&present, spec.ca_force_rotate, given.as_ref())?,
        };
        control::update_cluster(store, update, now, &mut SystemRandom).map(|txn| ((), txn))
    })
    .await?;
    api.stored(|store| store.cluster().cloned())
}

pub(super) async fn change_data_path_port(
    api: &ControlApi,
    request: wire::DataPathPortRequest,
) -> Reply<wire::Cluster> {
    let port = u16::from_wire(request.port).map_err(malformed)?;
    api.write(|store, now| Ok(((), control::change_data_path_port(store, port, now)?)))
        .await?;
    api.stored(|store| store.cluster().cloned())
}

pub(super) async fn unlock_key(api: &ControlApi) -> Reply<wire::UnlockKey> {
    let lock = api.read(|store, _| Ok(cluster(store)?.lock)).await?;
    let key = lock.key.map(|key| key.bytes().to_vec());
    Ok(Response::new(wire::UnlockKey {
        unlock_key: key.unwrap_or_default(),
    }))
}

pub(super) async fn backup(
    api: &ControlApi,
    request: wire::BackupRequest,
) -> Reply<Items<wire::BackupPart>> {
    let key = backup::key_of(request.key).map_err(refuse)?;
    let store = api.read(|store, _| Ok(store.clone())).await?; // the clone shares the objects
    tracing::info!(index = store.index(), "sending a backup");
    let parts = backup::stream(store, key).map_ok(|data| wire::BackupPart { data });
    Ok(Response::new(Box::pin(parts.map_err(refuse))))
}

fn cluster(store: &Store) -> Result<Cluster, ControlError> {
    store.cluster().cloned().ok_or_else(|| {
        ControlError::new(
            Code::Unavailable,
            "the cluster object is not replicated yet",
        )
    })
}
